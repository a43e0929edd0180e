//! Reports builds and waiting previews as commit statuses. Strangers can read those, so they name only the kind of
//! a failure.

use std::time::Duration;

use controller_api::{App, BuildState, ForgeAccess, ForgeType, PreviewState};

use super::api::{Failure, Status};
use super::sync::{IDLE, RETRY};
use crate::error::Result;
use crate::state::Controller;
use crate::store::forge_statuses::{self, Unreported};
use crate::store::forges::Link;
use crate::store::{self, previews};

/// The time between checks of a build that has not finished.
const WATCH: Duration = Duration::from_secs(1);

/// The time until a status is sent again after a 403, which can also be a rate limit.
const DENIED: Duration = Duration::from_secs(300);
const SKIPPED: &str = "Skipped: no watched file has changed";

/// What is recorded once a status has been sent.
enum Subject {
    Build(String),
    Preview(u32, String),
    SkippedPush,
}

/// Returns the time until the next check.
pub(super) async fn report(controller: &Controller, link: &Link, app: &App) -> Result<Duration> {
    if link.settings.access == ForgeAccess::Manual {
        return Ok(IDLE);
    }
    let client = controller.client().await?;
    let dashboard = store::dashboard::url(&client).await?;
    let (builds, previews) =
        (forge_statuses::list(&client, &link.id).await?, previews::list(&client, &link.id).await?);
    let skipped = store::forge_pushes::unreported_skip(&client, &link.id).await?;
    drop(client);
    let next = if builds.iter().all(|build| build.state.is_finished()) { IDLE } else { WATCH };
    let reporter = Reporter {
        link,
        app,
        dashboard,
        domain: controller.config().default_route_domain.as_deref().filter(|_| !app.private),
    };
    let mut due: Vec<_> = builds.into_iter().filter_map(|build| reporter.of_build(build)).collect();
    due.extend(previews.iter().filter_map(|preview| reporter.of_preview(preview)));
    due.extend(skipped.map(|commit| reporter.of_skipped_push(commit)));
    if due.is_empty() {
        return Ok(next);
    }
    if !link.progress.paused_for.is_zero() {
        let pause = link.progress.paused_for;
        let error = Failure::rate_limited(pause).message;
        store::forges::set_status_error(&controller.client().await?, &link.id, Some(&error))
            .await?;
        return Ok(pause);
    }
    let sent = send(controller, link, due).await;
    let error = match &sent {
        Ok(failure) => failure.as_ref().map(|failure| failure.message.as_str()),
        Err(error) => Some(error.message()),
    };
    store::forges::set_status_error(&controller.client().await?, &link.id, error).await?;
    Ok(match sent {
        Ok(Some(Failure { pause: Some(pause), .. })) => pause,
        Ok(Some(failure)) if failure.status == Some(403) => DENIED,
        Ok(failure) if failure.as_ref().is_none_or(Failure::is_final) => next,
        Ok(_) | Err(_) => RETRY,
    })
}

/// Returns why a status was not set. A status that the forge has refused for good is not sent again.
async fn send(
    controller: &Controller,
    link: &Link,
    due: Vec<(Subject, Status)>,
) -> Result<Option<Failure>> {
    let Some(api) = link.api(controller).await? else { return Ok(None) };
    let (mut refusal, mut denial) = (None, None);
    for (subject, status) in due {
        let pipeline =
            forge_statuses::pipeline(&controller.client().await?, &link.id, &status.commit).await?;
        match api.post_status(&status, pipeline).await {
            Ok(Some(id)) if Some(id) != pipeline => {
                forge_statuses::set_pipeline(
                    &controller.client().await?,
                    &link.id,
                    &status.commit,
                    id,
                )
                .await?;
            }
            Ok(_) => {}
            Err(failure) if failure.is_final() => refusal = Some(failure),
            // GitLab checks the rights for each branch, so the other statuses may succeed.
            Err(failure) if failure.status == Some(403) && api.kind == ForgeType::GitLab => {
                denial = Some(failure);
                continue;
            }
            Err(failure) => return Ok(Some(failure)),
        }
        let client = controller.client().await?;
        match subject {
            Subject::Build(id) => forge_statuses::record(&client, &id, status.state).await?,
            Subject::SkippedPush => {
                store::forge_pushes::set_skip_reported(&client, &link.id, &status.commit).await?
            }
            Subject::Preview(number, notice) => {
                previews::set_notice(&client, &link.id, number, &notice).await?
            }
        }
    }
    Ok(denial.or(refusal))
}

struct Reporter<'a> {
    link: &'a Link,
    app: &'a App,
    dashboard: Option<String>,
    domain: Option<&'a str>,
}

impl Reporter<'_> {
    fn of_build(&self, build: Unreported) -> Option<(Subject, Status)> {
        let Unreported { id, app, is_preview, state, failure, reported, commit, reference, .. } =
            build;
        if reported == Some(state) {
            return None;
        }
        let description = match (state, self.domain) {
            (BuildState::Queued, _) => "The build is queued".to_owned(),
            (BuildState::Running, _) => "Building and deploying".to_owned(),
            (BuildState::Succeeded, _) if build.is_over_budget => {
                "Deployed without a certificate: previews have used their weekly budget".to_owned()
            }
            (BuildState::Succeeded, Some(domain)) if is_preview => {
                format!("Deployed to {app}.{domain}")
            }
            (BuildState::Succeeded, _) => "Deployed".to_owned(),
            (BuildState::Failed, _) => failure.title().to_owned(),
            (BuildState::Canceled, _) => "The build was canceled".to_owned(),
            (BuildState::Superseded, _) => "A newer build replaced this one".to_owned(),
        };
        let url = self.dashboard.as_ref().map(|url| format!("{url}/apps/{app}/builds/{id}"));
        let fork_ref = Some(reference).filter(|it| !it.starts_with("refs/heads/"));
        let status = Status {
            commit: commit?,
            fork_ref,
            context: self.context(is_preview),
            state,
            description,
            url,
        };
        Some((Subject::Build(id), status))
    }

    /// Its state is a success, so that a required check passes.
    fn of_skipped_push(&self, commit: String) -> (Subject, Status) {
        let status = Status {
            commit,
            fork_ref: None,
            context: self.context(false),
            state: BuildState::Succeeded,
            description: SKIPPED.to_owned(),
            url: self
                .dashboard
                .as_ref()
                .map(|url| format!("{url}/apps/{}/repository", self.app.name)),
        };
        (Subject::SkippedPush, status)
    }

    fn of_preview(&self, preview: &previews::Stored) -> Option<(Subject, Status)> {
        let is_skipped = preview.request.watch == previews::Watch::Skipped;
        let description = match preview.state()? {
            PreviewState::Removed if is_skipped => SKIPPED,
            PreviewState::AwaitingApproval => "A deployer must approve this commit for a preview",
            PreviewState::Waiting if preview.error.is_some() => "The preview cannot be created yet",
            PreviewState::Waiting
            | PreviewState::Building
            | PreviewState::Deployed
            | PreviewState::Failed
            | PreviewState::Removed => return None,
        };
        let commit = preview.request.commit.clone();
        let notice = Some(format!("{commit} {description}"))
            .filter(|it| preview.notice.as_ref() != Some(it))?;
        let request_ref = self.link.settings.repository.request_ref(preview.number);
        let status = Status {
            commit,
            fork_ref: preview.request.is_fork().then_some(request_ref),
            context: self.context(true),
            state: if is_skipped { BuildState::Succeeded } else { BuildState::Queued },
            description: description.to_owned(),
            url: self
                .dashboard
                .as_ref()
                .map(|url| format!("{url}/apps/{}/previews", self.app.name)),
        };
        Some((Subject::Preview(preview.number, notice), status))
    }

    fn context(&self, is_preview: bool) -> String {
        format!("flynn/{}{}", self.app.name, if is_preview { "/preview" } else { "" })
    }
}
