//! The rules of a move between database servers: who may start one, where it goes, and how variables follow it.
//! `worker::operation::moves` carries it out.

use controller_api::resource_variables::Vars;
use controller_api::{App, DatabaseEngine, OperationRequest, Release, Resource, resource_alias};
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::passwords::Replacement;
use crate::error::{Error, Result, optional};
use crate::store;
use crate::store::change::Change;
use crate::store::resources::Owned;

/// The engine of a provider whose databases can be moved, and the name of its shared server.
pub(crate) fn engine(provider: &str) -> Result<(DatabaseEngine, &'static str)> {
    let found = DatabaseEngine::find(provider).and_then(|engine| Some((engine, engine.service?)));
    found.ok_or_else(|| {
        Error::invalid(format!(
            "cannot move a resource of provider {provider}: only postgres, mysql and mongodb support it"
        ))
    })
}

/// The app whose team gets the database: its owner, or `app` if that was deleted.
pub(crate) async fn owner(db: &impl GenericClient, owned: &Owned, app: &App) -> Result<App> {
    let Some(id) = &owned.owner else { return Ok(app.clone()) };
    Ok(optional(store::apps::find(db, id.as_str()).await)?.unwrap_or_else(|| app.clone()))
}

/// The checks that only a move has. The caller is known to manage the resource.
pub(super) async fn check(
    db: &impl GenericClient,
    resource: &Resource,
    request: &OperationRequest,
) -> Result<()> {
    engine(&request.provider)?;
    if request.options.locale.is_some() {
        return Err(Error::invalid(
            "a move keeps the database's locale: to change it, restore a dump into a new database",
        ));
    }
    for id in &resource.apps {
        let Some(user) = optional(store::apps::find(db, id.as_str()).await)? else { continue };
        if user.is_system() {
            return Err(Error::invalid(format!(
                "cannot move this database: {} uses it and is part of the platform",
                user.name
            )));
        }
    }
    Ok(())
}

/// What a move changes in the variables that refer to a database.
pub(crate) struct Relocation {
    engine: DatabaseEngine,
    /// The resource before the move.
    before: Resource,
    /// The service in its host name, before and after the move.
    services: (String, String),
    /// The name of its new server.
    server: String,
}

impl Relocation {
    /// `None` stands for the shared server, on which a database has no host name of its own.
    pub(crate) fn new(
        provider: &str,
        before: Resource,
        source: Option<&str>,
        target: Option<&str>,
    ) -> Result<Self> {
        let (engine, shared) = engine(provider)?;
        let alias = resource_alias(provider, &before.external_id);
        let service = |server: Option<&str>| server.map_or(shared, |_| &alias).to_owned();
        let (services, server) = ((service(source), service(target)), target.unwrap_or(shared));
        Ok(Self { engine, before, services, server: server.to_owned() })
    }

    pub(crate) fn changes_host(&self) -> bool {
        self.services.0 != self.services.1
    }

    /// The resource's variables on its new server. They are derived here, because a tenant may control a provider.
    pub(crate) fn variables(&self) -> Vars {
        let mut env = self.before.env.clone();
        self.of_all_hosts().in_variables(&mut env);
        env.insert(self.engine.marker.to_owned(), self.server.clone());
        env
    }

    fn of_all_hosts(&self) -> Replacement {
        Replacement::of_services([self.services.clone()])
    }

    /// Replaces the host name only beside this database's password or name.
    pub(crate) fn of_urls(&self) -> Replacement {
        let env = &self.before.env;
        let password = env.get(self.engine.password_variable).map_or("", String::as_str);
        let name = self.before.external_id.rsplit(':').next().unwrap_or_default();
        // The port and the path of its URL.
        let location = env.values().find_map(|url| {
            Some(url.split_once(".discoverd")?.1.split_once(name)?.0.to_owned() + name)
        });
        let texts = |service: &str| {
            [
                format!("{password}@leader.{service}."),
                format!(".{service}.discoverd{}", location.as_deref().unwrap_or(name)),
                format!(".{service}.discoverd/{name}"),
            ]
        };
        Replacement::of_texts(texts(&self.services.0).into_iter().zip(texts(&self.services.1)))
    }

    /// Changes a release of the app, and the app's schedules. The name of a shared server is replaced everywhere only if
    /// the app has no other database on it.
    pub(crate) async fn update(
        &self,
        change: &Change<'_>,
        app: &AppId,
        release: &mut Release,
    ) -> Result<()> {
        let (old, new) = (&self.before.env, self.variables());
        let of_processes = release.processes.values_mut().map(|process| &mut process.env);
        for env in std::iter::once(&mut release.env).chain(of_processes) {
            if self.engine.id(env).is_none() || self.engine.id(env) != self.engine.id(old) {
                continue;
            }
            for (name, value) in env.iter_mut() {
                if let Some(new) = new.get(name).filter(|_| old.get(name) == Some(&*value)) {
                    value.clone_from(new);
                }
            }
        }
        if !self.changes_host() {
            return Ok(());
        }
        self.of_urls().update(change, app, release).await?;
        let source = self.before.database_service();
        let attached = store::resources::of_app(change.tx(), app).await?;
        let urls =
            Replacement::of_texts([(format!("@leader.{}.", self.services.0), String::new())]);
        let has_others = attached.iter().any(|other| other.database_service() == source)
            || release.env.get(self.engine.marker).map(String::as_str) == source
            || !urls.find(change.tx(), app, release.clone()).await?.is_empty();
        if !has_others {
            self.of_all_hosts().update(change, app, release).await?;
        }
        Ok(())
    }
}
