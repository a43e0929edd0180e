//! `flynn resource`: an app's resources, such as databases.

mod kept;
mod list;
mod servers;

use controller_api::{
    OperationKind, OperationRequest, Resource, Role, ServerOptions, resource_variables as variables,
};
use kit_ids::{OperationId, ResourceId};

use crate::arguments::options::Listing;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::database::placement::{Placement, Size};
use crate::database::resource::{explain_unknown_provider, id_of, required_id};
use crate::database::{moves, operation};
use crate::error::{Error, Result};
use crate::render::time;
use crate::terminal::{expand_id, is_short_id};
use crate::{deploy, role};

pub(crate) type Args = Listing<Action>;

/// Manage the app's databases and other resources
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Create a resource and add its variables to the app
    Add {
        #[command(flatten)]
        name: Name,
        #[command(flatten)]
        placement: Placement,
        /// How a PostgreSQL database sorts text [default: en_US.UTF-8]
        #[arg(long, value_name = "locale")]
        locale: Option<String>,
        /// Name of the provider, such as postgres, mysql, mongodb or redis
        provider: String,
    },
    /// Give the app the variables of an existing resource, such as another app's
    Attach {
        #[command(flatten)]
        name: Name,
        /// Use it in place of this resource of the app, in all variables
        #[arg(long, value_name = "resource", conflicts_with = "alias")]
        replace: Option<String>,
        /// Name of the provider
        provider: String,
        /// Resource ID, as listed by `flynn resource` for its app
        resource: String,
    },
    /// Remove a resource's variables from the app, and leave the resource to its other apps
    Detach {
        /// Name of the provider
        provider: String,
        /// Resource ID; required if the app has several
        resource: Option<String>,
    },
    /// Remove a resource and its data
    Remove {
        #[arg(short, long)]
        yes: bool,
        /// Name of the provider
        provider: String,
        /// Resource ID; required if the app has several
        resource: Option<String>,
    },
    /// List removed resources, and the copies that moves and restores have left
    Removed {
        #[arg(long)]
        json: bool,
        /// Name of the provider
        provider: String,
    },
    /// Destroy a removed resource or an old copy now, to free its disk space
    Purge {
        #[arg(short, long)]
        yes: bool,
        /// Server of the copy; required if several keep one with this ID
        #[arg(long, value_name = "name")]
        server: Option<String>,
        /// Name of the provider
        provider: String,
        /// ID, as listed by `flynn resource removed`
        id: String,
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
    /// List the app's operations on resources, or follow or cancel one
    #[command(args_conflicts_with_subcommands = true)]
    Operations {
        #[arg(long)]
        json: bool,
        /// Operation ID
        id: Option<OperationId>,
        #[command(subcommand)]
        action: Option<operation::Action>,
    },
    /// Move all databases of your apps from the shared servers to their teams' servers
    ///
    /// They are moved one at a time, and each is unavailable while it is copied. Run it again after an interruption.
    MoveShared {
        /// Only list the databases
        #[arg(long)]
        dry_run: bool,
        #[arg(short, long)]
        yes: bool,
    },
    /// List or remove the database servers of your teams
    Servers(Listing<servers::Action>),
    /// Change the memory, the disk or the replicas of a team's database server
    Resize {
        #[command(flatten)]
        size: Size,
        /// Name, as listed by `flynn resource servers`
        server: String,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Name {
    /// Set NAME_URL instead of the provider's variables, such as DATABASE_URL
    #[arg(long = "as", value_name = "name", value_parser = variables::parse_name)]
    alias: Option<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list::run(args.json, context).await,
        Some(Action::MoveShared { dry_run, yes }) => moves::run_all(dry_run, yes, context).await,
        Some(Action::Servers(Listing { json, action: None })) => servers::list(json, context).await,
        Some(Action::Resize { size, server }) => servers::resize(&server, size, context).await,
        Some(Action::Servers(Listing {
            action: Some(servers::Action::Remove { yes, server }),
            ..
        })) => servers::remove(&server, yes, context).await,
        Some(Action::Add { name, placement, locale, provider }) => {
            let options = ServerOptions { locale, ..placement.resolve(context).await? };
            let request = OperationRequest::new(OperationKind::Add, &provider);
            let request = OperationRequest { name: name.alias, options, ..request };
            let done = operation::complete(&request, context).await?;
            operation::report(&done, "Created", " and release", context)
        }
        Some(Action::Attach { name, replace, provider, resource }) => {
            let controller = context.controller()?;
            let resource = resolve(&controller, &provider, &resource).await?;
            let replace = match replace {
                Some(id) => Some(resolve(&controller, &provider, &id).await?),
                None => None,
            };
            let request =
                OperationRequest::for_resource(OperationKind::Attach, &provider, &resource);
            let request = OperationRequest { name: name.alias, replace, ..request };
            let done = operation::complete(&request, context).await?;
            operation::report(&done, "Attached", " and created release", context)
        }
        Some(Action::Detach { provider, resource }) => detach(&provider, resource, context).await,
        Some(Action::Operations { action: Some(operation::Action::Cancel { id }), .. }) => {
            crate::operation::cancel(&context.controller()?, &id, false, context).await
        }
        Some(Action::Operations { json, id, action: None }) => {
            operation::list(id, json, context).await
        }
        Some(Action::Remove { yes, provider, resource }) => {
            remove(yes, &provider, resource, context).await
        }
        Some(Action::Removed { json, provider }) => kept::list(&provider, json, context).await,
        Some(Action::Purge { yes, server, provider, id }) => {
            kept::purge(&provider, id, server.as_deref(), yes, context).await
        }
        Some(Action::Restore { name, provider, removed }) => {
            let request = OperationRequest::new(OperationKind::Restore, &provider);
            let request = OperationRequest { name: name.alias, removed: Some(removed), ..request };
            let done = operation::complete(&request, context).await?;
            operation::report(&done, "Restored", " and created release", context)
        }
    }
}

/// The ID that an argument stands for.
async fn resolve(controller: &Controller, provider: &str, id: &str) -> Result<ResourceId> {
    if !is_short_id(id) {
        return id.parse().map_err(|_| Error::msg(format!("invalid resource ID {id:?}")));
    }
    let all = controller.provider_resources(provider).await;
    let all = explain_unknown_provider(controller, provider, all).await?;
    expand_id("resource", id, all.into_iter().filter_map(|resource| resource.id))
}

async fn detach(provider: &str, id: Option<String>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let id = match id {
        Some(id) => resolve(&controller, provider, &id).await?,
        None => required_id(&sole_resource(&controller, &app, provider, "detach").await?)?.clone(),
    };
    let request = OperationRequest::for_resource(OperationKind::Detach, provider, &id);
    let done = operation::complete(&request, context).await?;
    operation::report(&done, "Detached", " and created release", context)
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
            let id = resolve(&controller, provider, &id).await?;
            controller.resource(provider, &id).await?
        }
        None => sole_resource(&controller, &app, provider, "remove").await?,
    };
    let id = required_id(&resource)?;
    let all = controller.app_resources(&app).await?;
    if all.iter().all(|own| own.id != resource.id) {
        return Err(Error::msg(format!("{app} does not have resource {id}"))
            .hint(format!("list its resources with `flynn -a {app} resource`")));
    }
    // The controller refuses the removal too, but only after the prompt.
    if controller.app(&app).await?.is_system() {
        return Err(Error::msg(format!(
            "{app} is a system app, and its resources hold the platform's data: they cannot be removed"
        )));
    }
    if !yes {
        let others = other_users(&controller, &app, &resource).await;
        let others = match others.is_empty() {
            true => String::new(),
            false => format!(" These apps also use it: {}.", others.join(", ")),
        };
        let question = format!(
            "Are you sure you want to remove the {provider} resource \"{id}\" and its data?"
        );
        if !context.confirm(format!("{others} {question}").trim_start())? {
            return Ok(());
        }
    }
    let request = OperationRequest::for_resource(OperationKind::Remove, provider, id);
    let done = operation::run(&request, context).await?;
    if let Err(error) = operation::result(&done) {
        let deployment = match &done.deployment {
            Some(id) => optional(controller.deployment(id).await)?,
            None => None,
        };
        return Err(match deployment.and_then(|deployment| deployment.status) {
            Some(controller_api::DeploymentStatus::Failed) => error.hint(format!(
                "the {provider} resource and its data were kept; if {app} cannot run without it, scale the app to 0 first"
            )),
            _ => error,
        });
    }
    operation::report(&done, "Deleted", ", created release", context)?;
    print_restore_command(&controller, &app, provider, &resource, context).await
}

/// The names of the other apps that the resource is attached to, or that have a copy of its URL.
async fn other_users(controller: &Controller, app: &str, resource: &Resource) -> Vec<String> {
    if let Some(id) = &resource.id
        && let Ok(info) = controller.resource_info(app, id).await
    {
        return info.shared_with;
    }
    // Only the platform's providers describe their resources, and only while they are running.
    let mut others = controller.apps().await.unwrap_or_default();
    others
        .retain(|it| it.name != app && it.id.as_ref().is_some_and(|id| resource.apps.contains(id)));
    others.into_iter().map(|other| other.name).collect()
}

/// Prints how to restore the resource, if the provider keeps its data.
async fn print_restore_command(
    controller: &Controller,
    app: &str,
    provider: &str,
    resource: &Resource,
    context: &mut Context<'_>,
) -> Result<()> {
    // The resource is removed, so a failure here must not fail the command.
    let removed = controller.removed_resources(provider).await.unwrap_or_default();
    let Some(removed) = removed.into_iter().find(|removed| removed.id == resource.external_id)
    else {
        return Ok(());
    };
    let until = removed.destroyed_at.map(|at| format!(" until {}", time(at)));
    context.stderr(format!(
        "You can restore it{}: flynn -a {app} resource restore {provider} {}",
        until.unwrap_or_default(),
        removed.id
    ))
}

/// The app's resource of the provider, if it has exactly one.
async fn sole_resource(
    controller: &Controller,
    app: &str,
    provider: &str,
    verb: &str,
) -> Result<Resource> {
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
    let error = Error::msg(format!(
        "the app has more than one resource for {provider}, specify resource ID"
    ));
    Err(resources.iter().fold(error, |error, resource| {
        let names = variables::url_variables(&env, resource);
        let which = names.first().map_or("this one".to_owned(), |_| names.join(", "));
        error.hint(format!(
            "to {verb} {which}: flynn -a {app} resource {verb} {provider} {}",
            id_of(resource)
        ))
    }))
}
