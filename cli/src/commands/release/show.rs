//! `flynn release show`.

use controller_api::Release;
use kit_terminal::Table;

use crate::commands::{deploy, release_id};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, NOT_FOUND, Result};
use crate::render::go_time;

pub(super) async fn run(json: bool, id: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    // With an ID, no app is required.
    let (controller, release) = match id {
        Some(id) => {
            let controller = context.controller()?;
            let release: Release = controller.release_as(id).await?;
            (controller, release)
        }
        None => {
            let (controller, app) = context.controller_and_app()?;
            let release = deploy::current(&controller, &app).await?;
            (controller, release.ok_or_else(|| Error::verbatim(NOT_FOUND))?)
        }
    };
    if json {
        let text =
            serde_json::to_string(&release).map_err(|error| Error::msg(error.to_string()))?;
        return context.stdout(text);
    }
    let table = table(&controller, &release).await?;
    context.print(&table.render())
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
        table.row([format!("META[{key}]"), value.clone()]);
    }
    Ok(table)
}
