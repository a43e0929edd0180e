//! Records and finds the databases to which a former team of their app still has access.

use std::collections::BTreeMap;

use controller_api::{DatabaseEngine, ExposedDatabase, Resource};
use kit_ids::AppId;
use kit_pg::{Json, Row};
use sha2::{Digest as _, Sha256};

use super::change::Change;
use super::{Db, execute, resources, rows, uncached};
use crate::error::Result;

/// Records that `team` has had the current passwords of the app's databases.
pub(crate) async fn record(change: &Change<'_>, app: &AppId, team: &str) -> Result<()> {
    let query = "UPDATE resources SET former_teams = former_teams || jsonb_build_object($2::text, $3::text) \
         WHERE id = $1::text::uuid";
    for resource in resources::of_app(change.tx(), app).await? {
        let Some(fingerprint) = fingerprint(&resource) else { continue };
        let id = rows::text_of(resource.id.as_ref());
        execute(change.tx(), query, params! { id, team, fingerprint }).await?;
    }
    Ok(())
}

/// Records that the team of the server that a database is about to leave has had its current password.
pub(crate) async fn record_server(change: &Change<'_>, resource: &Resource) -> Result<()> {
    let Some(fingerprint) = fingerprint(resource) else { return Ok(()) };
    let query = "UPDATE resources SET former_teams = former_teams || jsonb_build_object(server.team, $2::text) \
         FROM apps AS server, apps AS owner WHERE resources.id = $1::text::uuid AND owner.id = resources.owner_id \
           AND server.name = resources.server AND server.deleted_at IS NULL AND server.team <> owner.team";
    let id = rows::text_of(resource.id.as_ref());
    execute(change.tx(), query, params! { id, fingerprint }).await
}

/// The exposed databases of an app, or of all apps. A server should be in the team of the database's owner, and a team
/// with an attached app is entitled to the password.
pub(crate) async fn exposed(db: &impl Db, app: Option<&AppId>) -> Result<Vec<ExposedDatabase>> {
    let query = "SELECT resources.id::text AS id, providers.name AS provider, app.name AS app, app.team, \
           nullif(server.team, coalesce(owner.team, app.team)) AS server_team, \
           former_teams - ARRAY(SELECT team FROM app_resources JOIN apps ON apps.id = app_id \
             WHERE resource_id = resources.id) AS former_teams \
         FROM resources JOIN providers ON providers.id = provider_id \
         CROSS JOIN LATERAL (SELECT name, team FROM app_resources JOIN apps ON apps.id = app_id \
           WHERE resource_id = resources.id AND ($1::text IS NULL OR app_id = $1::text::uuid) \
           ORDER BY app_id IS DISTINCT FROM resources.owner_id, index LIMIT 1) AS app \
         LEFT JOIN apps AS owner ON owner.id = resources.owner_id AND owner.deleted_at IS NULL \
         LEFT JOIN apps AS server ON server.name = resources.server AND server.deleted_at IS NULL \
         WHERE resources.deleted_at IS NULL \
           AND (former_teams <> '{}' OR server.team <> coalesce(owner.team, app.team)) \
         ORDER BY app.name, resources.created_at";
    let app = app.map(AppId::as_str);
    let mut found = Vec::new();
    for (mut database, former) in uncached::all(db, query, params! { app }, from_row).await? {
        let current = fingerprint(&resources::find(db, &database.resource).await?.resource);
        let unchanged = former.into_iter().filter(|(_, old)| current.as_ref() == Some(old));
        database.password_teams = unchanged.map(|(team, _)| team).collect();
        if database.server_team.is_some() || !database.password_teams.is_empty() {
            found.push(database);
        }
    }
    Ok(found)
}

fn from_row(row: &Row) -> Result<(ExposedDatabase, BTreeMap<String, String>)> {
    let database = ExposedDatabase {
        app: rows::text(row, "app")?,
        team: rows::text(row, "team")?,
        provider: rows::text(row, "provider")?,
        resource: rows::parsed(row, "id")?,
        server_team: row.try_get("server_team")?,
        password_teams: Vec::new(),
    };
    Ok((database, row.try_get::<_, Json<_>>("former_teams")?.0))
}

/// `None` for the resources of other providers. Passwords are random, so this reveals nothing about them.
fn fingerprint(resource: &Resource) -> Option<String> {
    let mut engines = DatabaseEngine::ALL.iter();
    let password = engines.find_map(|engine| resource.env.get(engine.password_variable))?;
    Some(hex::encode(&Sha256::digest(password)[..8]))
}
