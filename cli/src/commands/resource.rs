//! `flynn resource`: databases and the like for an app.

use std::collections::BTreeMap;
use std::time::Duration;

use controller_api::{Provider, RemovedResource, Resource, ResourceReq, ResourceUsage};
use kit_ids::ReleaseId;
use tokio::time::timeout;

use super::deploy;
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::render::{Table, ago, show_size};

/// How long the list waits for the size of a resource.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Manage the app's resources
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn resource\nflynn resource add <provider>\n\
    flynn resource remove [-y] <provider> [<resource>]\n\
    flynn resource removed <provider>\n\
    flynn resource restore <provider> <removed>")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Have a provider make one
    Add {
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
        /// The provider
        provider: String,
        /// As `flynn resource removed` lists it
        removed: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Outcome {
    match args.action {
        None => list(context).await,
        Some(Action::Add { provider }) => add(&provider, context).await,
        Some(Action::Remove { yes, provider, resource }) => {
            remove(yes, &provider, resource, context).await
        }
        Some(Action::Removed { provider }) => removed(&provider, context).await,
        Some(Action::Restore { provider, removed }) => restore(&provider, &removed, context).await,
    }
}

async fn list(context: &mut Context<'_>) -> Outcome {
    let (controller, app) = context.controller_and_app()?;
    let resources: Vec<Resource> = controller.get(Path::of(&["apps", &app, "resources"])).await?;
    let mut names = BTreeMap::new();
    let mut table = Table::with_header(&["ID", "Provider ID", "Provider Name", "Size"]);
    let mut problems = Vec::new();
    for resource in resources {
        let id = id_of(&resource);
        let provider = resource.provider.map(|id| id.to_string()).unwrap_or_default();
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
        table.row([id, provider, name, size]);
    }
    context.print(&table.render())?;
    problems.iter().try_for_each(|problem| context.tell(problem))
}

async fn add(provider: &str, context: &mut Context<'_>) -> Outcome {
    let (controller, app) = context.controller_and_app()?;
    let resource = match unused(&controller, &app, provider).await? {
        Some(resource) => {
            context.tell(format!(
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
    let release = give(&controller, &app, provider, &resource, context).await?;
    context.tell(format!("Created resource {} and release {release}.", id_of(&resource)))
}

/// A resource that was made for the app and whose deployment failed then: another try must not make
/// another one.
async fn unused(
    controller: &Controller,
    app: &str,
    provider: &str,
) -> Result<Option<Resource>, Failure> {
    let known: Option<Vec<Resource>> =
        controller.find(Path::of(&["apps", app, "resources"])).await?;
    let Some(known) = known.filter(|known| !known.is_empty()) else { return Ok(None) };
    let provider: Option<Provider> = controller.find(Path::of(&["providers", provider])).await?;
    let provider = provider.and_then(|provider| provider.id);
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    let is_used =
        |resource: &Resource| resource.env.iter().any(|(name, value)| env.get(name) == Some(value));
    let is_free = |resource: &Resource| {
        provider.is_some()
            && resource.provider == provider
            && !resource.env.is_empty()
            && !is_used(resource)
    };
    Ok(known.into_iter().find(is_free))
}

/// Puts the resource's variables into the app's environment.
async fn give(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    context: &mut Context<'_>,
) -> Result<ReleaseId, Failure> {
    let given = deploy::change(controller, app, context, |release| {
        release.env.extend(resource.env.clone());
        Ok(())
    });
    let given = given.await;
    if given.is_err() {
        context.tell(format!(
            "Resource {} is there, but {app} does not use it yet. To try again: flynn -a {app} resource add {provider}",
            id_of(resource)
        ))?;
    }
    given
}

async fn remove(
    yes: bool,
    provider: &str,
    id: Option<String>,
    context: &mut Context<'_>,
) -> Outcome {
    let (controller, app) = context.controller_and_app()?;
    let resource = match id {
        Some(id) => controller.get(Path::of(&["providers", provider, "resources", &id])).await?,
        None => only_one(&controller, &app, provider).await?,
    };
    let id = id_of(&resource);
    let others = if resource.apps.len() > 1 { ", which other apps use as well," } else { "" };
    let question = format!(
        "Are you sure you want to remove the {provider} resource {id:?}{others} with its data?"
    );
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    let all = controller.find::<Vec<Resource>>(Path::of(&["apps", &app, "resources"])).await?;
    let staying: Vec<_> =
        all.into_iter().flatten().filter(|other| other.id != resource.id).collect();
    // First the release without it: when that fails, the app goes on with its data.
    let release = deploy::change(&controller, &app, context, |release| {
        remove_variables(&mut release.env, &resource, &staying);
        Ok(())
    });
    let release = release.await?;
    let _: Resource =
        controller.delete_for(Path::of(&["providers", provider, "resources", &id])).await?;
    context.tell(format!("Deleted resource {id}, created release {release}."))?;
    tell_way_back(&controller, &app, provider, &resource, context).await
}

/// A variable that a person has changed since is theirs. Those that another resource in use has too, such as the
/// host of two databases, stay.
fn remove_variables(env: &mut BTreeMap<String, String>, resource: &Resource, staying: &[Resource]) {
    let has = |env: &BTreeMap<String, String>, (key, value): (&String, &String)| {
        env.get(key) == Some(value)
    };
    let is_used = |other: &&Resource| {
        other.env.iter().any(|pair| has(env, pair) && !has(&resource.env, pair))
    };
    let used: Vec<_> = staying.iter().filter(is_used).collect();
    env.retain(|key, value| {
        !has(&resource.env, (key, value)) || used.iter().any(|other| has(&other.env, (key, value)))
    });
}

/// Says until when the data can be had back, where the provider keeps it.
async fn tell_way_back(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    context: &mut Context<'_>,
) -> Outcome {
    // Older controllers do not know of any.
    let removed = controller.api().removed_resources(provider).await.unwrap_or_default();
    let Some(removed) = removed.into_iter().find(|removed| removed.id == resource.external_id)
    else {
        return Ok(());
    };
    let until = removed.destroyed_at.map(|at| at.0.format(" until %Y-%m-%d %H:%M UTC").to_string());
    context.tell(format!(
        "Its data can be had back{}: flynn -a {app} resource restore {provider} {}",
        until.unwrap_or_default(),
        removed.id
    ))
}

async fn removed(provider: &str, context: &mut Context<'_>) -> Outcome {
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

async fn restore(provider: &str, removed: &str, context: &mut Context<'_>) -> Outcome {
    let (controller, app) = context.controller_and_app()?;
    let resource = match controller.api().restore_resource(provider, removed, &[&app]).await {
        Ok(resource) => resource,
        Err(error) => return Err(no_provider(&controller, provider, error.into()).await),
    };
    let release = give(&controller, &app, provider, &resource, context).await?;
    context.tell(format!("Restored resource {} and created release {release}.", id_of(&resource)))
}

/// The app's resource of the provider, if it has exactly one.
async fn only_one(controller: &Controller, app: &str, provider: &str) -> Result<Resource, Failure> {
    let found = match controller.get::<Provider>(Path::of(&["providers", provider])).await {
        Ok(found) => found,
        Err(failure) => return Err(no_provider(controller, provider, failure).await),
    };
    let resources: Vec<Resource> = controller.get(Path::of(&["apps", app, "resources"])).await?;
    let mut of_provider = resources.into_iter().filter(|resource| resource.provider == found.id);
    match (of_provider.next(), of_provider.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(Failure::said(format!("{app} has no resource of {provider}"))),
        (Some(_), Some(_)) => Err(Failure::said(format!(
            "App has more than one resource for {provider}, specify resource ID"
        ))),
    }
}

/// What to say when something of a provider was not found: mostly there is no such provider.
async fn no_provider(controller: &Controller, name: &str, failure: Failure) -> Failure {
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
    Failure::said(match names.as_slice() {
        [] => format!("no provider {name}; there are none"),
        names => format!("no provider {name}; there are: {}", names.join(", ")),
    })
}

pub(super) fn id_of(resource: &Resource) -> String {
    resource.id.as_ref().map(ToString::to_string).unwrap_or_default()
}
