//! Which defaults the buildpacks apply to an app: those of its first build. Each slug passes them on to the next.

use controller_api::{Client, META_PREVIEW_OF, Release};
use kit_clock::{Clock as _, SystemClock};
use kit_http::ClientError;

use super::StageContext;
use crate::settings::BUILD_ENV;

/// The value of [`slug::DEFAULTS_VARIABLE`]. A preview gets its parent's, so that it builds as production does.
pub(super) async fn for_build(context: &StageContext<'_>) -> Result<String, ClientError> {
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
            return Ok(defaults);
        }
    }
    Ok(current())
}

/// `None` if the release has no slug.
async fn from_slug(platform: &Client, release: &Release) -> Result<Option<String>, ClientError> {
    let Some(id) = release.artifacts.last().filter(|_| release.is_slug()) else { return Ok(None) };
    let stored = platform.artifact(id).await?.meta.remove(slug::META_DEFAULTS);
    Ok(Some(stored.unwrap_or_else(|| slug::OLD_DEFAULTS.to_owned())))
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
