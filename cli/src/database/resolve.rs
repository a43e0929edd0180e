//! Finds the database that a command is about.
//!
//! An app's variables select it, but they may be copies of another app's. Every command therefore calls [`resolve`] with
//! the [`Access`] that it needs, which decides whether it may use a database that is not attached to the app.

use controller_api::resource_variables::Vars;
use controller_api::{App, Resource};
use kit_ids::ResourceId;

use super::resource::required_id;
use super::{Engine, Selection, current_env};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::role;

/// What a command does with a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// It only reads. Another app's database causes a warning.
    Read,
    /// It runs the user's statements. Another app's database must be named with `--db`.
    Console,
    /// It changes or manages the database, which must be attached to the app.
    Manage,
}

/// The database that an app's variables select.
pub(crate) struct Resolved {
    pub(crate) app: App,
    /// The variables of the selected app.
    pub(crate) env: Vars,
    /// The NAME of its variable `NAME_URL`; `None` for the default database.
    pub(crate) name: Option<String>,
    /// The error explains why there is none. PostgreSQL's client tools need only the variables, so they also reach
    /// the platform's own databases.
    pub(crate) resource: Result<Resource>,
}

/// Fails if the selected database is another app's, and `access` does not allow that.
pub(crate) async fn resolve(
    db: Selection<'_>,
    controller: &Controller,
    app: &str,
    access: Access,
    context: &mut Context<'_>,
) -> Result<Resolved> {
    let engine = db.engine;
    let env = current_env(controller, app).await?;
    let name = engine.name(controller, app, &env, db.name).await?;
    let app = controller.app(app).await?;
    let is_own = |resource: &Resource| app.id.as_ref().is_some_and(|id| resource.apps.contains(id));
    let mut all =
        optional(controller.provider_resources(engine.provider).await)?.unwrap_or_default();
    all.sort_by_key(|resource| !is_own(resource));
    let find = |name: Option<&str>| all.iter().find(|it| engine.is_selected(it, &env, name));
    let names = Vec::from_iter(url_names(&env).filter(|name| find(Some(name)).is_some()));
    let mut found = find(name.as_deref());
    if found.is_none() && access == Access::Manage && db.name.is_none() {
        // If the app has only copied URLs, the refusal names an owner.
        let in_urls = Vec::from_iter(names.iter().filter_map(|name| find(Some(name))));
        found = in_urls.first().copied().filter(|_| !in_urls.iter().any(|it| is_own(it)));
    }

    let is_default = name.is_none() && engine.id(&env).is_some() && env.contains_key(engine.marker);
    let is_foreign = match found {
        Some(resource) => !is_own(resource),
        // The list omits the resources of apps that the user cannot see.
        None => {
            is_default
                && !app.is_system()
                && engine.is_on_platform(&env)
                && !role::is_cluster_admin(controller).await?
        }
    };
    let foreign = format!(
        "the {} database in the variables of {} is not one of its resources",
        engine.title, app.name
    );
    if is_foreign {
        let owner = match found.and_then(|resource| resource.apps.last()) {
            Some(id) => Some(controller.app(id.as_str()).await?.name),
            None => None,
        };
        if access == Access::Manage || (access == Access::Console && db.name.is_none()) {
            return Err(refusal(foreign, owner.as_deref(), access));
        }
        let owner = owner.map(|owner| format!(": it belongs to {owner}")).unwrap_or_default();
        context.warn([format!("{foreign}{owner}")])?;
    }
    let resource = match found {
        Some(resource) => Ok(resource.clone()),
        None if is_foreign => Err(refusal(foreign, None, access)),
        None if is_default => Err(engine.missing(&app)),
        None => Err(engine.not_found(&app.name, name.as_deref(), &names)),
    };
    Ok(Resolved { app, env, name, resource })
}

fn refusal(message: String, owner: Option<&str>, access: Access) -> Error {
    let error = Error::msg(message).hint(match owner {
        Some(owner) => format!("it belongs to {owner}: run the command with `-a {owner}`"),
        None => "it was detached or removed, or belongs to an app that you cannot see".to_owned(),
    });
    match access {
        Access::Console => error.hint(
            "to connect to it anyway, name its variable with --db, such as --db DATABASE_URL",
        ),
        Access::Read | Access::Manage => error,
    }
}

/// A database that is attached to the app that a command is for.
pub(crate) struct Attached {
    pub(crate) controller: Controller,
    pub(crate) app: String,
    pub(crate) id: ResourceId,
    pub(super) resource: Resource,
}

impl Attached {
    pub(crate) async fn find(db: Selection<'_>, context: &mut Context<'_>) -> Result<Self> {
        let (controller, app) = context.controller_and_app()?;
        let resolved = resolve(db, &controller, &app, Access::Manage, context).await?;
        let resource = resolved.resource?;
        let id = required_id(&resource)?.clone();
        Ok(Self { controller, app: resolved.app.name, id, resource })
    }

    /// Names the database before its data is replaced, and warns if other apps use it.
    pub(super) async fn describe(
        &self,
        engine: &Engine,
        context: &mut Context<'_>,
    ) -> Result<String> {
        let Self { controller, app, id, .. } = self;
        let info = controller.resource_info(app, id).await?;
        if !info.shared_with.is_empty() {
            context.warn([format!(
                "other apps also use this database: {}",
                info.shared_with.join(", ")
            )])?;
        }
        let name =
            if info.variables.is_empty() { id.to_string() } else { info.variables.join(", ") };
        Ok(format!("the {} database of {app} ({name})", engine.title))
    }
}

impl Engine {
    /// The name of the database that a command is about: `db`, or that of the app's only database of this engine if it
    /// was added with `--as`. None for the default one. A copy of another app's URL is never chosen.
    pub(super) async fn name(
        &self,
        controller: &Controller,
        app: &str,
        env: &Vars,
        db: Option<&str>,
    ) -> Result<Option<String>> {
        if db.is_some() || env.contains_key(self.marker) || self.id(env).is_some() {
            return Ok(db.map(str::to_owned));
        }
        let own = controller.app_resources(app).await?;
        let mut names = own.iter().filter_map(|resource| {
            url_names(env).find(|name| self.is_selected(resource, env, Some(name)))
        });
        Ok(names.next().filter(|_| names.next().is_none()).map(str::to_owned))
    }

    /// Whether the default database is on one of the platform's servers, rather than on an ordinary app.
    fn is_on_platform(&self, env: &Vars) -> bool {
        let kind = env.get(self.marker).and_then(|server| server.split('-').next());
        kind == Some(self.service.unwrap_or(self.provider))
    }

    /// The error for default variables that match no resource.
    fn missing(&self, app: &App) -> Error {
        let provider = self.provider;
        if app.is_system() {
            return Error::msg(format!(
                "{} is part of the platform and has no {provider} resource",
                app.name
            ))
            .hint("select your own app with -a");
        }
        Error::msg(format!("the {} database of {} no longer exists", self.title, app.name))
            .hint(format!("`flynn resource removed {provider}` lists those that can be restored"))
    }
}

/// The names in the variables `NAME_URL`.
fn url_names(env: &Vars) -> impl Iterator<Item = &str> {
    env.keys().filter_map(|key| key.strip_suffix("_URL"))
}
