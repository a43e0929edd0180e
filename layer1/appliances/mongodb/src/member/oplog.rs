//! The size of the operation log. A replica that has missed more than it holds must copy all data again.

use std::time::Duration;

use appliance_driver::disk;
use serde_json::json;

use super::Member;
use crate::extjson::integer;

const MIB: u64 = 1 << 20;
const MIN_MIB: u64 = 128;
/// It is also the least that `replSetResizeOplog` accepts.
const MAX_MIB: u64 = 990;
const INTERVAL: Duration = Duration::from_secs(2);

/// An eighth of the volume. The server uses it only when it creates the log.
pub(super) fn size_in_mib(member: &Member) -> std::io::Result<u64> {
    Ok((disk::free_and_size(&member.config.volume)?.1 / 8 / MIB).clamp(MIN_MIB, MAX_MIB))
}

/// Gives the log its full size once the volume has grown enough, and never returns.
pub(super) async fn follow_volume(member: &Member) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if size_in_mib(member).is_ok_and(|size| size == MAX_MIB) {
            match enlarge(member).await {
                Ok(()) => return std::future::pending().await,
                Err(error) => tracing::debug!(%error, "cannot enlarge the oplog, retrying"),
            }
        }
    }
}

async fn enlarge(member: &Member) -> anyhow::Result<()> {
    let mut connection = member.connect_local().await?;
    let stats = connection.run("local", json!({"collStats": "oplog.rs"})).await?;
    if integer(&stats["maxSize"]).unwrap_or(0).unsigned_abs() < MAX_MIB * MIB {
        connection.admin(json!({"replSetResizeOplog": 1, "size": MAX_MIB})).await?;
    }
    Ok(())
}
