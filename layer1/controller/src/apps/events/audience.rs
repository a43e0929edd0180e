//! What one caller may see of events. They are stored with their secrets, which routers and deployers need, so each is
//! filtered and redacted when it is read, by the caller's role on its app.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use controller_api::{
    AppDeletionEvent, AppRelease, Event, EventType, Release, ReleaseDeletionEvent, Resource, Role,
    Route,
};
use kit_ids::AppId;
use kit_pg::GenericClient;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::apps::redact;
use crate::apps::resources::rights::clear_values;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

#[derive(Clone)]
pub(super) struct Audience {
    controller: Controller,
    caller: Caller,
    /// Valid for the stored events of one response, or for one live event: apps can move between teams.
    roles: BTreeMap<AppId, Role>,
    /// Remembered until the app changes, so that other teams' events cost no queries.
    hidden: BTreeSet<AppId>,
}

impl Audience {
    pub(super) fn new(controller: &Controller, caller: Caller) -> Self {
        Self {
            controller: controller.clone(),
            caller,
            roles: BTreeMap::new(),
            hidden: BTreeSet::new(),
        }
    }

    /// The apps whose stored events the caller sees, including deleted ones. `None` stands for all events.
    pub(super) async fn apps(&mut self, db: &impl GenericClient) -> Result<Option<Vec<String>>> {
        if self.caller.is_cluster_admin() {
            return Ok(None);
        }
        for app in store::access::apps_with_events(db).await? {
            let role = self.caller.rights.role_on_app(app.as_app_ref());
            self.roles.extend(role.map(|role| (app.id, role)));
        }
        Ok(Some(self.roles.keys().map(ToString::to_string).collect()))
    }

    /// Must see every live event, because a change of an app may change the caller's role on it.
    pub(super) fn observe(&mut self, event: &Event) {
        self.roles.clear();
        if let Some(app) = &event.app
            && matches!(event.object_type, Some(EventType::App | EventType::AppDeletion))
        {
            self.hidden.remove(app);
        }
    }

    /// The event as the caller may see it, or `None` if it is hidden. The caller must hold no database connection.
    pub(super) async fn show(&mut self, event: Arc<Event>) -> Result<Option<Arc<Event>>> {
        if self.caller.is_cluster_admin() {
            return Ok(Some(event));
        }
        let (Some(app), Some(kind)) = (&event.app, event.object_type) else { return Ok(None) };
        let Some(role) = self.role(app).await? else { return Ok(None) };
        let mut event = Arc::unwrap_or_clone(event);
        let mut hidden = Vec::new();
        for app in attached_apps(kind, &event) {
            if self.role(&app).await?.is_none() {
                hidden.push(app);
            }
        }
        event.data = redacted(kind, event.data, role, &hidden);
        Ok(Some(Arc::new(event)))
    }

    pub(super) async fn show_all(mut self, events: Vec<Event>) -> Result<Vec<Event>> {
        let mut shown = Vec::with_capacity(events.len());
        for event in events {
            shown.extend(self.show(Arc::new(event)).await?.map(Arc::unwrap_or_clone));
        }
        Ok(shown)
    }

    async fn role(&mut self, app: &AppId) -> Result<Option<Role>> {
        if self.roles.contains_key(app) || self.hidden.contains(app) {
            return Ok(self.roles.get(app).copied());
        }
        let (controller, caller, id) = (self.controller.clone(), self.caller.clone(), app.clone());
        // A task of its own: a client that stops reading must not keep a database connection.
        let lookup = async move { caller.role_on_app_id(&controller.client().await?, &id).await };
        let role = self.controller.finish("event role", lookup).await?;
        match role {
            Some(role) => self.roles.extend([(app.clone(), role)]),
            None => self.hidden.extend([app.clone()]),
        }
        Ok(role)
    }
}

/// The apps that an event about a resource lists.
fn attached_apps(kind: EventType, event: &Event) -> Vec<AppId> {
    use EventType::{Resource as Created, ResourceAppDeletion, ResourceDeletion};
    if !matches!(kind, Created | ResourceDeletion | ResourceAppDeletion) {
        return Vec::new();
    }
    event.data_as::<Resource>().map(|resource| resource.apps).unwrap_or_default()
}

/// An event's data for a caller with this role on its app, who is not a cluster admin.
fn redacted(kind: EventType, data: Value, role: Role, hidden: &[AppId]) -> Value {
    let is_viewer = role < Role::Deployer;
    let release = |release: &mut Release| {
        if is_viewer {
            redact::release(release);
        }
    };
    let resource = |resource: &mut Resource| {
        resource.apps.retain(|app| !hidden.contains(app));
        if is_viewer {
            clear_values(resource);
        }
    };
    let route = |route: &mut Route| *route = route.clone().without_secrets();
    match kind {
        EventType::App
        | EventType::AppGarbageCollection
        | EventType::Deployment
        | EventType::Scale
        | EventType::ScaleRequest
        | EventType::ScaleRequestCancelation
        | EventType::Volume => data,
        EventType::Job if is_viewer => edit(data, redact::job),
        EventType::Job => data,
        EventType::Release => edit(data, release),
        EventType::AppRelease => edit(data, |change: &mut AppRelease| {
            change.prev_release.iter_mut().chain(&mut change.release).for_each(release);
        }),
        EventType::ReleaseDeletion => edit(data, |event: &mut ReleaseDeletionEvent| {
            if let Some(deletion) = &mut event.release_deletion {
                (deletion.remaining_apps, deletion.deleted_files) = (None, None);
            }
        }),
        EventType::Resource | EventType::ResourceDeletion | EventType::ResourceAppDeletion => {
            edit(data, resource)
        }
        EventType::Route | EventType::RouteDeletion => edit(data, route),
        EventType::AppDeletion => edit(data, |event: &mut AppDeletionEvent| {
            let Some(deletion) = &mut event.app_deletion else { return };
            deletion.deleted_releases.iter_mut().flatten().for_each(release);
            deletion.deleted_resources.iter_mut().flatten().for_each(resource);
            deletion.deleted_routes.iter_mut().flatten().for_each(route);
        }),
        // These are about the cluster and have no app.
        EventType::Artifact
        | EventType::ClusterBackup
        | EventType::DomainMigration
        | EventType::Provider
        | EventType::Sink
        | EventType::SinkDeletion => Value::Null,
    }
}

/// Data that does not have the expected form is withheld.
fn edit<T: Serialize + DeserializeOwned>(data: Value, change: impl FnOnce(&mut T)) -> Value {
    let Ok(mut object) = serde_json::from_value(data) else { return Value::Null };
    change(&mut object);
    serde_json::to_value(object).unwrap_or_default()
}
