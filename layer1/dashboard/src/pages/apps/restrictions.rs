//! Who may use a route, and how often: its allow list, its users with their passwords, and its rate limit.

use axum::Router;
use axum::extract::Path;
use controller_api::{BasicUser, Network, RateLimit, Route, RouteSummary};
use kit_http::routing::post;

use super::domains::{applied, find};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/domains/{id}/restrict", post(restrict))
        .route("/apps/{app}/domains/{id}/users", post(add_user))
        .route("/apps/{app}/domains/{id}/users/remove", post(remove_user))
        .route("/apps/{app}/domains/{id}/public", post(make_public))
}

/// A route's restrictions, without secrets.
pub(super) struct Restrictions {
    /// Separated by commas, as the form and the command take them.
    pub(super) allow: String,
    pub(super) users: Vec<String>,
    pub(super) rate_limit: String,
}

impl Restrictions {
    pub(super) fn new(route: &Route) -> Self {
        let settings = route.settings.clone().unwrap_or_default();
        Self {
            allow: Vec::from_iter(settings.allow.iter().map(ToString::to_string)).join(", "),
            users: settings.users.into_iter().map(|user| user.name).collect(),
            rate_limit: route.rate_limit.clone().unwrap_or_default(),
        }
    }

    pub(super) fn is_public(&self) -> bool {
        self.allow.is_empty() && self.users.is_empty()
    }
}

type RoutePath = Path<(String, String)>;

fn network(text: &str) -> Result<Network> {
    text.parse().map_err(|_| {
        let message = format!("{text} is not an IP address, or a network such as 10.0.0.0/8.");
        Error::field("allow", message)
    })
}

/// Adds the visitor's choice for the app's other routes.
fn set_other_routes(route: &mut Route, fields: &Fields) -> Result<()> {
    let choice = fields.parse_optional("other_routes", "follow or keep")?;
    route.settings.get_or_insert_default().other_routes = choice;
    Ok(())
}

async fn make_public(Api(api): Api, Path((app, id)): RoutePath) -> Result<Done> {
    let mut route = find(&api, &app, &id).await?;
    let settings = route.settings.get_or_insert_default();
    settings.allow.clear();
    settings.users.clear();
    settings.public = true;
    api.update_route(&app, &route).await?;
    applied(&api, &app, format!("{} is now public", RouteSummary::from(&route))).await
}

async fn restrict(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    let networks = fields.text("allow").split(|c: char| c == ',' || c.is_whitespace());
    let allow = networks.filter(|it| !it.is_empty()).map(network).collect::<Result<Vec<_>>>()?;
    if fields.optional("rate_limit").is_some() {
        fields.parse::<RateLimit>("rate_limit", "requests per s, m or h, such as 100/m")?;
    }
    let mut route = find(&api, &app, &id).await?;
    route.settings.get_or_insert_default().allow = allow;
    route.rate_limit = Some(fields.text("rate_limit").to_owned());
    set_other_routes(&mut route, &fields)?;
    api.update_route(&app, &route).await?;
    applied(&api, &app, format!("The limits of {} were saved", RouteSummary::from(&route))).await
}

/// The password is generated, because the routers' quick digest protects only long random ones.
async fn add_user(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    let (name, password) = (fields.required("user")?, hex::encode(rand::random::<[u8; 16]>()));
    let mut route = find(&api, &app, &id).await?;
    let users = &mut route.settings.get_or_insert_default().users;
    users.retain(|user| user.name != name);
    users.push(BasicUser::new(name, &password, rand::random()));
    set_other_routes(&mut route, &fields)?;
    api.update_route(&app, &route).await.map_err(Error::at("user"))?;
    let change = format!("{} now requires a password", RouteSummary::from(&route));
    let notice = applied(&api, &app, change).await?.notice;
    Ok(Done::secret(
        format!("{notice} This is the one of {name}. It is not shown again."),
        password,
    ))
}

async fn remove_user(Api(api): Api, Path((app, id)): RoutePath, fields: Fields) -> Result<Done> {
    let (name, mut route) = (fields.raw("user"), find(&api, &app, &id).await?);
    let users = &mut route.settings.get_or_insert_default().users;
    let index = users.iter().position(|user| user.name == name);
    users.remove(index.ok_or_else(|| Error::field("user", "The route has no such user."))?);
    set_other_routes(&mut route, &fields)?;
    api.update_route(&app, &route).await?;
    applied(&api, &app, format!("The user {name} was removed")).await
}
