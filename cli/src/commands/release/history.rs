//! `flynn release`: lists an app's releases with their status, commit, author, number and description.

use std::collections::BTreeSet;

use controller_api::{Deployment, DeploymentStatus, Release};
use kit_ids::ReleaseId;
use kit_terminal::Table;

use super::secrets;
use crate::context::Context;
use crate::deploy::{self, release_id};
use crate::error::Result;
use crate::lossless::Lossless;
use crate::render::{self, age};

/// Length of an abbreviated commit hash.
const SHORT_HASH: usize = 10;

pub(super) async fn json(reveal: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let mut releases: Vec<Lossless<Release>> = controller.app_releases_as(&app).await?;
    let values = releases.iter_mut().map(|release| &mut release.value).collect();
    secrets::hide(&controller, values, reveal, context).await?;
    context.json(&releases)
}

pub(super) async fn list(quiet: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let releases = controller.app_releases(&app).await?;
    if quiet {
        return context
            .print(&releases.iter().map(|release| release_id(release) + "\n").collect::<String>());
    }
    let current = deploy::current(&controller, &app).await?.and_then(|release| release.id);
    let deployments = controller.deployments(&app).await?;
    let history = History { releases, current, deployments };
    context.table(&history.table(context.is_terminal()))
}

#[derive(Debug)]
pub struct History {
    pub releases: Vec<Release>,
    pub current: Option<ReleaseId>,
    pub deployments: Vec<Deployment>,
}

impl History {
    /// Scripts count columns, so the optional ones appear only if they are informative.
    pub fn table(&self, is_terminal: bool) -> Table {
        let has = |key: &str| self.releases.iter().any(|release| release.meta.contains_key(key));
        let has_commits = has("git.commit");
        let has_authors = self.releases.iter().any(|release| !release.author.is_empty());
        let has_status = self.releases.len() > 1 || has_commits;
        let has_subjects = self.releases.iter().any(|release| release.commit_subject().is_some());
        let columns = [
            ("Release", is_terminal),
            ("ID", !is_terminal),
            ("Created", true),
            ("Status", has_status),
            ("Commit", has_commits),
            ("Subject", is_terminal && has_subjects),
            ("Author", has_authors),
            ("Number", !is_terminal),
            ("Description", true),
        ];
        let failed = self.failed();
        let rows = self.releases.iter().map(|release| {
            let status = match &release.id {
                id if *id == self.current => "current",
                Some(id) if failed.contains(id) => "failed",
                Some(_) | None => "",
            };
            let meta = |key: &str| release.meta.get(key).cloned().unwrap_or_default();
            let commit = meta("git.commit").chars().take(SHORT_HASH).collect();
            let created = age(release.created_at);
            let author = release.author.clone();
            [
                release.label(),
                release_id(release),
                created,
                status.to_owned(),
                commit,
                release.commit_subject().unwrap_or_default(),
                if is_terminal && author.is_empty() { "unknown".to_owned() } else { author },
                release.label(),
                release.description.clone(),
            ]
        });
        let columns = columns.map(|(text, is_shown)| (render::title(text, is_terminal), is_shown));
        render::table(columns, rows)
    }

    /// Releases whose deployments all failed.
    fn failed(&self) -> BTreeSet<&ReleaseId> {
        let with = |status| {
            let ended =
                self.deployments.iter().filter(move |deployment| deployment.status == Some(status));
            ended.filter_map(|deployment| deployment.new_release.as_ref()).collect::<BTreeSet<_>>()
        };
        &with(DeploymentStatus::Failed) - &with(DeploymentStatus::Complete)
    }
}
