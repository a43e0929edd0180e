//! Warns when an app's variables are set to a database that is not attached to it, or to a former password.

use controller_api::resource_variables::{password_in, passwords};
use controller_api::{DatabaseEngine, ProcessEnvChange, Release, Role, Variable, write_only};
use kit_ids::AppId;
use kit_pg::GenericClient;

use crate::apps::switch::{self, Places};
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::store;

/// One warning for each such database. It names the owner only if the caller may see that app.
pub(crate) async fn warnings(
    db: &impl GenericClient,
    caller: &Caller,
    app: &AppId,
    change: &ProcessEnvChange,
) -> Result<Vec<String>> {
    let mut logins = Vec::from_iter(change.set.iter().chain(&change.write_only));
    logins.retain(|(name, value)| {
        password_in(value).is_some()
            || DatabaseEngine::ALL.iter().any(|engine| engine.id_variable == name.as_str())
    });
    let mut warnings = Vec::new();
    if logins.is_empty() {
        return Ok(warnings);
    }
    let values = Vec::from_iter(logins.iter().map(|(_, value)| value.as_str()));
    for owned in store::resources::list_mentioned(db, None, &values).await? {
        let Some(id) = switch::id(&owned.resource.env) else { continue };
        let copies = logins.iter().filter(|(_, value)| value.contains(id));
        let names = Vec::from_iter(copies.map(|(name, _)| name.as_str()));
        if names.is_empty() || owned.apps().any(|it| it == app) {
            continue;
        }
        let Some(owner) = &owned.owner else { continue };
        let owner = match caller.role_on_app_id(db, owner).await? {
            Some(_) => store::resources::app_name(db, owner).await?,
            None => "another app".to_owned(),
        };
        let verb = if names.len() == 1 { "points" } else { "point" };
        warnings.push(format!(
            "{} {verb} to a database of {owner}: this app will use the same data, not a copy",
            names.join(", ")
        ));
    }
    Ok(warnings)
}

/// The variables that get the URL of a database that the caller can see, with another password than its current one.
/// A shared variable that a rotation has left behind is the usual cause.
pub(crate) async fn find_dead(
    db: &impl GenericClient,
    caller: &Caller,
    app: &AppId,
    (old, new): (&Release, &Release),
) -> Result<Vec<Variable>> {
    let values = Places::of_release(db, app, new.clone()).await?.values;
    let filled = write_only::filled(new, &values).unwrap_or_default();
    let mut urls = Vec::from_iter(Variable::all(&filled));
    urls.retain(|(it, value)| it.get(new) != it.get(old) && password_in(value).is_some());
    let mut dead = Vec::new();
    if urls.is_empty() {
        return Ok(dead);
    }
    let apps = caller.visible(db).await?.ids_with(Role::Deployer);
    let texts = Vec::from_iter(urls.iter().map(|(_, url)| *url));
    for owned in store::resources::list_mentioned(db, apps, &texts).await? {
        let env = &owned.resource.env;
        let Some(id) = switch::id(env) else { continue };
        // Only the provider knows the password of the read-only login.
        let mut valid = passwords([env]);
        valid.extend(switch::reader_name(env));
        let is_dead =
            |url: &str| url.contains(id) && !valid.iter().any(|it| url.contains(it.as_str()));
        dead.extend(urls.iter().filter(|(_, url)| is_dead(url)).map(|(it, _)| it.clone()));
    }
    Ok(dead)
}
