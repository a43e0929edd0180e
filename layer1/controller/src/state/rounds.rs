//! Background work that keeps failing: the worker records its own rounds, and reads the reports of all components.

use std::time::{Duration, Instant};

use discoverd_api::{Client as Discoverd, Instance};
use futures_util::future::join_all;
use kit_http::{Request, STATUS_PATH, StatusBody};
use kit_rounds::Rounds;
use tokio::time::timeout;

use crate::error::Result;

/// For discoverd, and again for each instance.
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_INSTANCES: usize = 64;

pub(crate) fn record<T>(rounds: &Rounds, task: &'static str, result: &Result<T>) {
    match result {
        Ok(_) => rounds.succeeded(task),
        Err(error) => rounds.failed(task, error.message(), Instant::now()),
    }
}

/// What keeps failing in the instances of `service`. `None` if nothing was reported, but not all of them responded.
pub(crate) async fn failures(discoverd: &Discoverd, service: &str) -> Option<Vec<String>> {
    let instances = timeout(TIMEOUT, discoverd.instances(service)).await.ok()?.ok()?;
    let mut requests = Vec::new();
    for instance in instances.into_iter().take(MAX_INSTANCES) {
        requests.push(async { timeout(TIMEOUT, failure(instance)).await.ok()? });
    }
    let responses = join_all(requests).await;
    let is_complete = !responses.is_empty() && responses.iter().all(Option::is_some);
    let failures: Vec<_> = responses.into_iter().flatten().flatten().collect();
    (is_complete || !failures.is_empty()).then_some(failures)
}

/// The outer `None` means that the instance did not respond.
async fn failure(Instance { addr, .. }: Instance) -> Option<Option<String>> {
    let client = kit_http::Client::builder(&format!("http://{addr}")).retry_for(Duration::ZERO);
    let response = client.build().ok()?.send_raw(Request::get(STATUS_PATH)).await.ok()?;
    let StatusBody { data } = response.json().await.ok()?;
    Some(kit_rounds::failure(&data).map(|failure| format!("the instance at {addr} {failure}")))
}
