//! Generates the variable that replaces the `SECRET_KEY` which Django has written into a project's settings.
//!
//! A new key ends all sessions, and makes data that was encrypted with the old one unreadable. It is therefore generated
//! only for an app that has no code yet. Every release with code then has it, so a rollback keeps it too.

use controller_api::{App, Release, Risk, UnsafeApp};
use kit_pg::GenericClient;

use crate::error::Result;
use crate::identity::auth::new_secret;
use crate::store;

/// `flynn_django_settings.py` of the Python buildpack reads it.
const VARIABLE: &str = "DJANGO_SECRET_KEY";
/// What builds of version 0.6.0 printed instead.
const KEY_WARNING: &str = "is the one for development, and whoever can read the repository";
const DEBUG_WARNING: &str = "so error pages show code and settings to every visitor";

/// Returns a note for the user, unless there was nothing to do.
pub(super) async fn replace_key(
    db: &impl GenericClient,
    app: &App,
    release: &mut Release,
) -> Result<Option<String>> {
    if has_key(release)
        || store::consents::has(db, &store::apps::id(app)?, Risk::RepositoryKey, "").await?
    {
        return Ok(None);
    }
    if !super::current_or_empty(db, app).await?.artifacts.is_empty() {
        let command = set_key_command(&app.name);
        return Ok(Some(format!(
            "The app keeps the SECRET_KEY in its repository, because a new one ends all sessions. To replace it: {command}"
        )));
    }
    release.env.insert(VARIABLE.to_owned(), new_secret(""));
    Ok(Some(format!("Generated {VARIABLE}, which replaces the SECRET_KEY in the repository")))
}

fn has_key(release: &Release) -> bool {
    release.env.get(VARIABLE).is_some_and(|key| !key.is_empty())
}

fn set_key_command(app: &str) -> String {
    format!("flynn -a {app} env set {VARIABLE}=$(openssl rand -hex 32)")
}

/// The apps that use the key in their repository, or whose slug is too old to turn `DEBUG` off.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let risk = Risk::RepositoryKey;
    let with_repository_key = |app: &str, next_step: &str| UnsafeApp {
        app: app.to_owned(),
        problem: "its SECRET_KEY is in its repository, so whoever can read that can forge sessions"
            .to_owned(),
        fix: format!(
            "run `{}`{next_step}, which ends all sessions. To keep the key, run `flynn -a {app} consent add {risk}`",
            set_key_command(app)
        ),
    };
    let mut apps = Vec::new();

    let warnings = [KEY_WARNING, DEBUG_WARNING];
    for app in store::build_warnings::running_with(db, &warnings, risk).await? {
        let has_warning = |warning: &str| app.lines.iter().any(|line| line.contains(warning));
        if has_warning(DEBUG_WARNING) {
            apps.push(UnsafeApp {
                app: app.name.clone(),
                problem: "it was built with Django's DEBUG, whose error pages show its settings"
                    .to_owned(),
                fix: "push it again, which turns DEBUG off".to_owned(),
            });
        }
        if has_warning(KEY_WARNING) && !app.is_accepted {
            apps.push(with_repository_key(&app.name, " and push again"));
        }
    }

    let found = store::findings::running_with(db, risk).await?;
    let ids = Vec::from_iter(found.iter().map(|app| app.release.as_str()));
    let releases = store::releases::find_all(db, &ids).await?;
    let without_key = found.iter().filter(|app| !releases.get(&app.release).is_some_and(has_key));
    apps.extend(without_key.map(|app| with_repository_key(&app.name, "")));
    Ok(apps)
}
