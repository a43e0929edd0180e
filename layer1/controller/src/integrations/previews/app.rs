//! Creates the app of a preview. Of the parent it gets only the team, the preview variables, whether it is
//! private and whether its default route compresses.

use std::collections::BTreeMap;
use std::time::Duration;

use access::{Grant, Role, Scope};
use controller_api::{
    App, META_PREVIEW_FORK, META_PREVIEW_OF, Release, Route, RouteKind, ScalingPolicy,
};
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::apps::releases::{self, Author};
use crate::apps::routes;
use crate::apps::services;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store::change::Change;
use crate::{apps, store};

/// A private preview has no route that could wake it, and does not sleep.
const SLEEP_AFTER: Duration = Duration::from_secs(15 * 60);

pub(super) async fn create(
    controller: &Controller,
    change: &mut Change<'_>,
    mut caller: Caller,
    parent: &App,
    number: u32,
    is_fork: bool,
) -> Result<App> {
    let (team, parent_id) = (parent.team_name().to_owned(), store::apps::id(parent)?);
    if caller.rights.role_on_team(&team) < Some(Role::Admin) {
        let text = format!(
            "{} is no longer an admin of the team: one must run `flynn forge update`",
            caller.name()
        );
        return Err(ApiError::conflict(text).into());
    }
    // Cluster admins are exempt from the checks of names, but nobody has chosen this one.
    caller.rights.limit = Some(Grant { scope: Scope::Team(team.clone()), role: Role::Admin });
    // Changes of routes take this lock before that of service names.
    store::routes::lock(change).await?;
    let name = name(change.tx(), &parent.name, number).await?;
    let parent_routes = store::routes::of_app(change.tx(), &parent_id).await?;
    // A parent whose domains were all removed is as unreachable as a private one.
    let is_unrouted = controller.config().default_route_domain.is_some()
        && parent_routes.iter().all(|route| route.kind != RouteKind::Http);
    let mut app = App { team, private: parent.private || is_unrouted, ..App::named(&name) };
    app.meta.insert(META_PREVIEW_OF.to_owned(), parent_id.to_string());
    app.meta.extend(is_fork.then(|| (META_PREVIEW_FORK.to_owned(), "true".to_owned())));
    apps::fill_in(&mut app, change.tx()).await?;
    let app = apps::insert(controller, change, &caller, app).await?;
    let id = store::apps::id(&app)?;

    let mut env = if is_fork {
        BTreeMap::new()
    } else {
        store::previews::env(change.tx(), &parent_id).await?
    };
    env.insert("FLYNN_PULL_REQUEST".to_owned(), number.to_string());
    if let Some(domain) = controller.config().default_route_domain.as_ref().filter(|_| !app.private)
    {
        let service = services::of_new_app(change.tx(), &app).await?;
        let mut route = Route::http(&format!("{}.{domain}", app.name), &service);
        route.drain_backends = true;
        let parent_domain = format!("{}.{domain}", parent.name);
        let default = parent_routes.iter().find(|it| it.domain == parent_domain && it.path == "/");
        route.compress = default.map(Route::compresses);
        env.insert("FLYNN_PREVIEW_DOMAIN".to_owned(), route.domain.clone());
        routes::create_in(controller, change, &id, route).await?;
        let policy = ScalingPolicy { sleep_after: Some(SLEEP_AFTER.into()), autoscale: None };
        store::scaling::set_policy(change, &id, "web", &policy).await?;
    }
    let release = Release { app_id: Some(id.clone()), env, ..Release::default() };
    let release = releases::create_in(change, &caller, &id, release, &Author::default()).await?;
    releases::make_current(change, releases::Starter::Caller(&caller), &app, &release).await?;
    Ok(app)
}

/// `PARENT-pr-N`, with a random suffix if that is taken.
async fn name(db: &impl GenericClient, parent: &str, number: u32) -> Result<String> {
    let with = |suffix: String| {
        let stem: String = parent.chars().take(check::MAX_APP_NAME - suffix.len()).collect();
        format!("{}{suffix}", stem.trim_end_matches('-'))
    };
    let name = with(format!("-pr-{number}"));
    if !store::apps::is_name_taken(db, &name).await? {
        return Ok(name);
    }
    Ok(with(format!("-pr-{number}-{:04x}", rand::random::<u16>())))
}
