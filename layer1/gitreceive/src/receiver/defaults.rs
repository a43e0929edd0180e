//! Which defaults the buildpacks apply to an app: those of its first build. Each slug passes them on to the next.

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::{Client, ConsentRequired, META_PREVIEW_OF, Release, Risk};
use kit_clock::{Clock as _, SystemClock};
use kit_http::ClientError;

use super::StageContext;
use super::build::BuildError;
use crate::settings::BUILD_ENV;
use crate::source::Source;
use crate::terminal::Terminal;

/// What version 0.6.0 stored for an app that an earlier version had first built. Those stored nothing.
const BEFORE_0_6: &str = "0.5";

/// The files of a project, and what has changed for it since version 0.5.0.
const CHANGES: [(&[&str], &str); 8] = [
    (
        &["artisan"],
        "Laravel logs to the job's output. To keep its log files, set LOG_CHANNEL=stack",
    ),
    (
        &["package.json"],
        "Node.js may get a newer version, another start command and several processes. To keep them, set engines.node \
         in package.json (the default was 22.x), add a Procfile, and set WEB_CONCURRENCY=1",
    ),
    (
        &["pnpm-lock.yaml"],
        "pnpm no longer defaults to version 9. To keep it, set packageManager in package.json",
    ),
    (
        &["requirements.txt", "pyproject.toml", "Pipfile", "setup.py", "manage.py"],
        "Python may get another start command, several processes and threads. To keep them, add a Procfile, and set \
         WEB_CONCURRENCY=1 and GUNICORN_CMD_ARGS=--threads=1",
    ),
    (
        &["Gemfile"],
        "Puma gets 12 threads. To choose their number, set RAILS_MAX_THREADS, or PUMA_MAX_THREADS without Rails",
    ),
    (
        &["pom.xml", "build.gradle", "build.gradle.kts"],
        "Spring Boot removes X-Forwarded-For. If the app reads that header, set SERVER_FORWARD_HEADERS_STRATEGY=none",
    ),
    (
        &["deno.json", "deno.jsonc", "deno.lock"],
        "The app may be built with Deno. To keep its buildpack, set BUILDPACK_URL",
    ),
    (
        &[".tool-versions", "mise.toml", ".mise.toml"],
        "The versions in the files of mise and asdf now apply. Correct those that are not meant for production",
    ),
];
const LARAVEL_DATABASE: &str = "Laravel switches to the database in DATABASE_URL, POSTGRES_URL or MYSQL_URL. To keep \
    its current database, set DB_CONNECTION=sqlite if that is SQLite, or else DB_HOST";

/// The defaults with which a slug was built.
enum Stored {
    Month(String),
    /// The buildpacks no longer have these.
    Removed,
}

/// The value of [`slug::DEFAULTS_VARIABLE`]. A preview gets its parent's, so that it builds as production does.
pub(super) async fn for_build(
    context: &StageContext<'_>,
    source: &Source,
    terminal: &mut Terminal,
) -> Result<String, BuildError> {
    match stored(context).await.map_err(BuildError::Defaults)? {
        Some(Stored::Month(month)) => return Ok(month),
        // A preview is where a team can try the new defaults.
        Some(Stored::Removed) if !context.target.app.is_preview() => {
            require_consent(context, source, terminal).await?;
        }
        Some(Stored::Removed) | None => {}
    }
    Ok(current())
}

/// Refuses every build that today's defaults could change, until a person has accepted that. A failure that happened only
/// once could hit an unattended build, and the next one would then switch the app's database unnoticed.
async fn require_consent(
    context: &StageContext<'_>,
    source: &Source,
    terminal: &mut Terminal,
) -> Result<(), BuildError> {
    let changes = changes(source, &context.env());
    if changes.is_empty() {
        return Ok(());
    }
    let risk = Risk::NewBuildDefaults;
    let consents = context.controller.consents(context.target.id.as_str()).await;
    if consents.map_err(BuildError::Consents)?.iter().any(|consent| consent.risk == risk) {
        return Ok(());
    }

    terminal.print_line("-----> These defaults have changed since the app's first build:").await;
    for change in changes {
        terminal.print_line(&format!("       - {change}")).await;
    }
    let app = context.target.app.name.clone();
    let failure = ConsentRequired { app, risk, subject: String::new() }.failure(
        "the app has the build defaults of version 0.5.0, which have been removed",
        "The build's output lists what changes and what to set, also in apps to which you promote its builds",
    );
    Err(BuildError::Refused(Box::new(failure)))
}

fn changes(source: &Source, env: &BTreeMap<String, String>) -> Vec<&'static str> {
    let has_file = |name: &&str| source.has_file(env, Path::new(name)) != Some(false);
    let is_set = |name: &&str| env.contains_key(*name);
    let switches_database = has_file(&"artisan")
        && ["DATABASE_URL", "POSTGRES_URL", "MYSQL_URL"].iter().any(is_set)
        && !["DB_URL", "DB_HOST", "DB_SOCKET", "DB_DATABASE"].iter().any(is_set);

    let mut changes = Vec::from_iter(switches_database.then_some(LARAVEL_DATABASE));
    let applicable = CHANGES.iter().filter(|(files, _)| files.iter().any(has_file));
    changes.extend(applicable.map(|(_, text)| *text));
    changes
}

/// `None` if neither the app nor a preview's parent has a slug.
async fn stored(context: &StageContext<'_>) -> Result<Option<Stored>, ClientError> {
    let platform = &context.platform;
    let parent = match context.target.app.meta.get(META_PREVIEW_OF) {
        Some(parent) => match platform.app_release(parent).await {
            Err(error) if error.is_not_found() => None,
            release => Some(release?),
        },
        None => None,
    };
    for release in parent.iter().chain(&context.target.release) {
        if let Some(defaults) = from_slug(platform, release).await? {
            return Ok(Some(defaults));
        }
    }
    Ok(None)
}

/// `None` if the release has no slug.
async fn from_slug(platform: &Client, release: &Release) -> Result<Option<Stored>, ClientError> {
    let Some(id) = release.artifacts.last().filter(|_| release.is_slug()) else { return Ok(None) };
    let stored = platform.artifact(id).await?.meta.remove(slug::META_DEFAULTS);
    Ok(Some(stored.filter(|value| value != BEFORE_0_6).map_or(Stored::Removed, Stored::Month)))
}

/// The variable of a job that passes the defaults to its buildpacks.
pub(super) fn variable(defaults: String) -> (String, String) {
    (format!("{BUILD_ENV}{}", slug::DEFAULTS_VARIABLE), defaults)
}

/// The defaults of a new app.
pub(super) fn current() -> String {
    month(SystemClock::start().wall().since_epoch().as_secs())
}

/// The month of a Unix time, in UTC.
pub(super) fn month(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|it| chrono::DateTime::from_timestamp(it, 0));
    time.unwrap_or_default().format("%Y-%m").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_begins_at_midnight_utc() {
        assert_eq!(month(1_798_761_599), "2026-12");
        assert_eq!(month(1_798_761_600), "2027-01");
    }
}
