//! Pushes all metrics to an OTLP receiver.
//!
//! Every controller polls for a push that is due. The one that claimed the last round keeps pushing, because it has
//! the counters' baselines in memory; another takes over when its claim expires. A controller that has missed a round
//! discards its baselines, so no interval is reported twice.

use std::time::Duration;

use controller_api::MetricsPushSettings;
use http::StatusCode;
use kit_egress::{Egress, HttpClient};

use super::otlp::{Encoder, rejected_points};
use super::{gather, sources};
use crate::apps::egress;
use crate::error::Result;
use crate::identity::auth::Visible;
use crate::state::Controller;
use crate::state::pacer::Pacer;
use crate::store;
use crate::store::due::Work;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a push waits for a slow source.
const SOURCE_WAIT: Duration = Duration::from_secs(15);
const PUSH_TIMEOUT: Duration = Duration::from_secs(50);
/// How long a claim outlasts the time of the next push. A push ends within it.
const CLAIM_GRACE: Duration = Duration::from_secs(60);
/// The longest pause that a receiver can request with `Retry-After`.
const MAX_PAUSE: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
enum PushError {
    #[error(transparent)]
    Egress(#[from] kit_egress::Error),
    #[error("cannot determine the allowed addresses: {0}")]
    Policy(String),
    #[error("the receiver rejected {rejected} of {sent} data points")]
    Rejected { rejected: u64, sent: usize },
    #[error("the push did not finish within {} seconds", PUSH_TIMEOUT.as_secs())]
    Timeout,
}

#[derive(Debug, Default)]
struct Pusher {
    /// The ID of the last round that this controller claimed.
    round: String,
    encoder: Encoder,
}

/// Runs until it is dropped.
pub(crate) async fn keep_pushing(controller: Controller) {
    let mut pusher = Pusher::default();
    let mut pacer = Pacer::new(&controller, Work::MetricsPush, POLL_INTERVAL);
    loop {
        pacer.wait().await;
        if let Err(error) = pusher.push_if_due(&controller).await {
            tracing::debug!(?error, "cannot update the state of the metrics push, retrying");
        }
    }
}

impl Pusher {
    async fn push_if_due(&mut self, controller: &Controller) -> Result<()> {
        let db = controller.client().await?;
        let claimed = store::metrics_push::claim(&db, &self.round, CLAIM_GRACE).await?;
        drop(db);
        let Some(round) = claimed else { return Ok(()) };
        if !round.continues {
            self.encoder = Encoder::default();
        }
        self.round = round.id;
        let pushed =
            tokio::time::timeout(PUSH_TIMEOUT, self.push(controller, &round.settings)).await;
        let db = controller.client().await?;
        let error = match pushed.unwrap_or(Err(PushError::Timeout)) {
            Ok(points) => {
                return store::metrics_push::record_success(&db, &self.round, points).await;
            }
            Err(error) => error,
        };
        tracing::warn!(%error, "cannot push metrics");
        let mut pause = Duration::ZERO;
        if let PushError::Egress(kit_egress::Error::Status { retry_after: Some(after), .. }) = error
        {
            pause = after.min(MAX_PAUSE);
        }
        store::metrics_push::record_failure(&db, &self.round, &error.to_string(), pause).await
    }

    /// Returns the number of data points.
    async fn push(
        &mut self,
        controller: &Controller,
        settings: &MetricsPushSettings,
    ) -> Result<usize, PushError> {
        let policy =
            async { egress::policy(&controller.client().await?, controller.hosts()).await };
        let policy = policy.await.map_err(|error| PushError::Policy(error.message().to_owned()))?;
        let mut client = client(Egress::new(policy), settings)?;
        let (readings, now) =
            (sources::read_all(controller, SOURCE_WAIT).await, chrono::Utc::now());
        let samples = gather::gather(&readings, &Visible::ALL, now);
        let nanos = now.timestamp_nanos_opt().unwrap_or_default();
        let cluster = controller.config().default_route_domain.as_deref().unwrap_or("flynn");
        let (mut sent, mut rejected, mut refusal) = (0, 0_u64, None);
        for batch in self.encoder.batches(&samples, settings.temporality, nanos) {
            let request = batch.request(cluster, settings.temporality);
            match client.post("application/json", request).await {
                Ok(response) => rejected = rejected.saturating_add(rejected_points(&response)),
                Err(error) if error.status().is_some_and(is_final) => refusal = Some(error),
                Err(error) => return Err(error.into()),
            }
            // OTLP forbids repeating a request that was partly accepted, or rejected as bad data.
            self.encoder.advance(&batch);
            sent += batch.points();
        }
        match refusal {
            Some(error) => Err(error.into()),
            None if rejected > 0 => Err(PushError::Rejected { rejected, sent }),
            None => Ok(sent),
        }
    }
}

/// Whether the receiver objects to the request's points. Sending them again would fail again, and block the requests
/// after it.
fn is_final(status: StatusCode) -> bool {
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY]
        .contains(&status)
}

/// Fails for invalid settings.
pub(super) fn client(
    egress: Egress,
    settings: &MetricsPushSettings,
) -> Result<HttpClient, kit_egress::Error> {
    HttpClient::new(egress, settings.url.parse()?, &settings.headers, settings.ca.as_deref())
}
