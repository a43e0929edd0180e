//! `flynn release show`.

use controller_api::{Release, parse_release_number};
use kit_terminal::Table;

use super::secrets;
use crate::connection::{Controller, optional_in_app};
use crate::context::Context;
use crate::deploy::{self, release_id};
use crate::error::{Error, Result};
use crate::lossless::Lossless;
use crate::render::go_time;

pub(super) async fn run(
    json: bool,
    reveal: bool,
    id: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    // With an ID, no app is required.
    let (controller, mut release): (_, Lossless<Release>) = match id {
        Some(id) if parse_release_number(id).is_none() => {
            let controller = context.controller()?;
            let release = controller.release_as(id).await?;
            (controller, release)
        }
        Some(number) => {
            let (controller, app) = context.controller_and_app()?;
            let release = deploy::find(&controller, &app, number).await?;
            (controller, release)
        }
        None => {
            let (controller, app) = context.controller_and_app()?;
            let release = optional_in_app(controller.app_release_as(&app).await)?;
            let missing = || Error::msg(format!("{app} has no release yet"));
            (controller, release.ok_or_else(missing)?)
        }
    };
    secrets::hide(&controller, vec![&mut release.value], reveal, context).await?;
    if json {
        let text =
            serde_json::to_string(&release).map_err(|error| Error::msg(error.to_string()))?;
        return context.stdout(text);
    }
    let table = table(&controller, &release.value).await?;
    context.table(&table)
}

async fn table(controller: &Controller, release: &Release) -> Result<Table> {
    let mut table = Table::new();
    table.row(["ID:".to_owned(), release_id(release)]);
    for (at, id) in release.artifacts.iter().enumerate() {
        let artifact = controller.artifact(id).await?;
        let kind = artifact.kind.map(|kind| kind.to_string()).unwrap_or_default();
        table.row([format!("Artifact[{at}]:"), format!("{kind}+{}", artifact.uri)]);
    }
    let types: Vec<&str> = release.processes.keys().map(String::as_str).collect();
    table.row(["Process Types:".to_owned(), types.join(", ")]);
    table.row([
        "Created At:".to_owned(),
        release.created_at.map(|at| go_time(at.0)).unwrap_or_default(),
    ]);
    for (key, value) in &release.env {
        table.row([format!("ENV[{key}]"), value.clone()]);
    }
    for (key, value) in &release.meta {
        table.row(match key.strip_prefix(controller_api::files::META_PREFIX) {
            Some(path) => ["File:".to_owned(), path.to_owned()],
            None => [format!("META[{key}]"), value.clone()],
        });
    }
    let number = release.label();
    let rows = [
        ("Number:", &number),
        ("Author:", &release.author),
        ("Description:", &release.description),
    ];
    for (name, value) in rows.into_iter().filter(|(_, value)| !value.is_empty()) {
        table.row([name.to_owned(), value.clone()]);
    }
    Ok(table)
}
