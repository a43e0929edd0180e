//! The statements that find and delete expired rows.

use std::time::Duration;

use controller_api::META_GC_MAX_INACTIVE;
use kit_pg::PgError;

use super::{Db, all, rows};
use crate::error::Result;

/// Rows that one statement takes.
pub(crate) const BATCH: i64 = 500;

/// This many of an app's newest releases stay, and as many of those that served last, however old they are.
const KEPT_RELEASES: i64 = 50;

/// How old a row has to be to be deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Age {
    /// The operator's setting, `HISTORY_DAYS`.
    History,
    /// How long clients may wait for the events of a deletion.
    EventWait,
    /// How long audit entries are kept.
    Audit,
}

/// Statements that each delete up to $2 rows that ended more than $1 seconds ago. Rows that refer to others
/// go before those.
pub(crate) const STATEMENTS: &[(&str, Age, &str)] = &[
    ("audit entries", Age::Audit, super::audit::DELETE_OLD),
    // Backups may be kept for much longer than the history.
    ("former names and teams", Age::Audit, super::ownerships::DELETE_OLD),
    ("restores", Age::History, super::restores::DELETE_OLD),
    ("what restores have replaced", Age::EventWait, super::restores::ERASE_ORIGINALS),
    ("incremental backups", Age::History, super::backups::DELETE_OLD),
    ("backup setups", Age::History, super::backup_setups::DELETE_OLD),
    ("write-only values", Age::EventWait, super::variables::DELETE_UNUSED),
    (
        "expired tokens",
        Age::History,
        "DELETE FROM tokens WHERE id IN ( \
           SELECT id FROM tokens WHERE expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "expired tokens of builds and SSH sessions",
        Age::EventWait,
        "DELETE FROM tokens WHERE id IN ( \
           SELECT id FROM tokens WHERE principal IS NOT NULL AND expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "operations",
        Age::History,
        "DELETE FROM operations WHERE id IN ( \
           SELECT id FROM operations WHERE finished_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "volume moves",
        Age::History,
        "DELETE FROM volume_moves WHERE id IN ( \
           SELECT id FROM volume_moves WHERE finished_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "compose operations",
        Age::History,
        "DELETE FROM compose_operations WHERE id IN ( \
           SELECT id FROM compose_operations WHERE finished_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted compose projects",
        Age::EventWait,
        "DELETE FROM deleted_projects WHERE id IN ( \
           SELECT id FROM deleted_projects WHERE kept_until < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    // An app's newest build stays, so that no number is used twice.
    (
        "builds",
        Age::History,
        "DELETE FROM builds WHERE id IN ( \
           SELECT id FROM builds AS old WHERE finished_at < now() - make_interval(secs => $1) \
           AND EXISTS (SELECT 1 FROM builds WHERE app_id = old.app_id AND number > old.number) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    // Each attempt to deploy one starts the period again. Its release is then deleted like any other.
    (
        "kept builds",
        Age::History,
        "DELETE FROM kept_builds WHERE app_id IN ( \
           SELECT kept.app_id FROM kept_builds AS kept JOIN releases ON releases.id = kept.release_id \
           WHERE releases.created_at < now() - make_interval(secs => $1) AND NOT EXISTS ( \
             SELECT 1 FROM deployments WHERE new_release_id = kept.release_id \
             AND coalesce(finished_at, now()) > now() - make_interval(secs => $1)) \
           LIMIT $2 FOR UPDATE OF kept SKIP LOCKED)",
    ),
    (
        "builds of deleted apps",
        Age::EventWait,
        "DELETE FROM builds WHERE id IN ( \
           SELECT builds.id FROM apps JOIN builds ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF builds SKIP LOCKED)",
    ),
    (
        "deploy keys of deleted apps",
        Age::EventWait,
        "DELETE FROM deploy_keys WHERE app_id IN ( \
           SELECT app_id FROM apps JOIN deploy_keys ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF deploy_keys SKIP LOCKED)",
    ),
    (
        "expired invitations",
        Age::EventWait,
        "DELETE FROM invitations WHERE id IN ( \
           SELECT id FROM invitations WHERE expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "expired consents",
        Age::EventWait,
        "DELETE FROM consents WHERE (app_id, risk, subject) IN ( \
           SELECT app_id, risk, subject FROM consents WHERE expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "uses of plain HTTP",
        Age::History,
        "DELETE FROM plain_http_clients WHERE ctid IN ( \
           SELECT ctid FROM plain_http_clients WHERE last_used_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "expired login attempts",
        Age::EventWait,
        "DELETE FROM login_attempts WHERE key IN ( \
           SELECT key FROM login_attempts WHERE expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "finished single sign-on logins",
        Age::EventWait,
        "DELETE FROM sso_logins WHERE digest IN ( \
           SELECT digest FROM sso_logins WHERE expires_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "trust rules of deleted apps",
        Age::EventWait,
        "DELETE FROM trust_rules WHERE id IN ( \
           SELECT r.id FROM apps JOIN trust_rules r ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF r SKIP LOCKED)",
    ),
    (
        "grants of deleted apps",
        Age::EventWait,
        "DELETE FROM grants WHERE id IN ( \
           SELECT grants.id FROM apps JOIN grants ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF grants SKIP LOCKED)",
    ),
    (
        "tokens of deleted apps",
        Age::EventWait,
        "DELETE FROM tokens WHERE id IN ( \
           SELECT tokens.id FROM apps JOIN tokens ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF tokens SKIP LOCKED)",
    ),
    (
        "preview variables of deleted apps",
        Age::EventWait,
        "DELETE FROM preview_variables WHERE app_id IN ( \
           SELECT app_id FROM apps JOIN preview_variables v ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF v SKIP LOCKED)",
    ),
    (
        "deploy hooks of deleted apps",
        Age::EventWait,
        "DELETE FROM deploy_hooks WHERE app_id IN ( \
           SELECT app_id FROM apps JOIN deploy_hooks h ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF h SKIP LOCKED)",
    ),
    (
        "drains of deleted apps",
        Age::EventWait,
        "DELETE FROM drains WHERE id IN ( \
           SELECT drains.id FROM apps JOIN drains ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF drains SKIP LOCKED)",
    ),
    (
        "schedules of deleted apps",
        Age::EventWait,
        "DELETE FROM schedules WHERE id IN ( \
           SELECT schedules.id FROM apps JOIN schedules ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF schedules SKIP LOCKED)",
    ),
    (
        "runs without a schedule",
        Age::History,
        "DELETE FROM runs WHERE id IN ( \
           SELECT id FROM runs WHERE schedule_id IS NULL AND finished_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "invitations of deleted apps",
        Age::EventWait,
        "DELETE FROM invitations WHERE id IN ( \
           SELECT invitations.id FROM apps JOIN invitations ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF invitations SKIP LOCKED)",
    ),
    (
        "secrets of deleted releases",
        Age::EventWait,
        "UPDATE releases SET env = '{}', processes = '{}' WHERE id IN ( \
           SELECT id FROM releases WHERE deleted_at < now() - make_interval(secs => $1) \
           AND (env <> '{}' OR processes <> '{}') LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "certificates of deleted routes",
        Age::EventWait,
        "UPDATE routes SET certificate_id = NULL WHERE id IN ( \
           SELECT id FROM routes WHERE deleted_at < now() - make_interval(secs => $1) \
           AND certificate_id IS NOT NULL LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "ordered certificates without a route",
        Age::History,
        "DELETE FROM managed_certificates WHERE domain IN ( \
           SELECT domain FROM managed_certificates AS managed \
           WHERE updated_at < now() - make_interval(secs => $1) AND NOT is_shared \
           AND (budgeted_at > now() - interval '7 days') IS NOT TRUE AND NOT EXISTS ( \
             SELECT 1 FROM routes WHERE routes.domain = managed.domain AND deleted_at IS NULL) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "certificates without a route",
        Age::EventWait,
        "DELETE FROM certificates WHERE id IN ( \
           SELECT id FROM certificates WHERE updated_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM routes WHERE certificate_id = certificates.id) \
           AND NOT EXISTS (SELECT 1 FROM managed_certificates WHERE certificate_id = certificates.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "events of deleted apps",
        Age::EventWait,
        "DELETE FROM events WHERE id IN ( \
           SELECT events.id FROM apps JOIN events ON events.app_id = apps.id \
           WHERE apps.deleted_at < now() - make_interval(secs => $1) LIMIT $2)",
    ),
    (
        "events of removed resources",
        Age::EventWait,
        "DELETE FROM events WHERE id IN ( \
           SELECT events.id FROM resources JOIN events ON events.object_id = resources.id::text \
             AND events.object_type IN ('resource', 'resource_deletion', 'resource_app_deletion') \
           WHERE resources.deleted_at < now() - make_interval(secs => $1) LIMIT $2)",
    ),
    // A deployment looks up since when a job is up. Alerts need the last successful and the last failed backup.
    (
        "events",
        Age::History,
        "DELETE FROM events WHERE id IN ( \
           SELECT id FROM events WHERE created_at < now() - make_interval(secs => $1) \
           AND id < (SELECT max(id) FROM events) AND CASE WHEN object_type = 'job' \
             THEN NOT EXISTS (SELECT 1 FROM jobs WHERE uuid = object_id::uuid \
               AND state NOT IN ('down', 'crashed', 'failed')) \
             WHEN object_type = 'cluster_backup' THEN id NOT IN (SELECT max(id) FROM events \
               WHERE object_type = 'cluster_backup' AND data ->> 'status' <> 'running' \
                 AND NOT data ? 'awaits_outcome' GROUP BY data ? 'error') \
             ELSE true END \
           ORDER BY created_at LIMIT $2)",
    ),
    // A volume's last job dates its last use.
    (
        "jobs",
        Age::History,
        "DELETE FROM jobs WHERE uuid IN ( \
           SELECT uuid FROM jobs WHERE state IN ('down', 'crashed', 'failed') \
           AND updated_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM volumes WHERE job_id = jobs.uuid) \
           ORDER BY updated_at LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    // The scheduler reads all volumes in every round.
    (
        "destroyed volumes",
        Age::EventWait,
        "DELETE FROM volumes WHERE id IN ( \
           SELECT id FROM volumes WHERE state = 'destroyed' AND updated_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    // Hosts delete them with their jobs, and nobody records that.
    (
        "temporary volumes",
        Age::EventWait,
        "DELETE FROM volumes WHERE id IN ( \
           SELECT id FROM volumes WHERE delete_on_stop AND updated_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM jobs WHERE uuid = volumes.job_id \
             AND state NOT IN ('down', 'crashed', 'failed')) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "expired volumes whose host has not returned",
        Age::History,
        "DELETE FROM volumes WHERE id IN ( \
           SELECT volumes.id FROM volumes LEFT JOIN apps ON apps.id = app_id \
           WHERE coalesce(kept_until, apps.deleted_at) < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE OF volumes SKIP LOCKED)",
    ),
    // Pending ones too, which nobody completes any more.
    (
        "scale requests of deleted apps",
        Age::History,
        "DELETE FROM scale_requests WHERE id IN ( \
           SELECT scale_requests.id FROM apps JOIN scale_requests ON app_id = apps.id \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE OF scale_requests SKIP LOCKED)",
    ),
    (
        "scale requests",
        Age::History,
        "DELETE FROM scale_requests WHERE id IN ( \
           SELECT old.id FROM scale_requests AS old JOIN releases ON releases.id = release_id \
           WHERE old.updated_at < now() - make_interval(secs => $1) AND old.state <> 'pending' \
           AND (releases.deleted_at < now() - make_interval(secs => $1) OR EXISTS ( \
             SELECT 1 FROM scale_requests AS new WHERE new.app_id = old.app_id \
             AND new.release_id = old.release_id AND new.created_at > old.created_at)) \
           LIMIT $2 FOR UPDATE OF old SKIP LOCKED)",
    ),
    (
        "deployments",
        Age::History,
        "DELETE FROM deployments WHERE id IN ( \
           SELECT old.id FROM deployments AS old JOIN releases ON releases.id = new_release_id \
           WHERE old.finished_at < now() - make_interval(secs => $1) \
           AND (releases.deleted_at < now() - make_interval(secs => $1) OR EXISTS ( \
             SELECT 1 FROM deployments AS new WHERE new.app_id = old.app_id \
             AND new.new_release_id = old.new_release_id AND new.status = old.status \
             AND new.created_at > old.created_at)) \
           LIMIT $2 FOR UPDATE OF old SKIP LOCKED)",
    ),
    (
        "formations of deleted releases",
        Age::History,
        "DELETE FROM formations WHERE (app_id, release_id) IN ( \
           SELECT formations.app_id, release_id FROM formations \
           JOIN releases ON releases.id = release_id \
           WHERE releases.deleted_at < now() - make_interval(secs => $1) \
           AND formations.deleted_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE OF formations SKIP LOCKED)",
    ),
    (
        "images of deleted releases",
        Age::History,
        "DELETE FROM release_artifacts WHERE (release_id, artifact_id) IN ( \
           SELECT release_id, artifact_id FROM release_artifacts \
           WHERE deleted_at < now() - make_interval(secs => $1) LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted artifacts",
        Age::History,
        "DELETE FROM artifacts WHERE id IN ( \
           SELECT id FROM artifacts WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM release_artifacts WHERE artifact_id = artifacts.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted releases",
        Age::History,
        "DELETE FROM releases WHERE id IN ( \
           SELECT id FROM releases WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM release_artifacts WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM scale_requests WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM jobs WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM volumes WHERE release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM deployments WHERE new_release_id = releases.id) \
           AND NOT EXISTS (SELECT 1 FROM deployments WHERE old_release_id = releases.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "deleted routes",
        Age::History,
        "DELETE FROM routes WHERE id IN ( \
           SELECT id FROM routes WHERE deleted_at < now() - make_interval(secs => $1) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    (
        "removed resources",
        Age::History,
        "DELETE FROM resources WHERE id IN ( \
           SELECT id FROM resources WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM app_resources WHERE resource_id = resources.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
    // Besides the foreign keys: a removed resource's owner decides who may restore it, a link still has to be removed at
    // its forge, and a former preview keeps the builds that used its parent's deploy key.
    (
        "deleted apps",
        Age::History,
        "DELETE FROM apps WHERE id IN ( \
           SELECT id FROM apps WHERE deleted_at < now() - make_interval(secs => $1) \
           AND NOT EXISTS (SELECT 1 FROM releases WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM formations WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM scale_requests WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM jobs WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM deployments WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM app_resources WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM volumes WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM events WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM resources WHERE owner_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM forge_links WHERE app_id = apps.id) \
           AND NOT EXISTS (SELECT 1 FROM builds WHERE key_app_id = apps.id) \
           LIMIT $2 FOR UPDATE SKIP LOCKED)",
    ),
];

/// Runs one of the [`STATEMENTS`] and returns the number of rows.
pub(crate) async fn delete_batch(
    db: &impl Db,
    statement: &str,
    age: Duration,
) -> Result<u64, PgError> {
    Ok(db.execute(statement, &[&age.as_secs_f64(), &BATCH]).await?)
}

/// The app and id of each release that has expired.
pub(crate) async fn old_releases(db: &impl Db, age: Duration) -> Result<Vec<(String, String)>> {
    let query = "SELECT id::text AS id, app_id::text AS app_id FROM ( \
           SELECT releases.id, app_id, releases.created_at, \
             substring(apps.meta ->> $3 FROM '^[0-9]{1,18}$')::bigint AS kept, \
             row_number() OVER (PARTITION BY app_id ORDER BY releases.created_at DESC) AS position \
           FROM releases JOIN apps ON apps.id = app_id WHERE releases.deleted_at IS NULL \
           AND apps.deleted_at IS NULL AND apps.meta ->> $3 IS DISTINCT FROM 'false') AS ranked \
         WHERE position > greatest($2, kept) AND created_at < now() - make_interval(secs => $1) \
         AND NOT EXISTS (SELECT 1 FROM apps WHERE release_id = ranked.id) \
         AND NOT EXISTS (SELECT 1 FROM compose_revisions WHERE compose_revisions.releases @> ARRAY[ranked.id]) \
         AND NOT EXISTS (SELECT 1 FROM kept_builds WHERE ranked.id IN (release_id, base_id)) \
         AND NOT EXISTS (SELECT 1 FROM deployments WHERE finished_at IS NULL \
           AND ranked.id IN (old_release_id, new_release_id)) \
         AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = ranked.id \
           AND deleted_at IS NULL AND processes IS NOT NULL AND EXISTS ( \
             SELECT 1 FROM jsonb_each_text(processes) WHERE value::int > 0)) \
         AND NOT EXISTS (SELECT 1 FROM formations WHERE release_id = ranked.id AND $2 > ( \
           SELECT count(*) FROM formations AS later \
           WHERE later.app_id = formations.app_id AND later.served > formations.served)) \
         AND NOT EXISTS (SELECT 1 FROM jobs WHERE release_id = ranked.id \
           AND state NOT IN ('down', 'crashed', 'failed')) \
         ORDER BY created_at LIMIT 50";
    let values = params! { age.as_secs_f64(), KEPT_RELEASES, META_GC_MAX_INACTIVE };
    all(db, query, values, |row| Ok((rows::text(row, "app_id")?, rows::text(row, "id")?))).await
}
