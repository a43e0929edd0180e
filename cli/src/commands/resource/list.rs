//! The list of an app's resources.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Resource, ResourceUsage, resource_variables as variables};
use futures_util::future::join_all;
use kit_terminal::Table;
use kit_units::format_size;
use tokio::time::timeout;

use crate::connection::Controller;
use crate::context::Context;
use crate::database::resource::{id_of, provider_id};
use crate::error::Result;
use crate::render::ago;
use crate::{deploy, role};

/// How long the list waits for the size of a resource.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, serde::Serialize)]
struct Entry {
    /// Without its variables, which contain the password.
    #[serde(flatten)]
    resource: Resource,
    provider_name: String,
    /// The app's variables that hold its URL.
    variables: Vec<String>,
    usage: Option<ResourceUsage>,
}

pub(super) async fn run(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let resources = controller.app_resources(&app).await?;
    // With several resources, their variables distinguish them.
    let has_variables = json || resources.len() > 1;
    let release = if has_variables { deploy::current(&controller, &app).await? } else { None };
    let env = release.unwrap_or_default().env;
    let has_variables =
        has_variables && !role::hides_values(&controller, &app, env.values()).await?;
    let usages = join_all(resources.iter().map(|resource| usage(&controller, resource))).await;
    let (mut names, mut entries) = (BTreeMap::new(), Vec::new());
    for (resource, usage) in resources.iter().zip(usages) {
        let provider = provider_id(resource);
        if !names.contains_key(provider) {
            names.insert(provider, controller.provider(provider).await?.name);
        }
        entries.push(Entry {
            resource: Resource { env: BTreeMap::new(), ..resource.clone() },
            provider_name: names[provider].clone(),
            variables: variables::url_variables(&env, resource)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            usage,
        });
    }
    if json { context.json(&entries) } else { print(entries, has_variables, context) }
}

fn print(entries: Vec<Entry>, has_variables: bool, context: &mut Context<'_>) -> Result<()> {
    let mut header = vec!["ID", "Provider ID", "Provider Name", "Size"];
    header.extend(has_variables.then_some("Variable"));
    header.extend(["Engine", "Version", "Hosts", "Last Backup"]);
    let (mut table, mut problems) = (Table::with_header(&header), Vec::new());
    for Entry { resource, provider_name, variables, usage } in entries {
        let id = id_of(&resource);
        let size = usage.as_ref().map(|usage| format_size(usage.bytes));
        let usage = usage.unwrap_or_default();
        problems.extend(usage.problem.map(|why| format!("Resource {id}: {why}.")));
        let backup = usage.backed_up_at.map(|at| ago(Some(at.0), chrono::Utc::now()));
        let mut row =
            vec![id, provider_id(&resource).to_owned(), provider_name, size.unwrap_or_default()];
        row.extend(has_variables.then(|| variables.join(",")));
        row.extend([
            usage.engine,
            usage.version,
            usage.hosts.join(","),
            backup.unwrap_or_default(),
        ]);
        table.row(row.iter().map(|cell| if cell.is_empty() { "-" } else { cell }));
    }
    context.table(&table)?;
    problems.iter().try_for_each(|problem| context.stderr(problem))
}

/// Not all providers and controllers report it.
async fn usage(controller: &Controller, resource: &Resource) -> Option<ResourceUsage> {
    let usage = controller.resource_usage(provider_id(resource), resource.id.as_ref()?);
    timeout(USAGE_TIMEOUT, usage).await.ok()?.ok()
}
