//! The record of the push that a stored repository came from.
//!
//! A repository is stored right before its release is deployed: a push that cannot be stored deploys
//! nothing. Whether the deployment succeeded is then known to the controller alone, so whoever opens the
//! repository asks it, and takes back the refs of a push whose release never ran. This holds whatever was
//! killed meanwhile.

use std::time::{Duration, SystemTime};

use controller_api::{Client, DeploymentStatus};
use kit_http::ClientError;
use kit_ids::{AppId, ArtifactId, ReleaseId};
use tokio::time::Instant;

use crate::git::{Git, GitError};
use crate::updates::Update;

/// The record's name in the git directory.
pub(crate) const FILE: &str = "flynn-push";
/// A push deploys right after it has stored the repository. One without a deployment after so long failed.
const BEGINS_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Still later the controller may have forgotten the deployment, and the push counts.
const REMEMBERED: Duration = Duration::from_secs(24 * 3600);

/// What a push changed, and how to find out whether it is deployed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) slug: ArtifactId,
    pub(crate) time: SystemTime,
    pub(crate) updates: Vec<Update>,
}

impl Record {
    pub(crate) fn write(&self, git: &Git) -> std::io::Result<()> {
        let time = self.time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let head = format!("slug {}\ntime {}\n", self.slug, time.as_secs());
        let updates = self.updates.iter().map(|update| format!("{update}\n"));
        std::fs::write(path(git), head + &updates.collect::<String>())
    }

    /// The record, if the repository has one: those of older versions have none.
    pub(crate) fn read(git: &Git) -> Option<Self> {
        let text = std::fs::read_to_string(path(git)).ok()?;
        let mut lines = text.lines();
        let slug = lines.next()?.strip_prefix("slug ")?.parse().ok()?;
        let seconds = lines.next()?.strip_prefix("time ")?.parse().ok()?;
        let time = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))?;
        Some(Self { slug, time, updates: lines.filter_map(Update::parse).collect() })
    }

    /// Time since it was written; none when the clocks of two hosts differ.
    fn age(&self) -> Duration {
        self.time.elapsed().unwrap_or_default()
    }
}

fn path(git: &Git) -> std::path::PathBuf {
    git.directory.join(".git").join(FILE)
}

/// Takes back the refs of the last push, and its record, if it was not deployed.
pub(crate) async fn settle(controller: &Client, app: &AppId, git: &Git) -> Result<(), SettleError> {
    let Some(record) = Record::read(git) else { return Ok(()) };
    let looked_since = Instant::now();
    let is_deployed = loop {
        match is_deployed(controller, app, &record).await? {
            Some(known) => break known,
            None if record.age() > REMEMBERED => break true,
            None if predates_app(controller, app, &record).await? => {
                break !runs_another_commit(controller, app, &record).await?;
            }
            None if record.age().max(looked_since.elapsed()) > BEGINS_WITHIN => break false,
            None => tokio::time::sleep(POLL_INTERVAL).await,
        }
    };
    if is_deployed {
        return Ok(());
    }
    tracing::debug!(%app, slug = %record.slug, "the last push was not deployed: reverting its refs");
    take_back(git, &record.updates).await?;
    std::fs::remove_file(path(git)).map_err(SettleError::Disk)
}

/// Whether the push went to the app from which this one was restored. That app's deployments are not restored.
async fn predates_app(
    controller: &Client,
    app: &AppId,
    record: &Record,
) -> Result<bool, ClientError> {
    let created_at = controller.app(app.as_str()).await?.created_at;
    // The record has only whole seconds.
    let latest = record.time + Duration::from_secs(1);
    Ok(created_at.is_some_and(|created_at| latest <= SystemTime::from(created_at.0)))
}

/// Whether the current release names a commit that the push did not bring.
async fn runs_another_commit(
    controller: &Client,
    app: &AppId,
    record: &Record,
) -> Result<bool, ClientError> {
    let release = match controller.app_release(app.as_str()).await {
        Ok(release) => release,
        Err(error) if error.is_not_found() => return Ok(false),
        Err(error) => return Err(error),
    };
    let commit = release.meta.get("git.commit");
    Ok(commit.is_some_and(|commit| record.updates.iter().all(|update| update.new != *commit)))
}

/// Why it is not known what a repository holds.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettleError {
    #[error("cannot get the deployment status from the controller")]
    Controller(#[from] ClientError),
    #[error(transparent)]
    Git(#[from] GitError),
    #[error("cannot remove the record of the last push")]
    Disk(#[source] std::io::Error),
}

/// Whether a release with the push's slug runs, ran or is being deployed; none without any deployment.
async fn is_deployed(
    controller: &Client,
    app: &AppId,
    record: &Record,
) -> Result<Option<bool>, ClientError> {
    match controller.app_release(app.as_str()).await {
        Ok(current) if current.artifacts.contains(&record.slug) => return Ok(Some(true)),
        Ok(_) => {}
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error),
    }
    let releases = controller.app_releases(app.as_str()).await?;
    let of_push: Vec<ReleaseId> = releases
        .into_iter()
        .filter(|release| release.artifacts.contains(&record.slug))
        .filter_map(|release| release.id)
        .collect();
    let deployments = controller.deployments(app.as_str()).await?;
    let mut of_push = deployments
        .iter()
        .filter(|deployment| {
            deployment.new_release.as_ref().is_some_and(|release| of_push.contains(release))
        })
        .peekable();
    if of_push.peek().is_none() {
        return Ok(None);
    }
    Ok(Some(of_push.any(|deployment| deployment.status != Some(DeploymentStatus::Failed))))
}

/// Sets refs back that still are as the push left them. Created ones go first: they may stand where a deleted
/// one was.
pub(crate) async fn take_back(git: &Git, updates: &[Update]) -> Result<(), GitError> {
    let (created, changed): (Vec<_>, Vec<_>) = updates.iter().partition(|update| update.creates());
    for update in created {
        unless_changed(git.output(&["update-ref", "-d", &update.name, &update.new]).await)?;
    }
    for update in changed {
        let back = ["update-ref", &update.name, &update.old, &update.new];
        if !unless_changed(git.output(&back).await)? && !update.deletes() {
            // The old commit is gone where a repository had to be made smaller.
            unless_changed(git.output(&["update-ref", "-d", &update.name, &update.new]).await)?;
        }
    }
    Ok(())
}

/// Whether git did it: it refuses when the ref has another value than the push expected.
fn unless_changed(outcome: Result<Vec<u8>, GitError>) -> Result<bool, GitError> {
    match outcome {
        Ok(_) => Ok(true),
        Err(GitError::Failed { message, .. }) => {
            tracing::debug!(message, "cannot revert a ref");
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(".git")).unwrap();
        let git = Git {
            directory: dir.path().to_owned(),
            config: "none".into(),
            protocols: String::new(),
            path: String::new(),
        };
        assert_eq!(Record::read(&git), None);
        let (a, b) = ("a".repeat(40), "b".repeat(40));
        let updates = ["refs/heads/master", "refs/tags/x"].map(|name| Update {
            old: a.clone(),
            new: b.clone(),
            name: name.to_owned(),
        });
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let record = Record { slug: ArtifactId::random(), time, updates: updates.into() };
        record.write(&git).unwrap();
        assert_eq!(Record::read(&git), Some(record));
    }
}
