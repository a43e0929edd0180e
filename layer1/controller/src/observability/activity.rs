//! Writes deployments, scaling and the states of jobs to the apps' logs.
//!
//! The lines are derived from stored events and sent to the leading log aggregator. A line has its event's time and ID,
//! by which the aggregator drops duplicates. So all controllers send all lines without coordination, and each new
//! connection starts with the recent events, which restores them after a restart of the aggregator.

pub(crate) mod drains;
mod text;

use std::io;
use std::time::Duration;

use kit_syslog::{Message, Priority, StructuredData};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::apps::jobs::log::SERVICE;
use crate::error::Error;
use crate::state::Controller;
use crate::store::activity::Activity;
use crate::store::{self};

/// How many of the cluster's newest events a new connection starts with.
const REPLAYED: i64 = 5000;
/// The number of events that one query reads.
const BATCH: i64 = 500;
/// How long events are collected before a query.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// How often the leader is looked up, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Differs from every host's ID, because the aggregator keeps a cursor for each name.
const HOSTNAME: &str = "controller@cluster";

/// Sends lines until it is dropped.
pub(crate) async fn keep_sending(controller: Controller) {
    let Some(discoverd) = &controller.config().discoverd else { return };
    let leader = async || Some(discoverd.leader(SERVICE).await.ok()??.addr);
    loop {
        if let Some(addr) = leader().await {
            let replaced = async {
                while leader().await.is_none_or(|current| current == addr) {
                    sleep(INTERVAL).await;
                }
            };
            tokio::select! {
                () = replaced => continue,
                Err(error) = send(&controller, &addr) => {
                    tracing::info!(%addr, %error, "cannot send events to the log aggregator, retrying");
                }
            }
        }
        sleep(INTERVAL).await;
    }
}

async fn send(controller: &Controller, addr: &str) -> io::Result<std::convert::Infallible> {
    let mut stream = timeout(TIMEOUT, TcpStream::connect(addr)).await??;
    let mut sent = None;
    loop {
        // Subscribes before the query, so that no event is missed between.
        let mut subscription = controller.hub().subscribe();
        let batch = next_batch(controller, &mut sent).await;
        let (frames, has_more) =
            batch.map_err(|error| io::Error::other(error.message().to_owned()))?;
        timeout(TIMEOUT, stream.write_all(&frames)).await??;
        if has_more {
            continue;
        }
        // An aggregator sends nothing, so a read completes only when the connection closes.
        tokio::select! {
            _ = subscription.next_event() => sleep(DEBOUNCE).await,
            _ = stream.read_u8() => return Err(io::ErrorKind::ConnectionReset.into()),
        }
    }
}

/// The frames of the events after `sent`, and whether there are more events.
async fn next_batch(
    controller: &Controller,
    sent: &mut Option<i64>,
) -> Result<(Vec<u8>, bool), Error> {
    let client = controller.client().await?;
    let newest = store::events::newest_id(&client).await?;
    let after = sent.unwrap_or(0).max(newest - REPLAYED);
    let until = newest.min(after + BATCH);
    let activities = store::activity::between(&client, after, until).await?;
    *sent = Some(until);
    Ok((activities.iter().filter_map(frame).flatten().collect(), until < newest))
}

/// The event's line as the aggregator returns it.
pub(crate) fn log_line(activity: &Activity) -> Option<host_api::LogLine> {
    let line = text::line(activity)?;
    let (process_type, job) = line.process.split_once('.')?;
    Some(host_api::LogLine {
        host_id: HOSTNAME.to_owned(),
        job_id: job.to_owned(),
        msg: line.text,
        process_type: process_type.to_owned(),
        source: "flynn".to_owned(),
        stream: "stdout".to_owned(),
        timestamp: activity.time.0,
    })
}

/// The event's line as a syslog message with its length prefix.
fn frame(activity: &Activity) -> Option<Vec<u8>> {
    let line = text::line(activity)?;
    let message = Message {
        priority: Priority::FLYNN,
        timestamp: activity.time.0.fixed_offset(),
        hostname: HOSTNAME.to_owned(),
        app_name: activity.app.to_string(),
        proc_id: line.process,
        msg_id: kit_syslog::EVENT_MSG_ID.to_owned(),
        structured_data: Some(StructuredData::flynn(activity.id.unsigned_abs())),
        msg: line.text.into(),
    };
    let message = message.encode();
    let is_valid = message.len() <= kit_syslog::MAX_FRAME;
    is_valid.then(|| [format!("{} ", message.len()).into_bytes(), message].concat())
}
