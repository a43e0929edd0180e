//! What an app's overview says about its source and its load.

use std::time::Duration;

use controller_api::{AppInfo, AppSource, PROJECT_PATH, ProcessMetrics, Release, SourceKind};

use super::history::History;
use super::remembered;
use crate::page::AppPage;
use crate::ui::{self, Unit};

/// The page is shown without metrics that take longer.
const METRICS_TIMEOUT: Duration = Duration::from_secs(2);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The source of the latest build.
pub(super) struct SourceSummary {
    pub(super) source: AppSource,
    /// Whether a build of it exists that can be deployed.
    pub(super) is_built: bool,
    /// The repository without its scheme, or the image.
    pub(super) name: String,
    /// The repository's web page.
    pub(super) link: Option<String>,
    pub(super) reference: String,
    /// Empty for viewers, because it is a variable.
    pub(super) directory: String,
    pub(super) message: String,
}

impl SourceSummary {
    /// Without a finished build, it is the source of the latest attempt. `current` is the app's release.
    pub(super) fn new(
        built: Option<AppSource>,
        history: &History,
        current: &Release,
    ) -> Option<Self> {
        let mut builds = history.entries.iter().filter_map(|entry| entry.build.as_ref());
        let is_built = built.is_some();
        let source = built.or_else(|| remembered::attempted(builds.clone().next()?))?;
        let message = match source.is_deployed {
            true => current.commit_message(),
            false => builds.find(|build| build.commit == source.commit).map(|it| &it.message),
        };
        let git = remembered::git(&source);
        let url = git.url.trim_end_matches(".git");
        let web = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let name = match source.kind {
            SourceKind::Git => web.unwrap_or(url),
            SourceKind::Push => "Git push",
            SourceKind::Upload if source.location.is_empty() => "Uploaded code",
            SourceKind::Image | SourceKind::Upload => &source.location,
        };
        let is_git = matches!(source.kind, SourceKind::Git | SourceKind::Push);
        let text =
            |text: Option<&String>| text.filter(|_| is_git).map(ui::plain).unwrap_or_default();
        Some(Self {
            is_built,
            name: ui::plain(name),
            link: web.filter(|_| is_git).map(|_| url.to_owned()),
            reference: text(Some(&git.reference)),
            directory: text(current.env.get(PROJECT_PATH)),
            message: text(message),
            source,
        })
    }

    pub(super) fn commit(&self) -> String {
        self.source.commit.chars().take(7).collect()
    }
}

/// Requests and memory. None stands for metrics that are unavailable.
pub(super) struct Load {
    /// Those of the last 24 hours, and the share of server errors if there were any.
    pub(super) requests: Option<(String, String)>,
    processes: Vec<ProcessMetrics>,
}

impl Load {
    pub(super) async fn load(page: &AppPage) -> Self {
        let (api, app) = (&page.api, &page.app.name);
        let (history, current) = tokio::join!(
            tokio::time::timeout(METRICS_TIMEOUT, api.app_metrics_history(app, DAY)),
            tokio::time::timeout(METRICS_TIMEOUT, api.app_metrics(app)),
        );
        let requests = history.ok().and_then(Result::ok).map(|history| {
            let points = history.series.iter().flat_map(|series| &series.points);
            let all = points.clone().map(|point| point.requests).sum::<u64>() as f64;
            let failed = points.map(|point| point.requests_5xx).sum::<u64>() as f64;
            let share =
                (failed > 0.0).then(|| format!("{:.1}% failed", 100.0 * failed / all.max(failed)));
            (Unit::Count.format(all), share.unwrap_or_default())
        });
        let processes = current.ok().and_then(Result::ok).map(|current| current.processes);
        Self { requests, processes: processes.unwrap_or_default() }
    }

    /// What the jobs of the app's process types use now, and the sum of their limits. Builds and one-off jobs have
    /// limits of their own.
    pub(super) fn memory(&self, info: &AppInfo) -> Option<(String, String)> {
        let own = self.processes.iter().filter(|it| info.processes.contains_key(&it.process_type));
        let jobs = own.flat_map(|process| &process.jobs);
        let used: f64 = jobs.clone().map(|job| job.memory_bytes as f64).sum();
        let limit: f64 = jobs.map(|job| job.memory_limit_bytes as f64).sum();
        let limit = (limit > 0.0).then(|| format!("of {}", Unit::Bytes.format(limit)));
        (used > 0.0).then(|| (Unit::Bytes.format(used), limit.unwrap_or_default()))
    }
}
