//! `info`: the state of the app's database.

use controller_api::resource_variables::url_variable;
use controller_api::{Connections, DatabaseServer, ResourceInfo};
use kit_ids::ResourceId;
use kit_terminal::Table;
use kit_units::format_size;

use super::resource::required_id;
use super::{Attached, Selection};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::Result;
use crate::render::age;
use crate::{deploy, role};

pub(super) async fn run(db: Selection<'_>, json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let env = deploy::current(&controller, &app).await?.unwrap_or_default().env;
    let (app, id) = if role::hides_values(&controller, &app, env.values()).await? {
        let id = find_without_values(db, &controller, &app).await?;
        (app, id)
    } else {
        let Attached { app, id, .. } = Attached::find(db, context).await?;
        (app, id)
    };
    let info = controller.resource_info(&app, &id).await?;
    if json {
        return context.json(&info);
    }
    let ResourceInfo { usage, variables, shared_with, servers, team_server, .. } = info;
    let is_unknown = usage.version.is_empty() && usage.bytes == 0;
    let backup = usage.backed_up_at.map(age);
    let rows = [
        ("Resource:", id.to_string()),
        ("Variable:", variables.join(", ")),
        ("Version:", format!("{} {}", usage.engine, usage.version).trim().to_owned()),
        ("Size:", if is_unknown { String::new() } else { format_size(usage.bytes) }),
        ("Connections:", usage.connections.map(connections).unwrap_or_default()),
        ("Servers:", servers.iter().map(server).collect::<Vec<_>>().join(", ")),
        ("Last Backup:", backup.unwrap_or_else(|| "never".to_owned())),
        ("Shared With:", shared_with.join(", ")),
    ];
    let disk = team_server.filter(|_| context.is_terminal());
    let disk = disk.map(|server| ("Server Disk:", super::space::describe(&server)));
    let problem = usage.problem.map(|problem| ("Problem:", problem));
    let mut table = Table::new();
    for (label, value) in rows.into_iter().chain(disk).chain(problem) {
        table.row([label, if value.is_empty() { "-" } else { &value }]);
    }
    context.print(&format!("=== {} database of {app}\n{}", db.engine.title, table.render()))
}

/// Finds the database by the names of its variables, which the controller also tells viewers.
async fn find_without_values(
    Selection { engine, name: db }: Selection<'_>,
    controller: &Controller,
    app: &str,
) -> Result<ResourceId> {
    let mut resources = controller.app_resources(app).await?;
    resources.retain(|resource| resource.env.contains_key(engine.marker));
    let mut names = Vec::new();
    for resource in &resources {
        let id = required_id(resource)?;
        let variables = controller.resource_info(app, id).await?.variables;
        let is_selected = match db {
            Some(db) => variables.contains(&url_variable(db)),
            None => {
                resources.len() == 1 || variables.iter().any(|it| resource.env.contains_key(it))
            }
        };
        if is_selected {
            return Ok(id.clone());
        }
        names.extend(variables);
    }
    let names: Vec<&str> = names.iter().filter_map(|name| name.strip_suffix("_URL")).collect();
    Err(engine.not_found(app, db, &names))
}

fn connections(Connections { open, limit, is_limit_shared }: Connections) -> String {
    match limit {
        None => open.to_string(),
        Some(limit) if is_limit_shared => format!("{open} (all apps together: at most {limit})"),
        Some(limit) => format!("{open} of {limit}"),
    }
}

fn server(server: &DatabaseServer) -> String {
    let problem = server.problem.as_ref().map(|problem| format!(": {problem}"));
    format!("{} ({}{})", server.host, server.role, problem.unwrap_or_default())
}
