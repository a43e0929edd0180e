//! Changes of routes in the transaction of an operation, with the checks of the endpoints.

use controller_api::{App, EventType, Role, Route};

use super::inheritance::Cause;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};

pub(crate) async fn add(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    route: Route,
) -> Result<Route> {
    caller.require(app, Role::Admin)?;
    let route = Route { restricted: !caller.is_cluster_admin(), ..route };
    super::insert(controller, change, Some(caller), &store::apps::id(app)?, route).await
}

/// Gives a stored route the `service` and `strip_prefix` of `route`.
pub(crate) async fn update(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    route: Route,
) -> Result<()> {
    caller.require(app, Role::Admin)?;
    let (app, id) = (store::apps::id(app)?, route.id.ok_or(Error::NotFound)?);
    store::routes::lock(change).await?;
    let stored = store::routes::find_of(change.tx(), &app, route.kind, &id).await?;
    let (service, strip_prefix) = (route.service, route.strip_prefix);
    let wanted = Route { service, strip_prefix, settings: None, ..stored.without_certificate() };
    let route = super::replace(controller, change, caller, &app, &stored, wanted).await?;
    change.announce(Some(&app), EventType::Route, &id, Op::Update, &route)
}

/// Takes the stored route with the ID of `route` from another app, and gives it the `service` of `route`.
pub(crate) async fn take(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    route: Route,
) -> Result<()> {
    store::routes::lock(change).await?;
    let stored = store::routes::find(change.tx(), &route.id.ok_or(Error::NotFound)?).await?;
    let source = stored.parent_ref.rsplit('/').next().unwrap_or_default();
    let source = caller.app(change.tx(), source, Role::Admin).await?;
    let moved = vec![Route { service: route.service, ..stored }];
    super::moving::transfer(controller, change, caller, &source, app, moved, Cause::Moved).await
}

pub(crate) async fn remove(
    change: &mut Change<'_>,
    caller: &Caller,
    app: &App,
    route: &Route,
) -> Result<()> {
    caller.require(app, Role::Admin)?;
    store::routes::lock(change).await?;
    super::remove(change, &store::apps::id(app)?, route).await
}
