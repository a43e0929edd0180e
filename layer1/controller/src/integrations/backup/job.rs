//! The jobs of scheduled backups and drills: their command, their variables and their scratch disk.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{BackupSchedule, BackupSettings, NewJob, Partition, ResourceKind};
use futures_util::future::join_all;
use host_api::{ActiveJob, Job};
use kit_backup::age::Identity;
use kit_ids::HostId;
use kit_pg::GenericClient;
use kit_storage::BUCKET_VARIABLES;

use crate::error::{Error, Result};
use crate::state::hosts::Host;
use crate::store::backup_schedule::{self, Stored};

const PROGRAM: &str = "/bin/flynn-component";
/// The variable in which a drill gets the cluster's private key.
pub(super) const DRILL_KEY: &str = "BACKUP_DRILL_KEY";

const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);
/// A tenth of a host's disk stays free, but no more than this. Databases become read-only with less.
const MAX_RESERVE: u64 = 5 << 30;
pub const MIN_SCRATCH: u64 = 16 << 20;
pub const MAX_SCRATCH: u64 = 2 << 40;
/// For a host that does not report its free space.
const DEFAULT_SCRATCH: u64 = 2 << 30;

/// Completes the request for a run of the schedule. The secrets are added only here, so the run's record has none.
pub(crate) async fn prepare(
    db: &impl GenericClient,
    command: &str,
    request: &mut NewJob,
) -> Result<()> {
    crate::apps::hold::refuse(db, "use the bucket of the backups").await?;
    let removed = || Error::invalid("the backup schedule was removed");
    let Stored { mut settings, variables, drill_key, .. } =
        backup_schedule::find(db).await?.ok_or_else(removed)?;
    // Such a run has no job, unless the schedule was changed while the run was starting.
    if settings.incremental && command == BackupSchedule::BACKUP {
        return Err(Error::invalid("the backup schedule has become incremental"));
    }
    request.args = vec![PROGRAM.to_owned(), command.to_owned()];
    request.partition = Some(Partition::System);
    // The job has the controller's variables too, and those must not complete the bucket's.
    request.env.extend(BUCKET_VARIABLES.map(|name| (name.to_owned(), String::new())));
    request.env.extend(variables);
    if let Some(key) = drill_key {
        let identity = key.parse::<Identity>().map_err(|error| Error::internal(&error))?;
        let recipient = identity.recipient();
        settings.encrypt_to.push(recipient.to_string());
        request.env.extend((command == BackupSchedule::DRILL).then(|| (DRILL_KEY.to_owned(), key)));
    }
    let settings = serde_json::to_string(&settings).map_err(|error| Error::internal(&error))?;
    request.env.insert(BackupSettings::VARIABLE.to_owned(), settings);
    Ok(())
}

/// Why a backup or drill failed, from the line that its job prints last. `None` for other jobs.
pub(crate) fn failure(active: &ActiveJob, output: &str) -> Option<String> {
    active.job.config.env.get(BackupSettings::VARIABLE)?;
    output.lines().rev().find_map(|line| line.strip_prefix("error: ")).map(str::to_owned)
}

/// Removes the hosts that have less than half the scratch space of the best one.
pub(crate) async fn keep_hosts_with_space<T>(hosts: &mut BTreeMap<HostId, (Host, T)>) {
    let sizes = join_all(hosts.values().map(|(host, _)| available(host))).await;
    let enough = sizes.iter().max().map_or(0, |most| most / 2);
    let mut sizes = sizes.into_iter();
    hosts.retain(|_, _| sizes.next().is_some_and(|size| size >= enough));
}

/// Gives the job all the scratch space that its host can spare. A scratch disk is sparse, so a fixed limit would
/// either be too small for a large cluster, or let the job fill the disk of the databases.
pub(crate) async fn size_scratch(host: &Host, job: &mut Job) {
    let size = i64::try_from(available(host).await).ok();
    job.resources.set(ResourceKind::TempDisk, size, size);
}

async fn available(host: &Host) -> u64 {
    let health = tokio::time::timeout(HEALTH_TIMEOUT, host.client.health()).await;
    let disk = health.ok().and_then(Result::ok).map(|health| health.disk);
    disk.filter(|disk| disk.total > 0)
        .map_or(DEFAULT_SCRATCH, |disk| scratch_size(disk.free, disk.total))
}

/// It is rounded down by up to a third, because a host keeps a template for each size.
pub fn scratch_size(free: u64, total: u64) -> u64 {
    let size = free.saturating_sub((total / 10).min(MAX_RESERVE)).clamp(MIN_SCRATCH, MAX_SCRATCH);
    size & (0b11 << (size.ilog2() - 1))
}
