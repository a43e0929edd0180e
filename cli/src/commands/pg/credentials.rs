//! `flynn pg credentials rotate`: a new password for the app's database, in every app that uses it.

use controller_api::Resource;

use super::{Database, PROVIDER, Vars};
use crate::commands::deploy;
use crate::commands::resource::id_of;
use crate::connection::Path;
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Subcommand)]
pub(super) enum Action {
    /// Replace the password, and deploy the apps that use the database with the new one
    Rotate,
}

pub(super) async fn rotate(db: Option<&str>, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let old = Database::of(&controller, &app, db).await?.resource(&controller, &app).await?;
    let old = old.ok_or_else(|| {
        Error::msg(format!(
            "the database of {app} is none of its resources: run this for the app that has it"
        ))
    })?;
    let path = Path::of(&["providers", PROVIDER, "resources", &id_of(&old), "credentials"]);
    let new: Resource = controller.post(path, &Vars::new()).await?;
    let mut outcome = Ok(());
    // Apps also share a database by copies of its URL.
    for user in controller.api().apps().await?.into_iter().filter(|app| !app.is_system()) {
        let env = deploy::current(&controller, &user.name).await?.unwrap_or_default().env;
        if with_password(&env, &new.env) == env {
            continue;
        }
        let deployed = deploy::change(&controller, &user.name, context, |release| {
            release.env = with_password(&release.env, &new.env);
            Ok(())
        });
        match deployed.await {
            Ok(release) => context
                .stderr(format!("{} has the new password in release {release}.", user.name))?,
            Err(failure) => {
                context.stderr(failure.message().unwrap_or_default())?;
                context.stderr(format!(
                    "{} has the old password, which opens no new connections.",
                    user.name
                ))?;
                let option = db.map(|db| format!(" --db {db}")).unwrap_or_default();
                outcome = Err(Error::msg(format!(
                    "To try again: flynn -a {app} pg credentials rotate{option}"
                )));
            }
        }
    }
    outcome
}

/// The variables with the resource's password wherever they have one of its user, however old.
fn with_password(env: &Vars, resource: &Vars) -> Vars {
    let mut env = env.clone();
    let (Some(user), Some(new)) = (resource.get("PGUSER"), resource.get("PGPASSWORD")) else {
        return env;
    };
    let before = format!("://{user}:");
    let in_urls =
        env.values().filter_map(|url| Some(url.split_once(&before)?.1.split_once('@')?.0));
    let plain = env.get("PGPASSWORD").filter(|_| env.get("PGUSER") == Some(user));
    let old: Vec<String> = in_urls.map(str::to_owned).chain(plain.cloned()).collect();
    // A shorter text was not made by the provider, and may be a part of any other value.
    for old in old.iter().filter(|old| old.len() == new.len()) {
        env.values_mut().for_each(|value| *value = value.replace(old, new));
    }
    env
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_of_the_password_change_and_those_of_other_users_stay() {
        let vars = |text: &str| -> Vars {
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        };
        let resource = vars("PGUSER=u PGPASSWORD=new");
        for before in [
            "PGUSER=u PGPASSWORD=old JDBC=jdbc:x?password=old",
            "PGUSER=v PGPASSWORD=own URL=postgres://u:old@h/d?pool=5 OTHER=postgres://v:own@h/e",
            "URL=postgres://u:@h/d",
        ] {
            assert_eq!(
                with_password(&vars(before), &resource),
                vars(&before.replace("old", "new"))
            );
        }
    }
}
