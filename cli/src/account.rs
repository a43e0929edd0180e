//! What the commands for users, teams, access and tokens share.

pub(crate) mod credentials;
pub(crate) mod link;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use controller_api::{ClientError, Grant, GrantUpdate, REASON_UNVERIFIED_USER, Role, Token};

use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::Cluster;

const APP_ROLES: [&str; 3] = ["viewer", "deployer", "admin"];
const ALL_ROLES: [&str; 4] = ["viewer", "deployer", "admin", "cluster-admin"];

/// Parses a role on a team or an app.
pub(crate) fn app_role() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(APP_ROLES).try_map(|name| name.parse::<Role>())
}

pub(crate) fn any_role() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(ALL_ROLES).try_map(|name| name.parse::<Role>())
}

/// `team shop`, `app shop` or `cluster`.
pub(crate) fn scope(team: Option<&str>, app: Option<&str>) -> String {
    match (team, app) {
        (_, Some(app)) => format!("app {app}"),
        (Some(team), None) => format!("team {team}"),
        (None, None) => "cluster".to_owned(),
    }
}

/// `deployer on team shop`.
pub(crate) fn role_on(role: Role, team: Option<&str>, app: Option<&str>) -> String {
    if role == Role::ClusterAdmin {
        return role.to_string();
    }
    format!("{role} on {}", scope(team, app))
}

pub(crate) fn describe_grant(grant: &Grant) -> String {
    role_on(grant.role, grant.team.as_deref(), grant.app.as_deref())
}

/// The app that `-a` names as the scope of a new token or invitation. A git remote or FLYNN_APP never sets a scope.
pub(crate) fn scope_app(team: Option<&str>, context: &Context<'_>) -> Result<Option<String>> {
    match (team, context.names_app) {
        (Some(_), true) => Err(Error::msg("--team and --app cannot be combined")),
        (None, true) => Ok(Some(context.target()?.app?)),
        (_, false) => Ok(None),
    }
}

/// Refuses `-a` where it would suggest that the command affects only one app.
pub(crate) fn refuse_app(command: &str, context: &Context<'_>) -> Result<()> {
    if !context.names_app {
        return Ok(());
    }
    Err(Error::msg(format!("this form of flynn {command} does not take -a or --app"))
        .hint("`flynn access` manages the access to one app"))
}

/// Gives a user a role with `request`, and asks for a confirmation if the controller requires one.
pub(crate) async fn grant(
    role: Role,
    yes: bool,
    request: impl AsyncFn(&GrantUpdate) -> Result<Grant, ClientError>,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut result = request(&GrantUpdate { role, confirm: yes }).await;
    if let Some(error) = result.as_ref().err().and_then(ClientError::api)
        && error.reason() == Some(REASON_UNVERIFIED_USER)
    {
        context.stderr(format!("warning: {}", error.message))?;
        if !context.confirm("Does the account belong to the person you mean?")? {
            return Err(Error::msg("cancelled: nothing was changed"));
        }
        result = request(&GrantUpdate { role, confirm: true }).await;
    }
    let grant = result.map_err(|error| match error.missing_kind() {
        Some("user") => Error::from(error).hint("invite new users with `flynn user invite`"),
        _ => error.into(),
    })?;
    context.stderr(format!("{} is now {}.", grant.user, describe_grant(&grant)))
}

/// Names the flag in the controller's error about a field that the flag sets.
pub(crate) fn explain(error: Error) -> Error {
    naming_flag(&error).unwrap_or(error)
}

/// The error about an API field, with the name of the flag that sets the field.
fn naming_flag(error: &Error) -> Option<Error> {
    let Error::Controller(error) = error else { return None };
    let error = error.api()?;
    let field = error.detail.as_ref()?.get("field")?.as_str()?;
    let flag = match field {
        "role" => "--role",
        "expires_in" => "--expires",
        _ => return None,
    };
    Some(Error::msg(format!("{flag}{}", error.message.strip_prefix(field)?)))
}

/// The one item whose ID or name is `wanted`. `list` is the command that lists them.
pub(crate) fn select<T>(
    mut items: Vec<T>,
    id_and_name: fn(&T) -> (&str, &str),
    (kind, wanted): (&str, &str),
    list: &str,
) -> Result<T> {
    items.retain(|item| <[&str; 2]>::from(id_and_name(item)).contains(&wanted));
    if items.len() > 1 {
        let ids: Vec<&str> = items.iter().map(|item| id_and_name(item).0).collect();
        return Err(Error::msg(format!("{} {kind}s match {wanted:?}", ids.len()))
            .hint(format!("use one of the IDs that `{list}` shows: {}", ids.join(", "))));
    }
    let missing = || Error::msg(format!("{kind} {wanted:?} not found"));
    items.pop().ok_or_else(|| missing().hint(format!("`{list}` lists the {kind}s")))
}

pub(crate) fn rights(token: &Token) -> String {
    let limit = |role| role_on(role, token.team.as_deref(), token.app.as_deref());
    token.role.map_or_else(|| "all roles of its owner".to_owned(), limit)
}

pub(crate) fn default_audience(cluster: &Cluster) -> String {
    cluster.controller_url.trim_end_matches('/').to_owned()
}
