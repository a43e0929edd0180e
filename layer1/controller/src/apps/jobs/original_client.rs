//! One-off jobs that the original client runs in the platform's images, which differ from the original's.

use controller_api::{App, NewJob, Partition, Release};
use kit_pg::GenericClient;

use crate::error::{Error, Result, optional};
use crate::store;

const BLOB_STORE: &str = "blobstore";
pub const BLOB_STORE_URL: &str = "http://blobstore.discoverd";

/// Returns the app, release and request to run in place of the given ones.
///
/// `export` and `import` transfer layers with `curl` in the blob store's release. That image has no `curl`, and the
/// store requires its key and a system job, so the file job of this version's client runs instead. Nothing else of
/// the request is used, since the job gets the key.
pub(super) async fn adapt(
    db: &impl GenericClient,
    app: App,
    release: Release,
    request: NewJob,
) -> Result<(App, Release, NewJob)> {
    if is_cluster_backup(&app, &request) {
        return Err(Error::invalid(
            "this client cannot back up this cluster: its backup could not be restored. Run `flynn cluster backup` \
             with the client of the cluster's version",
        ));
    }
    if request.args.first().is_none_or(|program| program != "curl") {
        return Ok((app, release, request));
    }
    let owner = optional(store::apps::find(db, BLOB_STORE).await)?;
    let Some(owner) = owner.filter(|owner| owner.is_system() && owner.id == release.app_id) else {
        return Ok((app, release, request));
    };
    let args = file_job(&request.args).ok_or_else(|| {
        Error::invalid(
            "the blob store's image has no curl: only the layer transfers of `flynn export` and `flynn import` \
             are supported",
        )
    })?;
    // The given release could have any image, and an old one may lack the file job.
    let current = owner.release.as_ref().map_or("", |id| id.as_str());
    let release = store::releases::find(db, current).await?;
    let job = NewJob {
        release: release.id.clone(),
        release_env: true,
        disable_log: true,
        partition: Some(Partition::System),
        args,
        ..NewJob::default()
    };
    Ok((owner, release, job))
}

/// Whether the job is the first dump of the original's `flynn cluster backup`. `flynn run` sets no partition.
fn is_cluster_backup(app: &App, request: &NewJob) -> bool {
    app.name == "postgres"
        && request.partition == Some(Partition::Background)
        && request.args.iter().any(|arg| arg.contains("pg_dumpall"))
}

/// The file job's command for a `curl` command that downloads or uploads one layer or manifest.
pub fn file_job(curl: &[String]) -> Option<Vec<String>> {
    let has = |words: &[&str]| curl.iter().any(|arg| words.contains(&arg.as_str()));
    let name = curl.iter().find_map(|arg| arg.strip_prefix(BLOB_STORE_URL))?;
    let file = name.strip_prefix("/slugs/").or_else(|| name.strip_prefix("/tarreceive/"))?;
    let layer = || file.strip_prefix("layers/")?.strip_suffix(".squashfs");
    let id = layer().or_else(|| file.strip_prefix("images/")?.strip_suffix(".json"))?;
    if id.is_empty() || !id.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return None;
    }
    let method = curl.iter().enumerate().find_map(|(at, arg)| match arg.as_str() {
        "-X" | "--request" => curl.get(at + 1).map(String::as_str),
        arg => arg.strip_prefix("-X"),
    });
    let command = match method.unwrap_or(if has(&["-T", "--upload-file"]) { "PUT" } else { "GET" })
    {
        "GET" => "get",
        "PUT" => "put",
        _ => return None,
    };
    let mut args = vec!["/bin/flynn-component", "file", command, name];
    args.extend(has(&["-i", "--include"]).then_some("--include"));
    Some(args.into_iter().map(str::to_owned).collect())
}
