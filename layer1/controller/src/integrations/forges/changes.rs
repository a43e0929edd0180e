//! Finds the files that commits change, and with them whether a push or a pull request needs a build.

use controller_api::{App, ForgeType};
use http::Method;
use kit_pg::GenericClient;
use serde_json::Value;

use super::api::RepositoryApi;
use super::watch;
use crate::apps::releases::redeploy;
use crate::error::Result;
use crate::state::Controller;
use crate::store;
use crate::store::forges::Link;

/// What a commit is compared with.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Base {
    /// The other commit itself, so that the commits which a forced push has dropped count too.
    Commit,
    /// The last ancestor that it has in common with the other commit.
    CommonAncestor,
}

/// The deployed commit, if the branch's head has the same watched files. `head` is `None` without access to the API.
pub(super) async fn deployed_equivalent(
    controller: &Controller,
    link: &Link,
    app: &App,
    head: Option<&str>,
) -> Result<Option<String>> {
    if link.settings.watch_paths.is_empty() {
        return Ok(None);
    }
    let Some(deployed) = deployed_commit(&controller.client().await?, link, app).await? else {
        return Ok(None);
    };
    let skipped = link.progress.skipped.as_ref().filter(|(base, _)| *base == deployed);
    let base = skipped.map_or(&deployed, |(_, commit)| commit);
    let is_same = match head {
        Some(head) => {
            head == base || is_unwatched(controller, link, base, head, Base::Commit).await
        }
        None => link.progress.unwatched_since.as_ref() == Some(base),
    };
    Ok(is_same.then_some(deployed))
}

/// The commit that the app runs, unless a build is under way, has failed, or was rolled back.
async fn deployed_commit(
    db: &impl GenericClient,
    link: &Link,
    app: &App,
) -> Result<Option<String>> {
    let built = store::forge_pushes::built_commit(db, &link.app).await?;
    if app.is_project_app() {
        return Ok(built);
    }
    let running = redeploy::source(db, app).await?.filter(|source| source.is_deployed);
    Ok(built.filter(|commit| running.is_some_and(|source| source.commit == *commit)))
}

/// Whether the forge reports that a pull request with this head changes no watched file.
pub(crate) async fn is_request_unwatched(controller: &Controller, link: &Link, head: &str) -> bool {
    if link.settings.watch_paths.is_empty() {
        return false;
    }
    let Some(base) = super::sync::head(controller, link).await else { return false };
    is_unwatched(controller, link, &base, head, Base::CommonAncestor).await
}

async fn is_unwatched(
    controller: &Controller,
    link: &Link,
    base: &str,
    head: &str,
    mode: Base,
) -> bool {
    let Ok(Some(api)) = link.api(controller).await else { return false };
    let files = api.changed_files(base, head, mode).await;
    files.is_some_and(|files| watch::ignores(&link.settings.watch_paths, &files))
}

impl RepositoryApi {
    /// `None` unless the list is complete. A renamed file is listed with both names.
    async fn changed_files(&self, base: &str, head: &str, mode: Base) -> Option<Vec<String>> {
        let get = async |path: String| {
            self.call::<Value>("compare commits", Method::GET, &path, Value::Null).await.ok()
        };
        let is_direct = mode == Base::Commit;
        match self.kind {
            ForgeType::GitHub => {
                let found = get(format!("/compare/{base}...{head}?per_page=1")).await?;
                let files = names(&found["files"], &["filename", "previous_filename"]);
                files.filter(|_| !is_direct || found["status"] == "ahead")
            }
            ForgeType::GitLab => {
                let found =
                    get(format!("/repository/compare?from={base}&to={head}&straight={is_direct}"))
                        .await?;
                names(&found["diffs"], &["new_path", "old_path"])
                    .filter(|_| found["compare_timeout"] == false)
            }
            ForgeType::Gitea => {
                if is_direct
                    && get(format!("/compare/{head}...{base}")).await?["total_commits"] != 0
                {
                    return None;
                }
                let found = get(format!("/compare/{base}...{head}")).await?;
                let commits = found["commits"]
                    .as_array()
                    .filter(|all| found["total_commits"] == all.len())?;
                if is_direct && !descends_by_first_parents(commits, base, head) {
                    return None;
                }
                let lists = commits.iter().map(|commit| names(&commit["files"], &["filename"]));
                Some(lists.collect::<Option<Vec<_>>>()?.concat())
            }
        }
    }
}

/// Gitea lists the files of a merge against its first parent, so only such a chain has all changes since `base`.
pub fn descends_by_first_parents(commits: &[Value], base: &str, head: &str) -> bool {
    let parent =
        |id: &str| commits.iter().find(|it| it["sha"] == id)?["parents"][0]["sha"].as_str();
    std::iter::successors(Some(head), |id| parent(id)).take(commits.len() + 1).any(|id| id == base)
}

/// The values of these fields in a list of files, of which each must have one.
fn names(files: &Value, fields: &[&str]) -> Option<Vec<String>> {
    let of_file = |file: &Value| {
        let mut names: Vec<_> =
            fields.iter().filter_map(|field| file[field].as_str()).map(str::to_owned).collect();
        names.dedup();
        (!names.is_empty()).then_some(names)
    };
    Some(files.as_array()?.iter().map(of_file).collect::<Option<Vec<_>>>()?.concat())
}
