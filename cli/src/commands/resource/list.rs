//! The list of an app's resources.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Resource, ResourceUsage, resource_variables as variables};
use futures_util::future::join_all;
use kit_units::format_size;
use tokio::time::timeout;

use crate::connection::Controller;
use crate::context::Context;
use crate::database::resource::{id_of, provider_id};
use crate::error::Result;
use crate::render::{self, age};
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
    let is_terminal = context.is_terminal();
    let columns = [
        ("ID", true),
        ("Provider ID", !is_terminal),
        (if is_terminal { "Provider" } else { "Provider Name" }, true),
        ("Size", true),
        ("Variable", has_variables),
        ("Engine", true),
        ("Version", true),
        ("Hosts", true),
        ("Last Backup", true),
    ];
    let columns = columns.map(|(text, is_shown)| (render::title(text, is_terminal), is_shown));
    let mut problems = Vec::new();
    let rows = entries.into_iter().map(|entry| {
        let Entry { resource, provider_name: name, variables, usage } = entry;
        let id = context.id(&id_of(&resource)).to_owned();
        let provider = provider_id(&resource).to_owned();
        let size = usage.as_ref().map(|usage| format_size(usage.bytes)).unwrap_or_default();
        let usage = usage.unwrap_or_default();
        problems.extend(usage.problem.map(|why| format!("Resource {id}: {why}.")));
        let (variables, hosts) = (variables.join(","), usage.hosts.join(","));
        let backup = age(usage.backed_up_at);
        [id, provider, name, size, variables, usage.engine, usage.version, hosts, backup]
            .map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    });
    context.table(&render::table(columns, rows))?;
    problems.iter().try_for_each(|problem| context.stderr(problem))
}

/// Not all providers and controllers report it.
async fn usage(controller: &Controller, resource: &Resource) -> Option<ResourceUsage> {
    let usage = controller.resource_usage(provider_id(resource), resource.id.as_ref()?);
    timeout(USAGE_TIMEOUT, usage).await.ok()?.ok()
}
