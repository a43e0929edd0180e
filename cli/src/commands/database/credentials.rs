//! `credentials rotate`: a new password for the app's database, in every app that uses it.

use controller_api::{App, Resource};

use super::Engine;
use crate::commands::deploy;
use crate::commands::resource::required_id;
use crate::commands::resource::variables::Vars;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::role;

#[derive(Debug, clap::Subcommand)]
pub(in crate::commands) enum Action {
    /// Change the password and redeploy all apps that use the database
    Rotate,
}

pub(in crate::commands) async fn rotate(
    engine: &Engine,
    old: &Resource,
    db: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    // Apps also share a database by copies of its URL. Each is without it until it is deployed.
    let mut users = controller.apps().await?;
    let is_attached = |user: &App| user.id.as_ref().is_some_and(|id| old.apps.contains(id));
    users.sort_by_key(|user| !is_attached(user));
    let new = controller.rotate_credentials(engine.provider, required_id(old)?).await?;
    let updated = |env: &Vars| engine.with_password(env, &old.env, &new.env);
    let mut result = Ok(());
    for user in users.into_iter().filter(|app| !app.is_system()) {
        let env = deploy::current(&controller, &user.name).await?.unwrap_or_default().env;
        let is_hidden = role::hides_values(&controller, &user.name, env.values());
        // The deployment of an attached app whose values are hidden fails, and is reported below.
        if updated(&env) == env && !(is_attached(&user) && is_hidden.await?) {
            continue;
        }
        let deployed = deploy::change(&controller, &user.name, context, |release| {
            release.env = updated(&release.env);
            Ok(())
        });
        match deployed.await {
            Ok(release) => context
                .stderr(format!("{} has the new password in release {release}.", user.name))?,
            Err(error) => {
                context.stderr(error.message().unwrap_or_default())?;
                context.stderr(format!(
                    "{} still has the old password and cannot use the database.",
                    user.name
                ))?;
                let option = db.map(|db| format!(" --db {db}")).unwrap_or_default();
                result =
                    Err(Error::msg("cannot deploy the new password to all apps").hint(format!(
                        "run `flynn -a {app} {} credentials rotate{option}` again",
                        engine.command
                    )));
            }
        }
    }
    if !role::is_cluster_admin(&controller).await? {
        context
            .stderr("Only apps that you can deploy were checked for copies of the old password.")?;
    }
    result
}
