//! Keeps what a deleted project needs in order to be restored, for as long as its volumes are kept.
//!
//! One transaction restores the apps with their releases, volumes and settings. The databases need their providers, so
//! the operation that starts the services restores those (`worker::compose::restoring`).

use std::collections::BTreeMap;

use axum::extract::Path;
use controller_api::{
    App, ComposeOperation, ComposeStep, DeletedComposeProject, NewGroup, NewSchedule, Release,
    Role, Route,
};
use kit_http::Json;
use kit_ids::{GroupId, OperationId};
use kit_pg::GenericClient;

use super::definition::{self, Start, warn};
use super::project::{Member, Members};
use super::routes;
use crate::apps::releases::{self, Author, Starter};
use crate::apps::services;
use crate::apps::variables::write_only;
use crate::apps::{cron, volumes};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::apps::Changes;
use crate::store::change::Change;
use crate::store::compose::deleted::{Contents, Restoring, SavedApp, SavedDatabase};
use crate::store::compose::sources;

/// `GET /deleted-projects`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
) -> Result<Json<Vec<DeletedComposeProject>>> {
    let client = controller.client().await?;
    let mut found = store::compose::deleted::list(&client, &caller.rights.grants).await?;
    // A token may be limited to less than its owner's grants.
    found.retain(|project| caller.rights.role_on_team(&project.team).is_some());
    Ok(Json(found))
}

/// Saves a project before its first service is deleted. A repeated deletion saves the remaining services again, and
/// keeps what the earlier one has deleted. Returns warnings.
pub(crate) async fn save(
    controller: &Controller,
    change: &Change<'_>,
    (id, group): (&OperationId, &GroupId),
    members: &Members,
) -> Result<Vec<ComposeStep>> {
    let db = change.tx();
    let earlier = store::compose::deleted::unfinished(db, group).await?;
    if earlier.as_ref().is_some_and(|(operation, _)| operation == id) {
        return Ok(Vec::new());
    }
    let group = store::groups::lock(change, group).await?;
    let settings = store::compose::settings(db, &group.id).await?.unwrap_or_default();
    let mut apps = BTreeMap::new();
    for (name, member) in members {
        apps.insert(name.clone(), save_app(db, member).await?);
    }
    let definition = definition::new(controller, &group.name, settings, members);
    let source = sources::find(db, &group.id, sources::LATEST).await?;
    let mut contents = Contents { definition, source, apps };
    let mut warnings = Vec::new();
    if let Some((_, earlier)) = earlier {
        keep_deleted(change, &mut contents, earlier).await?;
        store::compose::deleted::discard(change, &group.id).await?;
        for (name, saved) in &contents.apps {
            for database in saved.databases.iter().filter(|it| it.is_owner) {
                if optional(store::resources::find_again(db, &database.resource).await)?.is_none() {
                    let text = "Its database was removed earlier, so it will be destroyed before the project expires";
                    warn(&mut warnings, name, text);
                }
            }
        }
    }
    store::compose::deleted::insert(change, id, (&group.id, &group.team), &contents).await?;
    Ok(warnings)
}

/// Adds what an earlier deletion has removed: whole services, and the routes and databases of the remaining ones.
async fn keep_deleted(
    change: &Change<'_>,
    contents: &mut Contents,
    earlier: Contents,
) -> Result<()> {
    for (name, service) in earlier.definition.services {
        contents.definition.services.entry(name).or_insert(service);
    }
    for (name, before) in earlier.apps {
        let Some(saved) = contents.apps.get_mut(&name) else {
            store::compose::deleted::keep_volumes(change, &before).await?;
            contents.apps.insert(name, before);
            continue;
        };
        if saved.app.id != before.app.id {
            continue;
        }
        for database in before.databases {
            let id = &database.resource.external_id;
            if saved.databases.iter().all(|it| it.resource.external_id != *id) {
                saved.databases.push(database);
            }
        }
        // An app's deletion removes all of its routes at once.
        if saved.routes.is_empty() {
            saved.routes = before.routes;
        }
    }
    Ok(())
}

async fn save_app(db: &impl GenericClient, member: &Member) -> Result<SavedApp> {
    let Member { id, app, state, .. } = member;
    let mut saved = SavedApp { app: app.clone(), ..SavedApp::default() };
    saved.consents = store::consents::lasting(db, id).await?;
    // A restore that has not finished still needs its databases, and the release with their former credentials.
    let restoring = state.restoring.as_ref();
    if let Some(release) = restoring.map_or(&app.release, |it| &it.release) {
        let release = store::releases::find_any(db, release.as_str()).await?;
        saved.write_only = write_only::save(db, app, &release).await?;
        saved.release = Some(release);
    }
    if let Some(restoring) = restoring {
        saved.databases.clone_from(&restoring.databases);
    } else {
        for resource in store::resources::of_app(db, id).await? {
            let owner = store::resources::find_again(db, &resource).await?.owner;
            saved.databases.push(SavedDatabase { resource, is_owner: owner.as_ref() == Some(id) });
        }
    }
    for volume in store::volumes::persistent(db, Some(id)).await? {
        saved.volumes.extend(volume.id.clone().map(|id| (id, volume.label())));
    }
    for mut route in store::routes::of_app(db, id).await? {
        // The cluster finds or requests such a certificate by itself.
        if route.managed_certificate.take_if(|managed| managed.issued).is_some() {
            route.certificate = None;
        }
        saved.routes.push(Route { id: None, ..route.without_page() });
    }
    for schedule in store::schedules::of_app(db, id).await? {
        if !schedule.from_app_json {
            saved.schedules.push(NewSchedule { paused: schedule.is_paused, ..schedule.settings });
        }
    }
    for process in store::scaling::processes(db, Some(id)).await? {
        if !process.policy.is_empty() {
            saved.policies.insert(process.name, process.policy);
        }
    }
    Ok(saved)
}

/// `POST /deleted-projects/:id/restore`
pub(crate) async fn restore(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(id): Path<String>,
) -> Result<Json<ComposeOperation>> {
    let id = id.parse().map_err(|_| Error::NotFound)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let DeletedComposeProject { name, team, .. } =
        store::compose::deleted::find(change.tx(), &id).await?;
    caller.require_team(&team, Role::Admin)?;
    audit::note("project", &name);
    let Contents { definition: saved, source, apps } =
        store::compose::deleted::take(&change, &id).await?;
    // The routes are added last, but a later lock could deadlock with that of service names, which new apps take.
    if definition::has_routes(&saved) || apps.values().any(|app| !app.routes.is_empty()) {
        store::routes::lock(&change).await?;
    }
    let (new, by) = (NewGroup { name, team }, (&caller, &author));
    let (group, members) =
        Box::pin(definition::create(&controller, &mut change, &caller, &new, &saved)).await?;
    let warnings = Box::pin(restore_apps(&controller, &mut change, by, members, &apps)).await?;
    let how = Start {
        origin: "the deleted project".to_owned(),
        keeps_routes: true,
        adds_http_routes: true,
        only: None,
        warnings,
    };
    let operation =
        Box::pin(definition::start(&controller, &mut change, by, &group, saved, how)).await?;
    for number in [sources::LATEST, 1] {
        sources::put(&change, (&group.id, number), &operation.id, source.as_ref()).await?;
    }
    change.commit().await?;
    Ok(Json(operation))
}

/// Returns the first steps of the operation: the restored volumes, and warnings about what is missing.
async fn restore_apps(
    controller: &Controller,
    change: &mut Change<'_>,
    by: (&Caller, &Author),
    mut members: Members,
    apps: &BTreeMap<String, SavedApp>,
) -> Result<Vec<ComposeStep>> {
    let owners = BTreeMap::from_iter(apps.iter().filter_map(|(name, saved)| {
        Some((saved.app.id.as_ref()?.to_string(), members.get(name)?.id.to_string()))
    }));
    let (mut steps, mut all_routes) = (Vec::new(), Vec::new());
    for (name, saved) in apps {
        let member = members.get_mut(name).ok_or(Error::NotFound)?;
        let restored = restore_app(change, by, member, saved, &owners).await;
        restored.map_err(|error| error.within(&format!("cannot restore the service {name}")))?;
        let ids = Vec::from_iter(saved.volumes.iter().map(|(id, _)| id.clone()));
        let from = store::apps::id(&saved.app)?;
        let adopted = volumes::adopt_all(controller, change, (&from, &member.app), &ids).await?;
        for (id, label) in &saved.volumes {
            if adopted.contains(id) {
                let (service, text) = (name.clone(), format!("Restored the volume {label}"));
                steps.push(ComposeStep { service, text, ..ComposeStep::default() });
                continue;
            }
            let text = format!(
                "The volume {label} was destroyed or given to another app, so the service gets an empty one"
            );
            warn(&mut steps, name, &text);
        }
        for mut route in saved.routes.clone() {
            services::rename(&mut route.service, &saved.app, &saved.app.name);
            all_routes.push((name.clone(), route));
        }
    }
    // A path needs the route of its whole domain, and a redirect could loop until its target exists.
    all_routes.sort_by_key(|(_, route)| (route.path.len(), route.redirect_to.is_some()));
    for (name, route) in all_routes {
        let app = &members.get(&name).ok_or(Error::NotFound)?.app;
        if let Err(error) = routes::try_add(controller, change, by.0, app, route).await {
            warn(&mut steps, &name, error.message());
        }
    }
    Ok(steps)
}

/// `owners` has the new ID for the former ID of each app.
async fn restore_app(
    change: &mut Change<'_>,
    (caller, author): (&Caller, &Author),
    member: &mut Member,
    saved: &SavedApp,
    owners: &BTreeMap<String, String>,
) -> Result<()> {
    let App { meta, strategy, deploy_timeout, .. } = saved.app.clone();
    let changes = Changes { meta: Some(meta), strategy, deploy_timeout: Some(deploy_timeout) };
    store::apps::update(change, &member.id, &changes).await?;
    for consent in &saved.consents {
        store::consents::add(change, &member.id, consent.risk, &consent.subject, &consent.author)
            .await?;
    }
    if let Some(release) = &saved.release {
        let mut release =
            write_only::restore(change, &member.app, release, &saved.write_only).await?;
        for process in release.processes.values_mut() {
            services::rename_all(process, &saved.app, &saved.app.name);
            for volume in &mut process.volumes {
                if let Some(owner) = owners.get(&volume.app) {
                    volume.app.clone_from(owner);
                }
            }
        }
        for artifact in &release.artifacts {
            store::artifacts::add_owner(change, artifact, &member.id).await?;
        }
        set_release(change, (caller, author), member, release).await?;
    }
    let now = store::schedules::now(change.tx()).await?;
    for schedule in &saved.schedules {
        // One whose last time has passed is no longer valid.
        if let Ok((schedule, next_at)) = cron::settings::complete(schedule.clone(), now) {
            store::schedules::insert(change, &member.id, &schedule, false, next_at).await?;
        }
    }
    for (name, policy) in &saved.policies {
        store::scaling::set_policy(change, &member.id, name, policy).await?;
    }
    let (databases, release) = (saved.databases.clone(), member.app.release.clone());
    member.state.restoring = (!databases.is_empty()).then_some(Restoring { databases, release });
    member.save(change).await
}

/// Makes a copy of the release the current one of a member that has no jobs.
pub(super) async fn set_release(
    change: &mut Change<'_>,
    (caller, author): (&Caller, &Author),
    member: &mut Member,
    release: Release,
) -> Result<()> {
    let app = store::apps::lock(change, &member.id).await?;
    let release = Release { id: None, app_id: Some(member.id.clone()), ..release };
    let release =
        Box::pin(releases::create_in(change, caller, &member.id, release, author)).await?;
    releases::make_current(change, Starter::Caller(caller), &app, &release).await?;
    member.app = store::apps::find(change.tx(), member.id.as_str()).await?;
    Ok(())
}
