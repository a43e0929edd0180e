//! The rows of one app or project in the form of `pg_dump`, for its snapshots. `worker/restore/records.rs` reads them.

use controller_api::RestoreKind;
use futures_util::StreamExt as _;
use kit_ids::{AppId, ResourceId};
use kit_pg::Transaction;

use super::{Db, all, rows};
use crate::error::Result;

/// The tables whose rows belong to the app in their column `app_id`.
pub(crate) const OF_APPS: [&str; 9] = [
    "consents",
    "drains",
    "formations",
    "maintenance",
    "scaling_policies",
    "schedules",
    "shared_variable_uses",
    "volumes",
    "write_only_values",
];

/// The app, or the services of the project. It is empty if that was deleted.
pub(crate) async fn apps(db: &impl Db, kind: RestoreKind, id: &str) -> Result<Vec<AppId>> {
    let query = match kind {
        RestoreKind::App => {
            "SELECT id::text AS id FROM apps WHERE id = $1::text::uuid AND deleted_at IS NULL"
        }
        RestoreKind::Project => {
            "SELECT id::text AS id FROM apps WHERE deleted_at IS NULL \
             AND id IN (SELECT app_id FROM compose_services WHERE group_id = $1::text::uuid) ORDER BY name"
        }
    };
    all(db, query, &[&id], |row| rows::parsed(row, "id")).await
}

/// The resources whose data belongs to these apps.
pub(crate) async fn owned_resources(db: &impl Db, apps: &[AppId]) -> Result<Vec<ResourceId>> {
    let query = "SELECT id::text AS id FROM resources \
         WHERE owner_id = ANY($1::text[]::uuid[]) AND deleted_at IS NULL ORDER BY id";
    super::uncached::all(db, query, &[&rows::texts(apps)], |row| rows::parsed(row, "id")).await
}

/// `id` is that of the app or of the project's group. Encrypted values stay encrypted, and the data keys are included.
pub(crate) async fn dump(db: &Transaction<'_>, id: &AppId, apps: &[AppId]) -> Result<Vec<u8>> {
    // `COPY` takes no parameters. The type of the IDs guarantees that they are UUIDs.
    let apps = format!("ANY('{{{}}}'::uuid[])", rows::texts(apps).join(","));
    let of_apps = |column: &str, table: &str| {
        let key = if table == "apps" { "id" } else { "app_id" };
        format!("SELECT {column} FROM {table} WHERE {key} = {apps}")
    };
    let releases = of_apps("release_id", "apps");
    let resources = of_apps("resource_id", "app_resources");
    let routes = format!(
        "routes WHERE deleted_at IS NULL AND parent_ref IN ({})",
        of_apps("'controller/apps/' || id", "apps")
    );
    let teams =
        format!("{} UNION SELECT team FROM groups WHERE id = '{id}'", of_apps("team", "apps"));
    let mut queries = vec![
        format!("* FROM apps WHERE id = {apps}"),
        format!("* FROM app_resources WHERE app_id = {apps}"),
        format!(
            "* FROM artifacts WHERE id IN (SELECT artifact_id FROM release_artifacts WHERE release_id IN ({releases}))"
        ),
        format!("* FROM certificates WHERE id IN (SELECT certificate_id FROM {routes})"),
        format!("* FROM compose_projects WHERE group_id = '{id}'"),
        format!("* FROM compose_services WHERE group_id = '{id}'"),
        "* FROM data_keys".to_owned(),
        format!("* FROM groups WHERE id = '{id}'"),
        format!(
            "* FROM ownerships WHERE until IS NULL AND (object_id = '{id}' OR object_id = {apps})"
        ),
        // A provider's URL may contain its credentials.
        format!(
            "id, name, deleted_at FROM providers WHERE id IN (SELECT provider_id FROM resources WHERE id IN ({resources}))"
        ),
        format!("* FROM release_artifacts WHERE release_id IN ({releases})"),
        format!("* FROM releases WHERE id IN ({releases})"),
        format!("* FROM resources WHERE id IN ({resources})"),
        format!("* FROM {routes}"),
        format!("name, created_at FROM teams WHERE name IN ({teams})"),
    ];
    queries.extend(OF_APPS.map(|table| format!("* FROM {table} WHERE app_id = {apps}")));
    let mut dump = Vec::new();
    for query in queries {
        let table = query.split(' ').skip_while(|word| *word != "FROM").nth(1).unwrap_or_default();
        let statement = db.prepare(&format!("SELECT {query}")).await?;
        let columns = statement.columns().iter().map(|column| format!("\"{}\"", column.name()));
        let columns = Vec::from_iter(columns).join(", ");
        dump.extend(format!("COPY public.{table} ({columns}) FROM stdin;\n").into_bytes());
        let lines = db.copy_out(&format!("COPY (SELECT {query}) TO STDOUT")).await?;
        let mut lines = std::pin::pin!(lines);
        while let Some(line) = lines.next().await {
            dump.extend_from_slice(&line?);
        }
        dump.extend_from_slice(b"\\.\n\n");
    }
    Ok(dump)
}

/// The provider's ID and the external ID of each resource of an app that was removed since then, and not restored.
pub(crate) async fn removed_since(
    db: &impl Db,
    app: &AppId,
    time: chrono::DateTime<chrono::Utc>,
) -> Result<Vec<(String, String)>> {
    let query = "SELECT DISTINCT provider_id::text, external_id FROM resources AS own \
         WHERE owner_id = $1::text::uuid AND deleted_at >= $2 \
           AND provider_id IN (SELECT id FROM providers WHERE deleted_at IS NULL) AND NOT EXISTS ( \
             SELECT 1 FROM resources WHERE (provider_id, external_id) = (own.provider_id, own.external_id) \
               AND deleted_at IS NULL) ORDER BY 1, 2 LIMIT 50";
    all(db, query, &[&app.as_str(), &time], |row| Ok((row.try_get(0)?, row.try_get(1)?))).await
}
