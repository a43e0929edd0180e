//! Refuses changes that increase a team's usage beyond its quota, whoever makes them.
//!
//! A check runs after its change, in the same transaction: it locks the team's row, and then counts. Of two concurrent
//! changes the second therefore sees the first. The team is locked last, after all apps, so there is no deadlock. A team
//! without a quota is neither locked nor counted.

use controller_api::{
    App, JobUuid, NewJob, Partition, QuotaLimits, QuotaUsage, REASON_QUOTA_EXCEEDED, Release,
    TeamQuota,
};
use host_api::ResourceKind;
use kit_http::ApiError;
use kit_ids::AppId;
use kit_pg::{GenericClient, Pool};
use kit_units::Bytes;

use crate::error::{Error, Result};
use crate::store::change::Change;
use crate::store::{self, quotas};

/// The process types with the limits of builds and of the release command.
const BUILD_TYPE: &str = "slugbuilder";
const RELEASE_TYPE: &str = "release";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Apps,
    Memory,
    Databases,
    DatabaseDisk,
}

impl Kind {
    fn limit(self, limits: &QuotaLimits) -> Option<u64> {
        match self {
            Self::Apps => limits.apps,
            Self::Memory => limits.memory,
            Self::Databases => limits.databases,
            Self::DatabaseDisk => limits.database_disk,
        }
    }

    fn used(self, usage: &QuotaUsage) -> u64 {
        match self {
            Self::Apps => usage.apps,
            Self::Memory => usage.memory,
            Self::Databases => usage.databases,
            Self::DatabaseDisk => usage.database_disk,
        }
    }

    /// Fails if `needed` is more than the team may use.
    fn require(self, team: &str, limits: &QuotaLimits, needed: u64) -> Result<()> {
        let Some(limit) = self.limit(limits).filter(|limit| needed > *limit) else { return Ok(()) };
        let (name, remedy) = match self {
            Self::Apps => ("app", "Delete an app"),
            Self::Memory => ("memory", "Scale down or lower memory limits"),
            Self::Databases => ("database", "Remove a database"),
            Self::DatabaseDisk => ("database disk", "Choose a smaller disk"),
        };
        let [needed, limit] = [needed, limit].map(|amount| match self {
            Self::Memory | Self::DatabaseDisk => Bytes(amount).to_string(),
            Self::Apps | Self::Databases => amount.to_string(),
        });
        let text = format!(
            "this would exceed the {name} quota of team {team:?}: it needs {needed}, and the limit is {limit}. \
             {remedy}, or ask a cluster admin to raise the quota"
        );
        Err(ApiError::forbidden(text).with_reason(REASON_QUOTA_EXCEEDED).into())
    }

    async fn check(self, db: &impl GenericClient, app: &AppId) -> Result<()> {
        let Some(TeamQuota { team, limits, usage }) = lock(db, app).await? else { return Ok(()) };
        self.require(&team, &limits, self.used(&usage))
    }
}

async fn lock(db: &impl GenericClient, app: &AppId) -> Result<Option<TeamQuota>> {
    let Some((team, _)) = quotas::of_app(db, app).await? else { return Ok(None) };
    let limits = quotas::lock(db, &team).await?;
    Ok(Some(TeamQuota { usage: quotas::usage(db, &team, None).await?, team, limits }))
}

pub(crate) async fn check_new_app(change: &Change<'_>, app: &App) -> Result<()> {
    Kind::Apps.check(change.tx(), &store::apps::id(app)?).await
}

/// Checks the app's new team, for everything that the app brings with it.
pub(crate) async fn check_moved_app(change: &Change<'_>, app: &AppId) -> Result<()> {
    let Some(TeamQuota { team, limits, usage }) = lock(change.tx(), app).await? else {
        return Ok(());
    };
    let own = quotas::usage(change.tx(), &team, Some(app)).await?;
    [Kind::Apps, Kind::Memory, Kind::Databases]
        .into_iter()
        .filter(|kind| kind.used(&own) > 0)
        .try_for_each(|kind| kind.require(&team, &limits, kind.used(&usage)))
}

/// Refuses a request before the provider creates anything. [`check_new_database`] decides between concurrent ones.
pub(crate) async fn check_next_database(db: &impl GenericClient, owner: &AppId) -> Result<()> {
    let Some((team, limits)) = quotas::of_app(db, owner).await? else { return Ok(()) };
    let usage = quotas::usage(db, &team, None).await?;
    Kind::Databases.require(&team, &limits, usage.databases + 1)
}

/// The refusals if the app's team used this much more memory, and had this many more databases.
pub(crate) async fn check_planned(
    db: &impl GenericClient,
    app: &AppId,
    memory: u64,
    databases: u64,
) -> Result<Vec<Error>> {
    let Some((team, limits)) = quotas::of_app(db, app).await? else { return Ok(Vec::new()) };
    let usage = quotas::usage(db, &team, None).await?;
    let added = [(Kind::Memory, memory), (Kind::Databases, databases)];
    let checked = added
        .into_iter()
        .filter(|(_, added)| *added > 0)
        .map(|(kind, added)| kind.require(&team, &limits, kind.used(&usage).saturating_add(added)));
    Ok(checked.filter_map(Result::err).collect())
}

/// Fails unless the team's database servers may use this much more memory and disk. It runs before its change, under the
/// lock of all servers.
pub(crate) async fn check_servers(
    change: &Change<'_>,
    team: &str,
    (memory, disk): (u64, u64),
) -> Result<()> {
    let limits = quotas::limits(change.tx(), team).await?;
    if limits.memory.is_none() && limits.database_disk.is_none() {
        return Ok(());
    }
    let limits = quotas::lock(change.tx(), team).await?;
    let usage = quotas::usage(change.tx(), team, None).await?;
    let added = [(Kind::Memory, memory), (Kind::DatabaseDisk, disk)];
    added.into_iter().filter(|(_, added)| *added > 0).try_for_each(|(kind, added)| {
        let checked = kind.require(team, &limits, kind.used(&usage).saturating_add(added));
        checked.map_err(|error| error.within("the database server does not fit"))
    })
}

pub(crate) async fn check_new_database(change: &Change<'_>, owner: &AppId) -> Result<()> {
    Kind::Databases.check(change.tx(), owner).await
}

/// The memory that a locked app uses, for [`check_memory`]. None without a memory quota.
pub(crate) async fn memory_of(change: &Change<'_>, app: &AppId) -> Result<Option<u64>> {
    let Some((team, _)) = memory_quota(change.tx(), app).await? else { return Ok(None) };
    Ok(Some(quotas::usage(change.tx(), &team, Some(app)).await?.memory))
}

/// Allows every change after which the app uses no more memory than `before`.
pub(crate) async fn check_memory(
    change: &Change<'_>,
    app: &AppId,
    before: Option<u64>,
) -> Result<()> {
    if before.is_none() || memory_of(change, app).await? <= before {
        return Ok(());
    }
    Kind::Memory.check(change.tx(), app).await
}

/// The memory that the team of a locked app can still use. None without a memory quota.
pub(crate) async fn free_memory(change: &Change<'_>, app: &AppId) -> Result<Option<u64>> {
    let quota = lock(change.tx(), app).await?;
    Ok(quota.and_then(|it| Some(it.limits.memory?.saturating_sub(it.usage.memory))))
}

async fn memory_quota(
    db: &impl GenericClient,
    app: &AppId,
) -> Result<Option<(String, QuotaLimits)>> {
    Ok(quotas::of_app(db, app).await?.filter(|(_, limits)| limits.memory.is_some()))
}

/// Counts a one-off job before it starts, and returns its reservation if there is one.
///
/// A team at its quota can still deploy: builds are not counted, and one release command may start beyond the quota.
/// Neither may be larger than the whole quota.
pub(crate) async fn reserve_job(
    pool: &Pool,
    app: &App,
    release: &Release,
    request: &NewJob,
    job: &host_api::Job,
) -> Result<Option<JobUuid>> {
    let (mut client, app) = (pool.client().await?, store::apps::id(app)?);
    let Some((team, limits)) = memory_quota(&client, &app).await? else { return Ok(None) };
    let limit_of = |resources: &host_api::Resources| {
        resources.get(ResourceKind::Memory).limit.unwrap_or_default().max(0)
    };
    if request.partition == Some(Partition::Background) {
        let stated = release.processes.get(BUILD_TYPE).map_or(0, |it| limit_of(&it.resources));
        return Kind::Memory.require(&team, &limits, stated.unsigned_abs()).map(|()| None);
    }
    let uuid = JobUuid::try_from(&job.id).map_err(|error| Error::internal(&error))?;
    let memory = limit_of(&job.resources);
    // Not a `Change`, which would record the request in the audit log before the job has started.
    let transaction = client.transaction().await?;
    quotas::reserve(&transaction, &app, &uuid, memory).await?;
    if let Some(TeamQuota { team, limits, usage }) = lock(&transaction, &app).await? {
        let (own, limit) = (memory.unsigned_abs(), limits.memory.unwrap_or(u64::MAX));
        let is_exempt = request.mounts_from == RELEASE_TYPE
            && own <= limit
            && usage.memory.saturating_sub(own) <= limit;
        if !is_exempt {
            Kind::Memory.require(&team, &limits, usage.memory)?;
        }
    }
    transaction.commit().await?;
    Ok(Some(uuid))
}

/// Frees the reservation of a job that a host has refused. If that fails, it expires within a minute.
pub(crate) async fn cancel_job(pool: &Pool, reservation: Option<JobUuid>) {
    let Some(job) = reservation else { return };
    let cancelled = async { quotas::cancel_reservation(&pool.client().await?, &job).await };
    if let Err(error) = cancelled.await {
        tracing::warn!(%job, ?error, "cannot cancel the reservation of a job");
    }
}
