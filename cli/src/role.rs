//! The user's role on an app. The controller enforces roles; a command checks one only to fail before its first change,
//! or to tell hidden values from empty ones.

use controller_api::Role;

use crate::connection::Controller;
use crate::error::{Error, Result};

pub(crate) async fn is_cluster_admin(controller: &Controller) -> Result<bool> {
    Ok(controller.whoami().await?.cluster_admin)
}

/// Fails with a message that begins with `action` unless the user has this role on the app.
pub(crate) async fn require(
    controller: &Controller,
    app: &str,
    needed: Role,
    action: &str,
) -> Result<()> {
    let has = controller.role_on_app(app).await?;
    if has >= needed {
        return Ok(());
    }
    Err(Error::msg(format!("{action} requires the role {needed} on {app}; your role is {has}")))
}

/// Whether the controller has removed these values of the app's variables, as it does for viewers.
pub(crate) async fn hides_values(
    controller: &Controller,
    app: &str,
    values: impl ExactSizeIterator<Item = &String>,
) -> Result<bool> {
    let are_empty = values.len() > 0 && values.into_iter().all(String::is_empty);
    Ok(are_empty && controller.role_on_app(app).await? < Role::Deployer)
}

pub(crate) fn hidden_values(app: &str) -> String {
    format!(
        "the values of the variables of {app} are hidden: reading them requires the role deployer"
    )
}
