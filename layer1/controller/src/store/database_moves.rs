//! What a database's last move has left for its undo, and whether a move's new server is still unused.
//!
//! The newest entry of `resources.former_servers` names the server with the old copy. Only that entry has checksums.

use std::collections::BTreeMap;

use controller_api::{App, ServerKind, Timestamp};
use kit_ids::{OperationId, ResourceId};
use kit_pg::Json;
use serde::{Deserialize, Serialize};

use super::change::Change;
use super::{Db, execute, exists, first};
use crate::error::Result;

#[derive(Debug, Deserialize)]
pub(crate) struct LastMove {
    /// The server that the database has left. `None` stands for the shared one.
    pub(crate) server: Option<String>,
    /// The time of the switch.
    pub(crate) until: Timestamp,
    #[serde(default)]
    pub(crate) checksums: Checksums,
}

/// The contents of both copies at the switch. Version 0.5.0 has stored neither.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Checksums {
    pub(crate) current: Option<Summary>,
    pub(crate) kept: Option<Summary>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) objects: BTreeMap<String, Object>,
    /// Whether `objects` lacks some, because the database has too many.
    pub(crate) is_partial: bool,
    /// It covers all objects.
    pub(crate) digest: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) rows: Option<u64>,
    pub(crate) digest: String,
}

pub(crate) async fn last(db: &impl Db, resource: &ResourceId) -> Result<Option<LastMove>> {
    let query = "SELECT former_servers -> 0 AS stay FROM resources \
         WHERE id = $1::text::uuid AND former_servers <> '[]'";
    first(db, query, &[&resource.as_str()], |row| Ok(row.try_get::<_, Json<_>>("stay")?.0)).await
}

/// Stores the checksums of the last move, and deletes those of earlier ones.
pub(crate) async fn set_checksums(
    change: &Change<'_>,
    resource: &str,
    checksums: &Checksums,
) -> Result<()> {
    let query = "UPDATE resources SET former_servers = ( \
           SELECT jsonb_agg(CASE number WHEN 1 THEN stay || jsonb_build_object('checksums', $2::jsonb) \
             ELSE stay - 'checksums' END ORDER BY number) \
           FROM jsonb_array_elements(former_servers) WITH ORDINALITY AS stays (stay, number)) \
         WHERE id = $1::text::uuid AND former_servers <> '[]'";
    execute(change.tx(), query, &[&resource, &Json(checksums)]).await
}

/// Whether the server that the database has last left belongs to another team than its owner.
pub(crate) async fn has_left_team(db: &impl Db, resource: &ResourceId) -> Result<bool> {
    let query = "SELECT 1 FROM resources, apps AS server, apps AS owner \
         WHERE resources.id = $1::text::uuid AND owner.id = resources.owner_id AND server.deleted_at IS NULL \
           AND server.name = former_servers #>> '{0,server}' AND server.team <> owner.team";
    exists(db, query, &[&resource.as_str()]).await
}

/// Whether a database has ever been on the server, or may be on its way there for another operation than `own`.
/// A dedicated server gets another database only by its name.
pub(crate) async fn is_used_by_others(
    db: &impl Db,
    server: &App,
    own: &OperationId,
) -> Result<bool> {
    let query = "SELECT 1 FROM resources WHERE server = $1::text \
           OR former_servers @> jsonb_build_array(jsonb_build_object('server', $1::text)) \
         UNION ALL SELECT 1 FROM resource_orders WHERE config ->> 'flynn_server' = $1::text \
         UNION ALL SELECT 1 FROM operations JOIN apps ON apps.id = app_id \
           WHERE finished_at IS NULL AND operations.id <> $2::text::uuid \
           AND (request #>> '{options,server}' = $1::text OR team = $3::text AND request ->> 'provider' = $4::text \
             AND request ->> 'kind' IN ('add', 'fork', 'recover', 'move')) \
         UNION ALL SELECT 1 FROM restores WHERE finished_at IS NULL AND team = $3::text LIMIT 1";
    let is_shared = server.server_kind() != Some(ServerKind::Dedicated);
    let team = is_shared.then(|| server.team_name());
    let values = params! { server.name, own.as_str(), team, server.database_provider() };
    exists(db, query, values).await
}
