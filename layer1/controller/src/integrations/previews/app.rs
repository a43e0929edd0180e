//! Describes the app of a preview in the saved form, and creates it. Of the parent it gets only the team, the preview
//! variables, its consents, whether it is private and whether its default route compresses.

use std::time::Duration;

use access::{Grant, Role, Scope};
use controller_api::{
    App, META_PREVIEW_FORK, META_PREVIEW_OF, OperationMessage, Release, Route, RouteKind,
    ScalingPolicy,
};
use futures_util::future::BoxFuture;
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::apps::releases::Author;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::previews::Stored;
use crate::store::restores::plan::{Plan, SavedApp};

/// The function that creates an app from its saved form. It belongs to a higher layer, so the server passes it down.
pub(crate) type Create = for<'a, 'b> fn(
    &'a Controller,
    &'a mut Change<'b>,
    &'a Caller,
    &'a Author,
    Plan,
) -> BoxFuture<'a, Result<(App, Vec<OperationMessage>)>>;

/// A private preview has no route that could wake it, and does not sleep.
const SLEEP_AFTER: Duration = Duration::from_secs(15 * 60);

pub(super) async fn create(
    controller: &Controller,
    change: &mut Change<'_>,
    mut caller: Caller,
    parent: &App,
    preview: &Stored,
    create: Create,
) -> Result<App> {
    let team = parent.team_name();
    if caller.rights.role_on_team(team) < Some(Role::Admin) {
        let text = format!(
            "{} is no longer an admin of the team: one must run `flynn forge update`",
            caller.name()
        );
        return Err(ApiError::conflict(text).into());
    }
    // Cluster admins are exempt from the checks of names, but nobody has chosen this one.
    caller.rights.limit = Some(Grant { scope: Scope::Team(team.to_owned()), role: Role::Admin });
    // Changes of routes take this lock before that of service names.
    store::routes::lock(change).await?;
    let domain = controller.config().default_route_domain.as_deref();
    let plan = plan(change.tx(), domain, parent, preview).await?;
    let (app, messages) = create(controller, change, &caller, &Author::default(), plan).await?;
    // Nobody would read a warning, such as that about a refused route.
    match messages.into_iter().find(|message| message.is_warning) {
        Some(warning) => {
            Err(ApiError::conflict(warning.text.trim_start_matches("warning: ")).into())
        }
        None => Ok(app),
    }
}

async fn plan(
    db: &impl GenericClient,
    domain: Option<&str>,
    parent: &App,
    preview: &Stored,
) -> Result<Plan> {
    let parent_id = store::apps::id(parent)?;
    let name = name(db, &parent.name, preview.number).await?;
    let parent_routes = store::routes::of_app(db, &parent_id).await?;
    // A parent whose domains were all removed is as unreachable as a private one.
    let is_unrouted = domain.is_some() && parent_routes.iter().all(|it| it.kind != RouteKind::Http);
    let private = parent.private || is_unrouted;
    let team = parent.team_name().to_owned();
    let mut saved = SavedApp::new(App { team, private, ..App::named(&name) });
    let mut plan = Plan { domain: domain.unwrap_or_default().to_owned(), ..Plan::default() };
    let mut release = Release::default();

    plan.meta.insert(META_PREVIEW_OF.to_owned(), parent_id.to_string());
    if preview.request.is_fork() {
        plan.meta.insert(META_PREVIEW_FORK.to_owned(), "true".to_owned());
    } else {
        release.env = store::previews::env(db, &parent_id).await?;
    }
    release.env.insert("FLYNN_PULL_REQUEST".to_owned(), preview.number.to_string());
    if let Some(domain) = domain.filter(|_| !private) {
        // Without a service, it gets the app's own.
        let mut route = Route::http(&format!("{name}.{domain}"), "");
        route.drain_backends = true;
        let parent_domain = format!("{}.{domain}", parent.name);
        let default = parent_routes.iter().find(|it| it.domain == parent_domain && it.path == "/");
        route.compress = default.map(Route::compresses);
        release.env.insert("FLYNN_PREVIEW_DOMAIN".to_owned(), route.domain.clone());
        saved.routes.push(route);
        let policy = ScalingPolicy { sleep_after: Some(SLEEP_AFTER.into()), autoscale: None };
        saved.policies.insert("web".to_owned(), policy);
    }
    // Its builds would otherwise be refused.
    saved.consents = store::consents::lasting(db, &parent_id).await?;
    saved.release = Some(release);
    plan.apps.push(saved);
    Ok(plan)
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
