//! `flynn resource`: databases and the like for an app.

pub(super) mod variables;

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{App, Provider, RemovedResource, Resource, ResourceReq, ResourceUsage};
use kit_ids::ReleaseId;
use tokio::time::timeout;

use super::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::{Table, ago, show_size};

/// How long the list waits for the size of a resource.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Manage the app's resources
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn resource\nflynn resource add [--as <name>] <provider>\n\
    flynn resource remove [-y] <provider> [<resource>]\n\
    flynn resource removed <provider>\n\
    flynn resource restore [--as <name>] <provider> <removed>")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create a resource and add its variables to the app
    Add {
        #[command(flatten)]
        name: Name,
        /// The provider
        provider: String,
    },
    /// Take one away from the app, with its data
    Remove {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
        /// The provider
        provider: String,
        /// Which, if the app has several
        resource: Option<String>,
    },
    /// List those that were removed and can be had back
    Removed {
        /// The provider
        provider: String,
    },
    /// Give a removed one to the app, with its data
    Restore {
        #[command(flatten)]
        name: Name,
        /// The provider
        provider: String,
        /// As `flynn resource removed` lists it
        removed: String,
    },
}

#[derive(Debug, clap::Args)]
struct Name {
    /// Set NAME_URL instead of the provider's variables, such as DATABASE_URL
    #[arg(long = "as", value_name = "name", value_parser = variables::parse_name)]
    alias: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list(context).await,
        Some(Action::Add { name, provider }) => add(&provider, name.alias, context).await,
        Some(Action::Remove { yes, provider, resource }) => {
            remove(yes, &provider, resource, context).await
        }
        Some(Action::Removed { provider }) => removed(&provider, context).await,
        Some(Action::Restore { name, provider, removed }) => {
            restore(&provider, &removed, name.alias, context).await
        }
    }
}

async fn list(context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let resources: Vec<Resource> = controller.get(Path::of(&["apps", &app, "resources"])).await?;
    let mut names = BTreeMap::new();
    // With several resources, their variables tell them apart.
    let env = match resources.len() {
        0 | 1 => None,
        _ => Some(deploy::current(&controller, &app).await?.unwrap_or_default().env),
    };
    let header = ["ID", "Provider ID", "Provider Name", "Size", "Variable"];
    let mut table = Table::with_header(&header[..4 + usize::from(env.is_some())]);
    let mut problems = Vec::new();
    for resource in resources {
        let id = id_of(&resource);
        let provider = resource.provider.as_ref().map(ToString::to_string).unwrap_or_default();
        let name = match names.get(&provider) {
            Some(name) => String::clone(name),
            None => {
                let found: Provider = controller.get(Path::of(&["providers", &provider])).await?;
                names.entry(provider.clone()).or_insert(found.name).clone()
            }
        };
        // Not every provider and controller tells sizes.
        let usage = controller.get(Path::of(&["providers", &provider, "resources", &id, "usage"]));
        let usage: Option<ResourceUsage> =
            timeout(USAGE_TIMEOUT, usage).await.ok().and_then(Result::ok);
        let size = usage.as_ref().map_or("-".to_owned(), |usage| show_size(usage.bytes));
        problems.extend(
            usage.and_then(|usage| usage.problem).map(|why| format!("Resource {id}: {why}.")),
        );
        let variable = env.as_ref().map(|env| variables::url_variables(env, &resource).join(","));
        table.row([id, provider, name, size].into_iter().chain(variable));
    }
    context.print(&table.render())?;
    problems.iter().try_for_each(|problem| context.stderr(problem))
}

async fn add(provider: &str, name: Option<String>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    require_free(&controller, &app, name.as_deref()).await?;
    let resource = match unused(&controller, &app, provider).await? {
        Some(resource) => {
            context.stderr(format!(
                "Using resource {}, which no release of {app} has yet.",
                id_of(&resource)
            ))?;
            resource
        }
        None => {
            let request = ResourceReq { apps: vec![app.clone()], ..ResourceReq::default() };
            let made = controller.api().provision_resource(provider, &request).await;
            match made {
                Ok(made) => made,
                Err(error) => return Err(no_provider(&controller, provider, error.into()).await),
            }
        }
    };
    let release = give(&controller, &app, provider, &resource, name, context).await?;
    context.stderr(format!("Created resource {} and release {release}.", id_of(&resource)))
}

/// A resource that was made for the app and whose deployment failed then: another try must not make
/// another one.
async fn unused(controller: &Controller, app: &str, provider: &str) -> Result<Option<Resource>> {
    let known: Option<Vec<Resource>> =
        controller.find(Path::of(&["apps", app, "resources"])).await?;
    let Some(known) = known.filter(|known| !known.is_empty()) else { return Ok(None) };
    let provider: Option<Provider> = controller.find(Path::of(&["providers", provider])).await?;
    let provider = provider.and_then(|provider| provider.id);
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    let is_free = |resource: &Resource| {
        provider.is_some()
            && resource.provider == provider
            && !resource.env.is_empty()
            && !variables::is_in_use(&env, resource)
    };
    Ok(known.into_iter().find(is_free))
}

/// Fails if `--as` names a variable that the app already has.
async fn require_free(controller: &Controller, app: &str, name: Option<&str>) -> Result<()> {
    let Some(variable) = name.map(variables::url_variable) else { return Ok(()) };
    if deploy::current(controller, app).await?.unwrap_or_default().env.contains_key(&variable) {
        return Err(Error::msg(format!(
            "{app} already has {variable}: choose another name, or unset the variable first"
        )));
    }
    Ok(())
}

/// Puts the resource's variables into the app's environment, without replacing those of its other resources.
async fn give(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    name: Option<String>,
    context: &mut Context<'_>,
) -> Result<ReleaseId> {
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    let others = controller.find::<Vec<Resource>>(Path::of(&["apps", app, "resources"])).await?;
    let others = others.unwrap_or_default();
    let name = name.or_else(|| variables::automatic_name(&env, provider, resource, &others));
    let added = name.as_ref().map_or(resource.env.clone(), |name| variables::named(resource, name));
    let given = deploy::change(controller, app, context, |release| {
        release.env.extend(added.clone());
        Ok(())
    });
    let (given, id) = (given.await, id_of(resource));
    let is_replaced = |key: &&String| env.get(*key).is_some_and(|old| added.get(*key) != Some(old));
    let replaced: Vec<_> = added.keys().filter(is_replaced).cloned().collect();
    match (&given, &name) {
        (Ok(_), None) if replaced.is_empty() => {}
        (Ok(_), None) => context.stderr(format!(
            "Replaced {}. To undo this: flynn -a {app} release rollback",
            replaced.join(", ")
        ))?,
        (Ok(_), Some(_)) => {
            let keys: Vec<_> = added.keys().cloned().collect();
            context.stderr(format!("Set {} for resource {id}.", keys.join(", ")))?;
        }
        (Err(_), None) => context.stderr(format!(
            "Resource {id} exists, but {app} does not use it yet. To try again: flynn -a {app} resource add {provider}"
        ))?,
        (Err(_), Some(_)) => context.stderr(format!(
            "Resource {id} exists, but {app} does not use it. Before you try again: flynn -a {app} resource remove {provider} {id}"
        ))?,
    }
    given
}

async fn remove(
    yes: bool,
    provider: &str,
    id: Option<String>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let resource = match id {
        Some(id) => controller.get(Path::of(&["providers", provider, "resources", &id])).await?,
        None => only_one(&controller, &app, provider).await?,
    };
    let id = id_of(&resource);
    let all = controller.find::<Vec<Resource>>(Path::of(&["apps", &app, "resources"])).await?;
    let (own, staying): (Vec<_>, Vec<_>) =
        all.into_iter().flatten().partition(|other| other.id == resource.id);
    if own.is_empty() {
        return Err(Error::msg(format!(
            "{app} does not have resource {id}. To list its resources: flynn -a {app} resource"
        )));
    }
    // The controller refuses the removal, but only after the release without the resource was deployed.
    if controller.get::<App>(Path::of(&["apps", &app])).await?.is_system() {
        return Err(Error::msg(format!(
            "{app} is a system app, and its resources hold the platform's data: they cannot be removed"
        )));
    }
    let others = if resource.apps.len() > 1 { ", which other apps use as well," } else { "" };
    let question = format!(
        "Are you sure you want to remove the {provider} resource {id:?}{others} with its data?"
    );
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    // First the release without it: when that fails, the app goes on with its data.
    let release = deploy::change(&controller, &app, context, |release| {
        variables::remove(&mut release.env, &resource, &staying);
        Ok(())
    });
    let release = release.await?;
    let path = Path::of(&["providers", provider, "resources", &id]).with("app", &app);
    let _: Resource = controller.delete_for(path).await?;
    context.stderr(format!("Deleted resource {id}, created release {release}."))?;
    tell_way_back(&controller, &app, provider, &resource, context).await
}

/// Says until when the data can be had back, where the provider keeps it.
async fn tell_way_back(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    context: &mut Context<'_>,
) -> Result<()> {
    // Older controllers do not know of any.
    let removed = controller.api().removed_resources(provider).await.unwrap_or_default();
    let Some(removed) = removed.into_iter().find(|removed| removed.id == resource.external_id)
    else {
        return Ok(());
    };
    let until = removed.destroyed_at.map(|at| at.0.format(" until %Y-%m-%d %H:%M UTC").to_string());
    context.stderr(format!(
        "Its data can be had back{}: flynn -a {app} resource restore {provider} {}",
        until.unwrap_or_default(),
        removed.id
    ))
}

async fn removed(provider: &str, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let removed: Vec<RemovedResource> = match controller.api().removed_resources(provider).await {
        Ok(removed) => removed,
        Err(error) => return Err(no_provider(&controller, provider, error.into()).await),
    };
    let mut table = Table::with_header(&["ID", "APPS", "SIZE", "REMOVED", "KEPT UNTIL"]);
    let now = chrono::Utc::now();
    for resource in removed {
        let until = resource.destroyed_at.map(|at| at.0.format("%Y-%m-%d %H:%M UTC").to_string());
        table.row([
            resource.id,
            resource.apps.join(", "),
            show_size(resource.bytes),
            ago(resource.removed_at.map(|at| at.0), now),
            until.unwrap_or_default(),
        ]);
    }
    context.print(&table.render())
}

async fn restore(
    provider: &str,
    removed: &str,
    name: Option<String>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    require_free(&controller, &app, name.as_deref()).await?;
    let resource = match controller.api().restore_resource(provider, removed, &[&app]).await {
        Ok(resource) => resource,
        Err(error) => return Err(no_provider(&controller, provider, error.into()).await),
    };
    let release = give(&controller, &app, provider, &resource, name, context).await?;
    context.stderr(format!("Restored resource {} and created release {release}.", id_of(&resource)))
}

/// The app's resource of the provider, if it has exactly one.
async fn only_one(controller: &Controller, app: &str, provider: &str) -> Result<Resource> {
    let found = match controller.get::<Provider>(Path::of(&["providers", provider])).await {
        Ok(found) => found,
        Err(failure) => return Err(no_provider(controller, provider, failure).await),
    };
    let resources: Vec<Resource> = controller.get(Path::of(&["apps", app, "resources"])).await?;
    let mut of_provider = resources.into_iter().filter(|resource| resource.provider == found.id);
    match (of_provider.next(), of_provider.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Error::msg(format!("{app} has no resource of {provider}"))),
        (Some(_), Some(_)) => Err(Error::msg(format!(
            "App has more than one resource for {provider}, specify resource ID"
        ))),
    }
}

/// What to say when something of a provider was not found: mostly there is no such provider.
async fn no_provider(controller: &Controller, name: &str, failure: Error) -> Error {
    if !failure.is_missing() || failure.is_about_the_app() {
        return failure;
    }
    let Ok(known) = controller.get::<Vec<Provider>>(Path::of(&["providers"])).await else {
        return failure;
    };
    if known.iter().any(|provider| provider.name == name) {
        return failure;
    }
    let names: Vec<&str> = known.iter().map(|provider| provider.name.as_str()).collect();
    Error::msg(match names.as_slice() {
        [] => format!("no provider {name}; there are none"),
        names => format!("no provider {name}; there are: {}", names.join(", ")),
    })
}

pub(super) fn id_of(resource: &Resource) -> String {
    resource.id.as_ref().map(ToString::to_string).unwrap_or_default()
}
