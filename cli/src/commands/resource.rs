//! `flynn resource`: an app's resources, such as databases.

mod list;

pub(super) use controller_api::resource_variables as variables;
use controller_api::{ClientError, Resource, ResourceReq, Role};
use kit_ids::{ReleaseId, ResourceId};
use kit_terminal::Table;
use kit_units::format_size;

use self::variables::DATABASE_URL;
use super::deploy;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::ago;
use crate::role;

/// Manage the app's resources
#[derive(Debug, clap::Parser)]
#[command(args_conflicts_with_subcommands = true)]
#[command(
    override_usage = "flynn resource [--json]\nflynn resource add [--as <name>] <provider>\n\
    flynn resource remove [-y] <provider> [<resource>]\n\
    flynn resource removed [--json] <provider>\n\
    flynn resource restore [--as <name>] <provider> <removed>"
)]
pub(crate) struct Args {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Create a resource and add its variables to the app
    Add {
        #[command(flatten)]
        name: Name,
        /// Name of the provider, such as postgres, mysql, mongodb or redis
        provider: String,
    },
    /// Remove a resource and its data
    Remove {
        /// Skip the confirmation
        #[arg(short, long)]
        yes: bool,
        /// Name of the provider
        provider: String,
        /// Resource ID; required if the app has several
        resource: Option<String>,
    },
    /// List removed resources that can be restored
    Removed {
        /// Print JSON
        #[arg(long)]
        json: bool,
        /// Name of the provider
        provider: String,
    },
    /// Restore a removed resource and attach it to the app
    Restore {
        #[command(flatten)]
        name: Name,
        /// Name of the provider
        provider: String,
        /// ID, as listed by `flynn resource removed`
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
        None => list::run(args.json, context).await,
        Some(Action::Add { name, provider }) => add(&provider, name.alias, context).await,
        Some(Action::Remove { yes, provider, resource }) => {
            remove(yes, &provider, resource, context).await
        }
        Some(Action::Removed { json, provider }) => removed(&provider, json, context).await,
        Some(Action::Restore { name, provider, removed }) => {
            restore(&provider, &removed, name.alias, context).await
        }
    }
}

async fn add(provider: &str, name: Option<String>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    require_free(&controller, &app, name.as_deref()).await?;
    let resource = match unused(&controller, &app, provider).await? {
        Some(resource) => {
            context.stderr(format!(
                "Using resource {}, which is attached to {app} but not in use.",
                id_of(&resource)
            ))?;
            resource
        }
        None => provision(&controller, &app, provider, context).await?,
    };
    let release = attach(&controller, &app, provider, &resource, name, context).await?;
    context.stderr(format!("Created resource {} and release {release}.", id_of(&resource)))
}

/// Creates a resource for an app. Starts the provider's engine at its first use.
pub(super) async fn provision(
    controller: &Controller,
    app: &str,
    provider: &str,
    context: &mut Context<'_>,
) -> Result<Resource> {
    // Older controllers have no status, and the request for the resource reports any other failure.
    let mut status = controller.provider_status(provider).await.ok();
    if status.as_ref().is_some_and(|status| !status.started) {
        // A mistyped app must not start an engine.
        controller.app(app).await?;
        context.stderr(format!("Starting {provider} for its first use on this cluster..."))?;
        let started = controller.start_provider(provider).await;
        status = Some(started.map_err(|error| Error::from(error).plain())?);
    }
    if let Some(notice) = status.and_then(|status| status.description?.notice) {
        context.stderr(notice)?;
    }
    let request = ResourceReq { apps: vec![app.to_owned()], ..ResourceReq::default() };
    let created = controller.provision_resource(provider, &request).await;
    explain_unknown_provider(controller, provider, created).await
}

/// A resource left over from an attempt whose deployment failed. Reusing it avoids a duplicate.
async fn unused(controller: &Controller, app: &str, provider: &str) -> Result<Option<Resource>> {
    let known = optional(controller.app_resources(app).await)?;
    let Some(known) = known.filter(|known| !known.is_empty()) else { return Ok(None) };
    let provider = optional(controller.provider(provider).await)?;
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
        return Err(Error::msg(format!("{app} already has {variable}"))
            .hint("choose another name, or unset the variable first"));
    }
    Ok(())
}

/// Puts the resource's variables into the app's environment, without replacing those of its other resources.
async fn attach(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    name: Option<String>,
    context: &mut Context<'_>,
) -> Result<ReleaseId> {
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    let others = optional(controller.app_resources(app).await)?.unwrap_or_default();
    let (name, added) = variables::for_app(&env, provider, resource, name, &others);
    let deployed = deploy::change(controller, app, context, |release| {
        release.env.extend(added.clone());
        Ok(())
    });
    let (deployed, id) = (deployed.await, id_of(resource));
    let is_replaced = |key: &&String| env.get(*key).is_some_and(|old| added.get(*key) != Some(old));
    let replaced: Vec<_> = added.keys().filter(is_replaced).cloned().collect();
    match (&deployed, &name) {
        (Ok(_), None) if replaced.is_empty() => {
            if resource.env.contains_key(DATABASE_URL) && !added.contains_key(DATABASE_URL) {
                let urls = variables::url_variables(&added, resource).join(", ");
                context.stderr(format!("Set {urls}; {DATABASE_URL} is unchanged."))?;
            }
        }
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
    deployed
}

async fn remove(
    yes: bool,
    provider: &str,
    id: Option<String>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    role::require(&controller, &app, Role::Admin, "removing a resource").await?;
    let resource = match id {
        Some(id) => {
            let id = id.parse().map_err(|_| Error::msg(format!("invalid resource ID {id:?}")))?;
            controller.resource(provider, &id).await?
        }
        None => sole_resource(&controller, &app, provider).await?,
    };
    let id = required_id(&resource)?;
    let all = optional(controller.app_resources(&app).await)?;
    let (own, staying): (Vec<_>, Vec<_>) =
        all.into_iter().flatten().partition(|other| other.id == resource.id);
    if own.is_empty() {
        return Err(Error::msg(format!("{app} does not have resource {id}"))
            .hint(format!("list its resources with `flynn -a {app} resource`")));
    }
    // The controller refuses the removal, but only after the release without the resource was deployed.
    if controller.app(&app).await?.is_system() {
        return Err(Error::msg(format!(
            "{app} is a system app, and its resources hold the platform's data: they cannot be removed"
        )));
    }
    let others = if resource.apps.len() > 1 { ", which other apps also use," } else { "" };
    let question = format!(
        "Are you sure you want to remove the {provider} resource \"{id}\"{others} and its data?"
    );
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    // Deploy first: if that fails, the app keeps running with its data.
    let release = deploy::change(&controller, &app, context, |release| {
        variables::remove(&mut release.env, &resource, &staying);
        Ok(())
    });
    let release = release.await.map_err(|error| {
        error.hint(format!("the {provider} resource and its data were kept; if {app} cannot run without it, scale the app to 0 first"))
    })?;
    controller.delete_app_resource(provider, id, &app).await?;
    context.stderr(format!("Deleted resource {id}, created release {release}."))?;
    print_restore_command(&controller, &app, provider, &resource, context).await
}

/// Prints how to restore the resource, if the provider keeps its data.
async fn print_restore_command(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    context: &mut Context<'_>,
) -> Result<()> {
    // Older controllers do not list removed resources.
    let removed = controller.removed_resources(provider).await.unwrap_or_default();
    let Some(removed) = removed.into_iter().find(|removed| removed.id == resource.external_id)
    else {
        return Ok(());
    };
    let until = removed.destroyed_at.map(|at| at.0.format(" until %Y-%m-%d %H:%M UTC").to_string());
    context.stderr(format!(
        "You can restore it{}: flynn -a {app} resource restore {provider} {}",
        until.unwrap_or_default(),
        removed.id
    ))
}

async fn removed(provider: &str, json: bool, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let removed = controller.removed_resources(provider).await;
    let removed = explain_unknown_provider(&controller, provider, removed).await?;
    if json {
        return context.json(&removed);
    }
    let mut table = Table::with_header(&["ID", "APPS", "SIZE", "REMOVED", "KEPT UNTIL"]);
    let now = chrono::Utc::now();
    for resource in removed {
        let until = resource.destroyed_at.map(|at| at.0.format("%Y-%m-%d %H:%M UTC").to_string());
        table.row([
            resource.id,
            resource.apps.join(", "),
            format_size(resource.bytes),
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
    // The request for the restore would start an engine that was never used, and reports any other failure.
    if controller
        .removed_resources(provider)
        .await
        .is_ok_and(|all| all.iter().all(|it| it.id != removed))
    {
        return Err(Error::msg(format!("{provider} has no removed resource {removed:?}")).hint(
            format!("`flynn resource removed {provider}` lists the IDs that can be restored"),
        ));
    }
    let resource = controller.restore_resource(provider, removed, &[&app]).await;
    let resource = explain_unknown_provider(&controller, provider, resource).await?;
    let release = attach(&controller, &app, provider, &resource, name, context).await?;
    context.stderr(format!("Restored resource {} and created release {release}.", id_of(&resource)))
}

/// The app's resource of the provider, if it has exactly one.
async fn sole_resource(controller: &Controller, app: &str, provider: &str) -> Result<Resource> {
    let found = controller.provider(provider).await;
    let found = explain_unknown_provider(controller, provider, found).await?;
    let mut resources = controller.app_resources(app).await?;
    resources.retain(|resource| resource.provider == found.id);
    if resources.len() <= 1 {
        return resources
            .pop()
            .ok_or_else(|| Error::msg(format!("{app} has no {provider} resource")));
    }
    let env = deploy::current(controller, app).await?.unwrap_or_default().env;
    let error = Error::verbatim(format!(
        "App has more than one resource for {provider}, specify resource ID"
    ));
    Err(resources.iter().fold(error, |error, resource| {
        let names = variables::url_variables(&env, resource);
        let which = names.first().map_or("this one".to_owned(), |_| names.join(", "));
        error.hint(format!(
            "to remove {which}: flynn -a {app} resource remove {provider} {}",
            id_of(resource)
        ))
    }))
}

/// Replaces a not-found error with a list of the providers if the cause is an unknown provider.
pub(super) async fn explain_unknown_provider<T>(
    controller: &Controller,
    name: &str,
    result: Result<T, ClientError>,
) -> Result<T> {
    let result = result.map_err(Error::from);
    if !result.as_ref().is_err_and(|error| error.is_missing() && !error.is_about_the_app()) {
        return result;
    }
    let Ok(known) = controller.providers().await else { return result };
    if known.iter().any(|provider| provider.name == name) {
        return result;
    }
    let names: Vec<&str> = known.iter().map(|provider| provider.name.as_str()).collect();
    let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    Err(Error::msg(format!("unknown provider {name:?} (available: {names})")))
}

pub(super) fn required_id(resource: &Resource) -> Result<&ResourceId> {
    let id = resource.id.as_ref();
    id.ok_or_else(|| Error::msg("the controller returned a resource without an ID"))
}

pub(super) fn id_of(resource: &Resource) -> String {
    resource.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

pub(super) fn provider_id(resource: &Resource) -> &str {
    resource.provider.as_ref().map_or("", |id| id.as_str())
}
