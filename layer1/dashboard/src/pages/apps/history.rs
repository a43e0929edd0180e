//! An app's builds and deployments as one list. A build and the deployment of its release are one entry.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{
    Build, BuildKind, BuildState, Client, Deployment, DeploymentStatus, Release, Timestamp,
};
use futures_util::future::join_all;

use super::{capitalized, release};
use crate::error::Result;
use crate::page::AppPage;
use crate::ui::{self, Badge, Tone};

pub(super) struct History {
    /// Sorted with the newest first.
    pub(super) entries: Vec<Entry>,
    /// The keys are the IDs.
    pub(super) releases: BTreeMap<String, Release>,
}

pub(super) struct Entry {
    pub(super) id: String,
    /// The release, or the build's number.
    pub(super) label: String,
    pub(super) title: String,
    pub(super) badge: Badge,
    pub(super) at: Option<Timestamp>,
    pub(super) commit: String,
    /// The author, the duration and the report of requests.
    pub(super) facts: Vec<String>,
    /// Why it failed, or what it waits for. See [`add_details`].
    pub(super) detail: String,
    /// The jobs that are replaced, and their total.
    pub(super) progress: Option<(usize, usize)>,
    pub(super) build: Option<Build>,
    pub(super) deployment: Option<Deployment>,
    /// Whether its release can replace the current one: as a rollback, or as a retry if it failed.
    pub(super) is_deployable: bool,
    /// The number of the release that it returns to, if it is a rollback.
    pub(super) rollback_to: Option<i64>,
}

impl History {
    pub(super) async fn load(page: &AppPage) -> Result<Self> {
        let (api, app) = (&page.api, &page.app.name);
        let (deployments, builds, releases) =
            tokio::try_join!(api.deployments(app), api.builds(app), api.app_releases(app))?;
        let releases =
            releases.into_iter().filter_map(|it| Some((it.id.as_ref()?.to_string(), it)));
        let mut history = Self { entries: Vec::new(), releases: releases.collect() };
        let mut by_release = BTreeMap::new();
        for (at, build) in builds.iter().enumerate().rev() {
            by_release.extend(build.release.clone().map(|release| (release, at)));
        }
        let mut builds: Vec<_> = builds.into_iter().map(Some).collect();
        // A build belongs to the first deployment of its release.
        for deployment in deployments.into_iter().rev() {
            let at = deployment.new_release.as_ref().and_then(|release| by_release.get(release));
            let entry = history.of_deployment(deployment, at.and_then(|at| builds[*at].take()));
            history.entries.push(entry);
        }
        history.entries.extend(builds.into_iter().flatten().map(Entry::of_build));
        history.entries.sort_by_key(|entry| std::cmp::Reverse(entry.at.map(|at| at.0)));
        history.mark_releases(page);
        Ok(history)
    }

    pub(super) fn release(&self, id: Option<&impl ToString>) -> Option<&Release> {
        self.releases.get(&id?.to_string())
    }

    /// The latest deployment, unless it has succeeded or was canceled.
    pub(super) fn take_unapplied(&mut self) -> Option<Entry> {
        let at = self.entries.iter().position(|entry| entry.deployment.is_some())?;
        let deployment = self.entries[at].deployment.as_ref()?;
        let is_unapplied = deployment.status != Some(DeploymentStatus::Complete)
            && deployment.cancellation.is_none();
        (is_unapplied && deployment.restart.is_none()).then(|| self.entries.remove(at))
    }

    fn of_deployment(&self, deployment: Deployment, build: Option<Build>) -> Entry {
        let (old, new) = (
            self.release(deployment.old_release.as_ref()),
            self.release(deployment.new_release.as_ref()),
        );
        let meta = |key: &str| new.and_then(|it| it.meta.get(key)).map_or("", String::as_str);
        let is_new_code = new.map(|it| &it.artifacts) != old.map(|it| &it.artifacts);
        let (mut author, mut commit) = ("", "");
        // Earlier versions did not record rollbacks.
        let older = new.filter(|new| old.is_some_and(|old| old.number > new.number));
        let rollback_to =
            deployment.rollback.as_ref().map(|it| it.target).or(older.map(|it| it.number));
        let title = match (&deployment.restart, new) {
            (Some(restart), _) if restart.target.is_empty() => "Restart of all jobs".to_owned(),
            (Some(restart), _) => format!("Restart of {}", restart.target),
            (None, _) if rollback_to.is_some() => {
                author = deployment.rollback.as_ref().map_or("", |it| &it.author);
                let from = old.map(|old| format!(" from {}", old.label())).unwrap_or_default();
                format!("Rollback{from} to v{}", rollback_to.unwrap_or_default())
            }
            (None, None) => build.as_ref().map_or("Deleted release".to_owned(), build_title),
            (None, Some(new)) => {
                author = &new.author;
                commit = if is_new_code { meta("git.commit") } else { "" };
                let message = new.commit_message().filter(|it| is_new_code && !it.is_empty());
                match &build {
                    Some(build) => build_title(build),
                    None => message.cloned().unwrap_or_else(|| release::description(new)),
                }
            }
        };
        let started = build.as_ref().map(|build| build.created_at).or(deployment.created_at);
        // The release of a push names who pushed, whereas a commit can name anybody.
        let unattended = build.as_ref().filter(|build| !build.is_of_push() || author.is_empty());
        let mut facts = unattended.map_or_else(|| by(author), people);
        if let Some(new) = new.filter(|_| rollback_to.is_some() && is_new_code) {
            commit = meta("git.commit");
            facts.splice(..0, new.commit_subject().map(ui::plain));
        }
        facts.extend(duration(started, deployment.finished_at));
        facts.extend(deployment.requests.and_then(|requests| requests.sentence()));
        facts.extend(deployment.warnings.iter().map(|text| format!("Warning: {text}")));
        let is_canceled = deployment.cancellation.is_some();
        Entry {
            id: deployment.id.as_ref().map(ToString::to_string).unwrap_or_default(),
            label: new.map(Release::label).unwrap_or_default(),
            title: ui::plain(title),
            badge: match (deployment.status, deployment.restart.is_some()) {
                (Some(DeploymentStatus::Failed), _) if is_canceled => {
                    Tone::Neutral.badge("Canceled")
                }
                (Some(DeploymentStatus::Failed), _) => Tone::Danger.badge("Failed"),
                (Some(DeploymentStatus::Complete), true) => Tone::Neutral.badge("Restarted"),
                (Some(DeploymentStatus::Complete), false) => Tone::Neutral.badge("Replaced"),
                _ if is_canceled => Tone::Busy.badge("Canceling"),
                (_, true) => Tone::Busy.badge("Restarting"),
                (_, false) => Tone::Busy.badge("Deploying"),
            },
            at: deployment.created_at,
            commit: short_commit(commit),
            facts,
            detail: String::new(),
            progress: None,
            build,
            deployment: Some(deployment),
            is_deployable: false,
            rollback_to,
        }
    }

    /// Marks the current release's latest entry, and the targets for a rollback. A release is offered at the entry that
    /// introduced it, so that the numbers in the list only rise.
    fn mark_releases(&mut self, page: &AppPage) {
        let mut seen = BTreeSet::new();
        let introduced = self.entries.iter().filter(|it| {
            let is_complete = |it: &Deployment| {
                it.restart.is_none() && it.status == Some(DeploymentStatus::Complete)
            };
            it.has_own_number() && it.deployment.as_ref().is_some_and(is_complete)
        });
        let introduced: BTreeSet<_> = introduced.map(|entry| entry.label.clone()).collect();
        let mut has_current = false;
        for entry in &mut self.entries {
            let Some(deployment) = entry.deployment.as_ref().filter(|it| it.restart.is_none())
            else {
                continue;
            };
            let Some(id) = &deployment.new_release else { continue };
            let has_code =
                self.releases.get(id.as_str()).is_some_and(|it| !it.artifacts.is_empty());
            let is_current = page.app.release.as_ref() == Some(id);
            match deployment.status {
                Some(DeploymentStatus::Complete) if is_current && !has_current => {
                    has_current = true;
                    entry.badge = Tone::Success.badge("Current");
                }
                Some(DeploymentStatus::Complete)
                    if !entry.has_own_number() && introduced.contains(&entry.label) => {}
                Some(DeploymentStatus::Complete) if !seen.insert(id.to_string()) => {}
                Some(DeploymentStatus::Complete) if is_current => {
                    entry.badge = Tone::Neutral.badge("Restored");
                }
                Some(DeploymentStatus::Complete) => entry.is_deployable = has_code,
                // Only a redeployment runs the release command again.
                Some(DeploymentStatus::Failed) if has_failed_command(entry.build.as_ref()) => {}
                // An older release would undo the changes that were made since.
                Some(DeploymentStatus::Failed) if deployment.old_release == page.app.release => {
                    entry.is_deployable = has_code && !is_current && seen.insert(id.to_string());
                }
                Some(_) | None => {}
            }
        }
    }
}

impl Entry {
    pub(super) fn of_build(build: Build) -> Self {
        let mut facts = people(&build);
        facts.extend(duration(build.started_at, build.finished_at));
        Self {
            id: build.id.clone(),
            label: format!("#{}", build.number),
            title: ui::plain(build_title(&build)),
            badge: build_badge(build.state),
            at: Some(build.created_at),
            commit: short_commit(&build.commit),
            facts,
            detail: if build.state == BuildState::Failed {
                capitalized(&build.error)
            } else {
                String::new()
            },
            progress: None,
            build: Some(build),
            deployment: None,
            is_deployable: false,
            rollback_to: None,
        }
    }

    /// False for a rollback that has deployed an earlier release as it is.
    pub(super) fn has_own_number(&self) -> bool {
        !self.label.is_empty() && self.rollback_to.is_none_or(|to| self.label != format!("v{to}"))
    }

    pub(super) fn is_busy(&self) -> bool {
        self.badge.tone == Tone::Busy
    }

    pub(super) fn is_failed(&self) -> bool {
        self.badge.tone == Tone::Danger
            || self
                .deployment
                .as_ref()
                .is_some_and(|it| it.status == Some(DeploymentStatus::Failed))
    }

    pub(super) fn is_cancelable(&self) -> bool {
        self.is_busy() && self.deployment.as_ref().is_some_and(|it| it.cancellation.is_none())
    }

    /// The page with its output, below the app's path.
    pub(super) fn path(&self) -> String {
        self.build
            .as_ref()
            .map_or("/deployments".to_owned(), |build| format!("/builds/{}", build.number))
    }

    async fn add_detail(&mut self, api: &Client, app: &str) -> Option<()> {
        let deployment = self.deployment.as_ref().filter(|_| self.is_busy() || self.is_failed())?;
        let id = deployment.id.as_ref()?;
        let is_starting = self.is_cancelable();
        let jobs = async { if is_starting { api.jobs(app).await.ok() } else { None } };
        let (event, jobs) = tokio::join!(api.last_deployment_event(app, id), jobs);
        self.progress = jobs.map(|jobs| deployment.progress(&jobs)).filter(|(_, total)| *total > 0);
        self.detail = capitalized(&event.ok()??.error);
        Some(())
    }
}

/// Requests the progress or the failure of the deployments among these entries. They stay without it if that fails.
pub(super) async fn add_details(page: &AppPage, entries: &mut [Entry]) {
    let mut requests = Vec::new();
    for entry in entries {
        requests.push(entry.add_detail(&page.api, &page.app.name));
    }
    join_all(requests).await;
}

pub(super) fn build_badge(state: BuildState) -> Badge {
    match state {
        BuildState::Queued => Tone::Busy.badge("Queued"),
        BuildState::Running => Tone::Busy.badge("Building"),
        BuildState::Succeeded => Tone::Success.badge("Deployed"),
        BuildState::Failed => Tone::Danger.badge("Failed"),
        BuildState::Canceled => Tone::Neutral.badge("Canceled"),
        BuildState::Superseded => Tone::Neutral.badge("Superseded"),
    }
}

fn has_failed_command(build: Option<&Build>) -> bool {
    build.and_then(|build| build.failure.as_ref()).is_some_and(|it| it.process_type == "release")
}

fn build_title(build: &Build) -> String {
    match build.kind {
        BuildKind::Archive => "Uploaded source code".to_owned(),
        BuildKind::Git if !build.message.is_empty() => build.message.clone(),
        BuildKind::Git | BuildKind::Image => build.source.clone(),
    }
}

fn people(build: &Build) -> Vec<String> {
    by(if build.author.is_empty() { &build.requested_by } else { &build.author })
}

fn by(name: &str) -> Vec<String> {
    if name.is_empty() { Vec::new() } else { vec![format!("by {}", ui::plain(name))] }
}

fn duration(start: Option<Timestamp>, end: Option<Timestamp>) -> Option<String> {
    let seconds = u64::try_from((end?.0 - start?.0).num_seconds()).ok()?;
    (seconds > 0).then(|| format!("took {}", ui::duration(seconds)))
}

fn short_commit(commit: &str) -> String {
    ui::plain(commit).chars().take(7).collect()
}
