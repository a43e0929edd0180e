//! Whether a host can take volumes and their jobs.

use std::time::Duration;

use futures_util::future::join_all;
use host_api::{ActiveJob, HostStatus};
use kit_http::ClientError;
use kit_ids::HostId;
use kit_units::Bytes;

use super::related::Related;
use crate::apps::host_call::from_host;
use crate::error::{Error, Result};
use crate::state::hosts::{Host, Hosts};

const TIMEOUT: Duration = Duration::from_secs(5);

/// The jobs on the source that use the volumes.
pub(crate) async fn jobs_using(
    source: &Host,
    volumes: &[&str],
) -> Result<Vec<ActiveJob>, ClientError> {
    let jobs = source.client.active_jobs().await?.into_values();
    let uses = |active: &ActiveJob| {
        active.job.config.volumes.iter().any(|it| volumes.contains(&it.volume.as_str()))
    };
    Ok(jobs.filter(uses).collect())
}

/// Why a host could not run these jobs of the volumes.
pub(crate) fn objection(
    status: &HostStatus,
    related: &Related,
    jobs: &[ActiveJob],
) -> Option<String> {
    if status.draining {
        return Some("is draining".to_owned());
    }
    let lacks = |(key, value): &&(String, String)| status.tags.get(key) != Some(value);
    if let Some((key, value)) = related.tags.iter().find(lacks) {
        return Some(format!("does not have the tag {key}={value}"));
    }
    let needed: u64 = jobs.iter().map(|it| controller_api::reserved(&it.job.resources).0).sum();
    let memory = &status.resources.as_ref()?.memory;
    let free = memory.total.saturating_sub(memory.reserved);
    (needed > free).then(|| {
        let (free, needed) = (Bytes(free).rounded(), Bytes(needed).rounded());
        format!("has {free} of unreserved memory, and the jobs reserve {needed}")
    })
}

/// The `wanted` host if it is suitable, or else the suitable one with the most free disk space.
pub(super) async fn choose(
    hosts: &Hosts,
    source: &Host,
    related: &Related,
    wanted: Option<&HostId>,
) -> Result<HostId> {
    let mut others = hosts.all().await?;
    others.retain(|(host, _)| host.id != source.id && wanted.is_none_or(|id| *id == host.id));
    if others.is_empty() {
        return Err(Error::invalid(match wanted {
            Some(id) if *id == source.id => format!("it is already on {id}"),
            Some(id) => format!("host {id} is unknown or down: see `flynn-host list`"),
            None => "no other host is available".to_owned(),
        }));
    }
    let on_source = |error: ClientError| from_host(&error, &format!("host {}", source.id));
    source.client.volume_moves().await.map_err(on_source)?;
    let ids: Vec<&str> =
        related.volumes.iter().filter_map(|it| Some(it.id.as_ref()?.as_str())).collect();
    let jobs = jobs_using(source, &ids).await.map_err(on_source)?;
    let checks: Vec<_> = others.iter().map(|(host, _)| free_space(host, related, &jobs)).collect();
    let (mut suitable, mut objections) = (Vec::new(), Vec::new());
    for ((host, _), checked) in others.iter().zip(join_all(checks).await) {
        match checked {
            Ok(free) => suitable.push((free, host.id.clone())),
            Err(objection) => objections.push(format!("{} {objection}", host.id)),
        }
    }
    objections.truncate(5);
    let best = suitable.into_iter().max().map(|(_, id)| id);
    best.ok_or_else(|| Error::invalid(objections.join("; ")))
}

/// The host's free disk space, or why it is not suitable. It checks the space for volumes without a size while it copies.
async fn free_space(host: &Host, related: &Related, jobs: &[ActiveJob]) -> Result<u64, String> {
    let queries = async {
        host.client.volume_moves().await?;
        Ok::<_, ClientError>((host.client.status().await?, host.client.health().await?.disk))
    };
    let silent = || "is not responding".to_owned();
    let response = tokio::time::timeout(TIMEOUT, queries).await.map_err(|_| silent())?;
    let (status, disk) = response.map_err(|error| {
        error.api().map_or_else(silent, |it| format!("refused: {}", it.message))
    })?;
    if let Some(objection) = objection(&status, related, jobs) {
        return Err(objection);
    }
    let needed: u64 = related.volumes.iter().map(|it| it.size.unsigned_abs()).sum();
    let free = disk.free.saturating_sub(host_api::VOLUME_KEPT_FREE);
    if disk.total > 0 && needed > free {
        let (free, needed) = (Bytes(free).rounded(), Bytes(needed).rounded());
        return Err(format!("has {free} of disk space available, and the volumes need {needed}"));
    }
    Ok(free)
}
