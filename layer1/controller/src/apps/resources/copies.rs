//! Finds the apps and teams that have copies of a resource's credentials.
//!
//! Having a password entitles nobody to the next one: whoever a rotation is meant to lock out has it too. So a copy is
//! updated only if the request names its app or team, and there is no way to select all of them.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Path;
use controller_api::resource_variables::passwords;
use controller_api::{App, OperationRequest, PasswordCopies, PasswordHolder, Role};
use kit_http::{ApiError, Json};
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::rights::Need;
use super::{find_of_app, logins};
use crate::apps::switch::{self, Place, Places};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// The error of a rotation that has succeeded except for copies.
pub(crate) const LEFT_BEHIND: &str = "the password was changed, but copies still have the old one";
/// How many releases are in memory at a time.
const BATCH: usize = 20;

/// An app or a team with copies.
pub(crate) struct Found {
    pub(crate) holder: PasswordHolder,
    /// `None` for a team.
    pub(crate) app: Option<AppId>,
    pub(crate) is_visible: bool,
    /// Whether the app refers to a shared variable with a copy, and so may have its next value.
    refers_to_team: bool,
}

impl Found {
    /// Whether the request names it or the shared variable that it refers to, and the caller may update it.
    pub(crate) fn is_selected(&self, request: &OperationRequest) -> bool {
        let follows = self.refers_to_team && request.update_teams.contains(&self.holder.team);
        self.holder.updatable && (follows || request.names(&self.holder))
    }

    /// Its name and places in a message. Every viewer of an operation of `team` gets the messages that are about no app.
    pub(crate) fn name_for(&self, team: &str) -> String {
        match self.app.is_none() && self.holder.team != team {
            true => "another team (shared variables)".to_owned(),
            false => self.holder.to_string(),
        }
    }
}

/// `GET /apps/A/resources/:id/copies`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path((app, id)): Path<(String, String)>,
) -> Result<Json<PasswordCopies>> {
    let (_, _, resource) = find_of_app(&controller, &caller, &app, &id, Need::Owner).await?;
    let mut markers = passwords([&resource.env]);
    // Without the provider, every URL of the read-only login counts, whichever password it has.
    let reader = logins::reader_password(&controller, &resource).await;
    markers.extend(reader.unwrap_or_else(|_| switch::reader_name(&resource.env)));
    let found = find(&controller.client().await?, Some(&caller), &markers, &resource.apps).await?;
    let hidden = found.iter().filter(|it| !it.is_visible).count();
    let holders = found.into_iter().filter(|it| it.is_visible).map(|it| it.holder).collect();
    Ok(Json(PasswordCopies { holders, hidden }))
}

/// Refuses a request that names an app or team without a copy, or one that the caller may not change.
pub(super) async fn check_request(
    db: &impl GenericClient,
    caller: &Caller,
    request: &OperationRequest,
) -> Result<()> {
    let id = request.resource.as_ref().ok_or(Error::NotFound)?;
    let resource = store::resources::find(db, id).await?.resource;
    let mut markers = passwords([&resource.env]);
    markers.extend(switch::reader_name(&resource.env));
    let found = find(db, Some(caller), &markers, &resource.apps).await?;
    for (kind, names) in [("app", &request.update_apps), ("team", &request.update_teams)] {
        for name in names {
            let is_named = |it: &&Found| match &it.holder.app {
                Some(app) => kind == "app" && app == name,
                None => kind == "team" && it.holder.team == *name,
            };
            let Some(named) = found.iter().filter(|it| it.is_visible).find(is_named) else {
                return Err(Error::invalid(format!(
                    "{kind} {name:?} was not found or has no copy of the current password: check the name, or leave it out. \
                     Attached apps are always updated"
                )));
            };
            if !named.holder.updatable {
                let text = format!("updating {kind} {name:?} requires the role deployer on it");
                return Err(ApiError::forbidden(text).into());
            }
            crate::identity::audit::add_team(&named.holder.team);
        }
    }
    Ok(())
}

/// The teams that have one of the markers, then the apps. Without a caller, all of them are hidden. Of the `attached`
/// apps, only the preview variables are searched.
pub(crate) async fn find(
    db: &impl GenericClient,
    caller: Option<&Caller>,
    markers: &[String],
    attached: &[AppId],
) -> Result<Vec<Found>> {
    let mut found = Vec::new();
    let mut referring = BTreeSet::new();
    for team in store::variables::teams(db).await? {
        let variables = store::variables::of_team(db, &team).await?;
        let shared = variables.into_iter().map(|(name, it)| (name, it.value)).collect();
        let places = Places { shared, ..Places::default() }.containing(markers);
        if places.is_empty() {
            continue;
        }
        for used in store::variables::uses_in_team(db, &team).await? {
            referring
                .extend(places.contains(&Place::SharedVariable(used.shared)).then_some(used.app));
        }
        let role = caller.and_then(|caller| caller.rights.role_on_team(&team));
        found.push(describe(None, &team, &places, role));
    }
    let first_app = found.len();
    for (id, places) in in_apps(db, markers, attached).await? {
        let app = store::apps::find_any(db, id.as_str()).await?;
        let role = caller.and_then(|caller| caller.role_on(&app));
        // Whoever can push a branch gets the preview variables, so they never follow a shared one.
        let has_previews = places.iter().any(|place| matches!(place, Place::PreviewVariable(_)));
        let refers_to_team = referring.contains(&app.name) && !has_previews;
        found
            .push(Found { refers_to_team, ..describe(Some(&app), app.team_name(), &places, role) });
    }
    found[first_app..].sort_by(|a, b| a.holder.app.cmp(&b.holder.app));
    Ok(found)
}

async fn in_apps(
    db: &impl GenericClient,
    markers: &[String],
    attached: &[AppId],
) -> Result<BTreeMap<AppId, BTreeSet<Place>>> {
    let mut found = BTreeMap::<AppId, BTreeSet<Place>>::new();
    let mut search = |app: &AppId, places: Places| {
        found.entry(app.clone()).or_default().extend(places.containing(markers));
    };
    let mut in_use = store::releases::in_use(db).await?;
    in_use.retain(|(app, _)| !attached.contains(app));
    for batch in in_use.chunks(BATCH) {
        let ids: Vec<&str> = batch.iter().map(|(_, release)| release.as_str()).collect();
        let releases = store::releases::find_all(db, &ids).await?;
        for (app, id) in batch {
            let Some(release) = releases.get(id).cloned() else { continue };
            search(app, Places::of_release(db, app, release).await?);
        }
    }
    for app in store::schedules::apps(db).await? {
        if !attached.contains(&app) {
            let schedules = store::schedules::of_app(db, &app).await?;
            search(&app, Places { schedules, ..Places::default() });
        }
    }
    for app in store::previews::apps_with_env(db).await? {
        let previews = store::previews::env(db, &app).await?;
        search(&app, Places { previews, ..Places::default() });
    }
    found.retain(|_, places| !places.is_empty());
    Ok(found)
}

fn describe(app: Option<&App>, team: &str, places: &BTreeSet<Place>, role: Option<Role>) -> Found {
    let holder = PasswordHolder {
        app: app.map(|app| app.name.clone()),
        team: team.to_owned(),
        places: switch::names(places),
        updatable: role >= Some(Role::Deployer),
    };
    let app = app.and_then(|app| app.id.clone());
    Found { holder, app, is_visible: role.is_some(), refers_to_team: false }
}
