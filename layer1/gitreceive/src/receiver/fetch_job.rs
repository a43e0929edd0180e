//! Gets a commit of another server's repository through a job of the app: gitreceive is a system job, and must not
//! connect to addresses that users choose. The job's pack file is checked like that of a push.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::process::Stdio;
use std::time::Duration;

use controller_api::{FailureKind, NewJob, Requester};
use host_api::frame::ClientFrame;
use kit_http::Upgraded;
use kit_ids::ArtifactId;
use kit_units::Bytes;
use slug::{FetchRequest, FetchResult};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader, DuplexStream};
use tokio::time::timeout;

use super::access::Access;
use super::attached::{JobError, listen, send};
use super::build::{self, BuildError};
use super::stack;
use super::{ReceiveError, fetching, target};
use crate::git::Git;
use crate::settings::Settings;
use crate::terminal::Terminal;

const TIMEOUT: Duration = Duration::from_secs(600);
const MAX_HEADER: u64 = 16 << 10;
const UNREACHABLE_HINT: &str = "the git server is unreachable: check the host name and port in the URL, and that the \
     server is up and accepts connections from the cluster";

/// What to fetch, and where to put it.
pub(crate) struct Fetch<'a> {
    pub(crate) app: &'a str,
    pub(crate) requester: &'a Requester,
    pub(crate) request: FetchRequest,
    /// Its directory is empty, and gets the repository.
    pub(crate) git: &'a Git,
    /// The size limit of the pack file.
    pub(crate) limit: Bytes,
}

/// Returns the commit, and the `known_hosts` line of a server that was not known.
pub(crate) async fn run(
    settings: &Settings,
    fetch: Fetch<'_>,
    shutdown: Pin<&mut impl Future<Output = ()>>,
) -> Result<(String, String), ReceiveError> {
    let access = Access::new(settings.controller()?, Some(fetch.requester), fetch.app);
    let (app, url, job) = (fetch.app, fetch.request.url.clone(), ArtifactId::random());
    let result = tokio::select! {
        () = shutdown => Err(ReceiveError::Cancelled),
        () = access.lost() => Err(ReceiveError::Cancelled),
        fetched = timeout(TIMEOUT, start(settings, &access, fetch, &job)) => fetched.unwrap_or_else(|_| {
            Ok(FetchResult::Failed(format!("it took more than {} minutes", TIMEOUT.as_secs() / 60)))
        }),
    };
    let failed = |kind, reason, hint| ReceiveError::Fetch { url, reason, kind, hint };
    let error = match result {
        Ok(FetchResult::Fetched { commit, new_host }) => return Ok((commit, new_host)),
        Ok(FetchResult::Failed(reason)) => failed(FailureKind::Other, reason, ""),
        Ok(FetchResult::Unreachable(reason)) => {
            failed(FailureKind::Other, reason, UNREACHABLE_HINT)
        }
        Ok(FetchResult::NoAccess(reason)) => failed(FailureKind::RepositoryNotFound, reason, ""),
        Ok(FetchResult::NoReference(reason)) => failed(FailureKind::BranchNotFound, reason, ""),
        Err(error) => access.explain(error).await,
    };
    drop(timeout(build::STOPPING, build::stop(&access.platform, app, &job)).await);
    Err(error)
}

async fn start(
    settings: &Settings,
    access: &Access,
    mut fetch: Fetch<'_>,
    job: &ArtifactId,
) -> Result<FetchResult, ReceiveError> {
    let release = target(&access.controller, fetch.app).await?.release;
    let pinned = release.as_ref().and_then(|release| release.env.get(fetching::HOSTS));
    let request = &mut fetch.request;
    match pinned.filter(|hosts| !hosts.trim().is_empty()) {
        Some(hosts) => (request.known_hosts, request.is_strict) = (hosts.clone(), true),
        None => request.known_hosts.push_str(settings.ssh().1.unwrap_or_default()),
    }
    let mut env: BTreeMap<_, _> =
        settings.build_env().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    env.extend(build::cluster_ca(&access.platform).await);
    env.insert(slug::FETCH_VARIABLE.to_owned(), "true".to_owned());
    env.insert("SLUG_IMAGE_ID".to_owned(), job.to_string());
    let image = stack::builder(settings).map_err(BuildError::Image)?;
    let mut new_job =
        NewJob { artifacts: vec![image], env, ..build::job(settings, release.as_ref(), job)? };
    new_job.meta.insert(controller_api::META_FETCH.to_owned(), "true".to_owned());
    let connection = access.platform.run_job_attached(fetch.app, &new_job).await;
    converse(connection.map_err(BuildError::Start)?, &fetch)
        .await
        .map_err(super::failure::from_build)
}

async fn converse(connection: Upgraded, fetch: &Fetch<'_>) -> Result<FetchResult, BuildError> {
    let (reader, mut writer) = tokio::io::split(connection);
    let request = serde_json::to_vec(&fetch.request);
    let request = request.map_err(|error| BuildError::Source(error.into()))?;
    for bytes in [request, Vec::new()] {
        send(&mut writer, &ClientFrame::Stdin(bytes.into())).await.map_err(JobError::Connection)?;
    }
    let (to_index, from_job) = tokio::io::duplex(64 << 10);
    let listening = async { listen(reader, &mut Terminal::with_data_to(to_index)).await };
    let (exit, result) = tokio::join!(listening, index(from_job, fetch));
    exit?;
    Ok(result.unwrap_or_else(FetchResult::Failed))
}

/// Reads the job's output into a new repository.
async fn index(output: DuplexStream, fetch: &Fetch<'_>) -> Result<FetchResult, String> {
    let (mut output, mut header) = (BufReader::new(output), String::new());
    drop((&mut output).take(MAX_HEADER).read_line(&mut header).await);
    let invalid = || "the fetch job returned an invalid result".to_owned();
    let result = serde_json::from_str(&header).map_err(|_| invalid())?;
    let FetchResult::Fetched { commit, .. } = &result else { return Ok(result) };
    let is_id = commit.len() == 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_id || fetch.request.commit.as_ref().is_some_and(|wanted| wanted != commit) {
        return Err(invalid());
    }
    let (git, text) = (fetch.git, |error: std::io::Error| error.to_string());
    git.output(&["init", "--quiet"]).await.map_err(|error| error.to_string())?;
    std::fs::write(git.directory.join(".git/shallow"), format!("{commit}\n")).map_err(text)?;
    let mut command = git.command(["index-pack", "--stdin", &crate::directories::strict_option()]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(text)?;
    let (stdin, mut pack) = (child.stdin.take(), output.take(fetch.limit.0));
    let copying = async {
        if let Some(mut stdin) = stdin {
            // If git stops reading, its status says why.
            drop(tokio::io::copy(&mut pack, &mut stdin).await);
        }
    };
    let done = tokio::join!(copying, child.wait_with_output()).1.map_err(text)?;
    if pack.limit() == 0 {
        return Err(format!("the commit's files are larger than {}", fetch.limit.rounded()));
    }
    if !done.status.success() {
        let reason = String::from_utf8_lossy(&done.stderr);
        return Err(format!(
            "git rejected its objects: {}",
            reason.lines().next().unwrap_or_default()
        ));
    }
    Ok(result)
}
