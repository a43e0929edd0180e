//! Runtimes for an app's first build, installed once for all apps (docs/adr/0003-runtimes-are-layers.md).
//!
//! An installation job belongs to the `gitreceive` app, so no team can enter it, and gets nothing from the pushed app
//! but a [`RuntimeRequest`]. Only the results of such jobs enter the index, each under its own request.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use controller_api::NewJob;
use futures_util::stream;
use host_api::frame::ClientFrame;
use kit_artifact::{Architecture, Layer};
use kit_clock::{Clock as _, SystemClock};
use kit_diagnostics::with_causes;
use kit_ids::{AppId, ArtifactId};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use slug::RuntimeRequest;

use super::attached::{listen, send};
use super::build::{self, BuildError};
use super::method::Method;
use super::runtimes::{Mounts, layer_path};
use super::{ReceiveError, StageContext, defaults, release, stack, token};
use crate::blobs::{Blobs, Stored, Version};
use crate::source::Source;
use crate::terminal::Terminal;

/// The index, a JSON list of entries with the newest first. Builds and hosts cannot access this directory.
const INDEX: &str = "/repos/runtimes.json";
const MAX_ENTRIES: usize = 100;
/// How often the index is written if other pushes change it meanwhile.
const ATTEMPTS: usize = 3;
/// An older entry is checked for a newer release before it is used.
const MAX_AGE: Duration = Duration::from_secs(24 * 3600);
/// The time limit of an installation job, in seconds.
const TIME_LIMIT: u32 = 600;
const MAX_FILE: u64 = 1 << 20;
/// The system app that installation jobs belong to.
const INSTALLER: &str = "gitreceive";

/// Suffixes of the variables with which an app selects its own buildpack or its own source of runtimes.
const OWN_SOURCE: [&str; 7] = [
    "BUILDPACK_URL",
    "_MIRROR",
    "PROXY",
    "GOSUMDB",
    "GOVERSION",
    "PIP_INDEX_URL",
    "RUSTUP_DIST_SERVER",
];

type Runtime = slug::SharedRuntime<Layer>;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Entry {
    request: RuntimeRequest,
    /// A digest of the build image's ID and the operator's build settings.
    settings: String,
    /// The index is part of backups, which can be restored on another architecture.
    #[serde(default)]
    architecture: Architecture,
    /// Seconds since the epoch.
    checked_at: u64,
    runtimes: Vec<Runtime>,
}

impl Entry {
    fn has_key_of(&self, other: &Self) -> bool {
        self.request == other.request
            && self.settings == other.settings
            && self.architecture == other.architecture
    }
}

/// The shared runtime that this build should start with. An app with a slug has its own runtimes, and a fork's preview
/// must not use the operator's mirrors. The default version of a shared runtime is that of a new app, which a preview
/// with its parent's `defaults` may not get.
pub(super) fn request(
    context: &StageContext<'_>,
    source: &Source,
    defaults: &str,
) -> Option<RuntimeRequest> {
    let env = context.env();
    let read =
        |name: &str| Some(slug::decode_lossy(&source.read_file(&env, name, MAX_FILE).ok()??));
    let is_own_source =
        |name: &String| OWN_SOURCE.iter().any(|end| name.to_ascii_uppercase().ends_with(end));
    let is_eligible = context.method == Method::Buildpack
        && !context.target.release.as_ref().is_some_and(release::is_of_slug)
        && !context.target.app.is_fork_preview()
        && !env.keys().any(is_own_source)
        && context.app_json.buildpacks.is_empty()
        && read(".buildpacks").is_none();
    let request = is_eligible.then(|| RuntimeRequest::predict(read)).flatten();
    request.filter(|request| !request.version.is_empty() || defaults == defaults::current())
}

/// Installs the runtime unless the index has it, and lets the app use its layers. After an error, the build installs
/// the runtime itself.
pub(super) async fn mounts(
    context: &StageContext<'_>,
    request: RuntimeRequest,
    terminal: &mut Terminal,
) -> Mounts {
    let mounts = async {
        let (blobs, app) = (context.settings.blobs()?, &context.target.id);
        let runtimes = find_or_install(context, &blobs, request, terminal).await?;
        for runtime in &runtimes {
            let path = format!("/uploads/{app}{}", layer_path(&runtime.layer));
            blobs
                .put(&path, stream::empty(), &Version::Missing)
                .await
                .map_err(ReceiveError::Slug)?;
        }
        mount(context, app, runtimes).await
    };
    mounts.await.unwrap_or_else(|error| {
        tracing::info!(error = with_causes(&error), "cannot provide a shared runtime");
        Mounts::default()
    })
}

async fn mount(
    context: &StageContext<'_>,
    app: &AppId,
    shared: Vec<Runtime>,
) -> Result<Mounts, ReceiveError> {
    let layers = |is_tool: bool| {
        let runtimes = shared.iter().filter(|runtime| runtime.is_tool == is_tool);
        runtimes.map(|runtime| runtime.layer.clone()).collect()
    };
    let mounts = Mounts::new(context, app, layers(true), layers(false)).await?;
    Ok(Mounts { shared, ..mounts })
}

async fn find_or_install(
    context: &StageContext<'_>,
    blobs: &Blobs,
    request: RuntimeRequest,
    terminal: &mut Terminal,
) -> Result<Vec<Runtime>, ReceiveError> {
    let image = stack::builder(context.settings).map_err(BuildError::Image)?;
    let env: BTreeMap<_, _> = context.settings.build_env().collect();
    let settings = hex::encode(Sha256::digest(format!("{image} {env:?}")));
    let now = SystemClock::start().wall().since_epoch().as_secs();
    let mut entry = Entry {
        request,
        settings,
        architecture: Architecture::NATIVE,
        checked_at: now,
        runtimes: Vec::new(),
    };
    let (_, index) = read_index(blobs).await?;
    if let Some(found) = index.into_iter().find(|found| found.has_key_of(&entry))
        && are_stored(blobs, &found.runtimes).await?
    {
        let has_same_defaults = defaults::month(found.checked_at) == defaults::month(now);
        if has_same_defaults && now.abs_diff(found.checked_at) < MAX_AGE.as_secs() {
            return Ok(found.runtimes);
        }
        entry.runtimes = found.runtimes;
    }
    entry.runtimes = install(context, image, &entry, terminal).await?;
    add_to_index(blobs, &entry).await?;
    Ok(entry.runtimes)
}

/// The controller deletes layers that no image uses.
async fn are_stored(blobs: &Blobs, runtimes: &[Runtime]) -> Result<bool, ReceiveError> {
    for runtime in runtimes {
        if !blobs.has(&layer_path(&runtime.layer)).await.map_err(ReceiveError::Slug)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Runs an installation job. The entry's runtimes are mounted in it, and are reused if there is no newer release.
async fn install(
    context: &StageContext<'_>,
    image: ArtifactId,
    entry: &Entry,
    terminal: &mut Terminal,
) -> Result<Vec<Runtime>, ReceiveError> {
    let (settings, platform, id) = (context.settings, &context.platform, ArtifactId::random());
    let app = platform.app(INSTALLER).await.map_err(ReceiveError::App)?;
    let app = app.id.clone().filter(|_| app.is_system()).ok_or(ReceiveError::NoId)?;
    let mounts = mount(context, &app, entry.runtimes.clone()).await?;
    let request = serde_json::to_string(&entry.request).map_err(ReceiveError::Manifest)?;
    let mut env = mounts.variables();
    env.extend(settings.build_env().map(|(name, value)| (name.to_owned(), value.to_owned())));
    env.extend([defaults::variable(defaults::month(entry.checked_at))]);
    env.insert(slug::INSTALL_VARIABLE.to_owned(), request);
    env.insert("SLUG_IMAGE_ID".to_owned(), id.to_string());
    env.insert("CONTROLLER_KEY".to_owned(), build::token_for(settings, &app, &id)?);
    let job = NewJob {
        artifacts: mounts.images.into_iter().chain([image]).collect(),
        env,
        time_limit: Some(TIME_LIMIT),
        ..build::job(settings, None, &id)?
    };
    let connection = platform.run_job_attached(app.as_str(), &job).await;
    let (reader, mut writer) = tokio::io::split(connection.map_err(BuildError::Start)?);
    // The job has no input. If the connection is lost, `listen` reports it.
    drop(send(&mut writer, &ClientFrame::Stdin(Bytes::new())).await);
    let exit = listen(reader, terminal).await;
    terminal.end_line().await;
    token::revoke(context, &id).await;
    if let Err(error) = exit {
        terminal.print_line("-----> Continuing without a shared runtime").await;
        return Err(BuildError::Job(error).into());
    }
    let result = platform.artifact(&id).await.map_err(ReceiveError::Slug)?;
    let runtimes = result.meta.get(slug::META_SHARED).map_or("", String::as_str);
    serde_json::from_str(runtimes).map_err(ReceiveError::Manifest)
}

/// A damaged index counts as empty, and is replaced.
async fn read_index(blobs: &Blobs) -> Result<(Version, Vec<Entry>), ReceiveError> {
    Ok(match blobs.get(INDEX).await.map_err(ReceiveError::Slug)? {
        Some((version, response)) => (version, response.json().await.unwrap_or_default()),
        None => (Version::Missing, Vec::new()),
    })
}

async fn add_to_index(blobs: &Blobs, entry: &Entry) -> Result<(), ReceiveError> {
    for _ in 0..ATTEMPTS {
        let (version, index) = read_index(blobs).await?;
        let others = index.iter().filter(|other| !other.has_key_of(entry));
        let index: Vec<_> = [entry].into_iter().chain(others).take(MAX_ENTRIES).collect();
        let text = serde_json::to_vec(&index).map_err(ReceiveError::Manifest)?;
        let body = stream::iter([Ok(Bytes::from(text))]);
        if blobs.put(INDEX, body, &version).await.map_err(ReceiveError::Slug)? == Stored::Yes {
            break;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_without_an_architecture_is_only_for_amd64() {
        let text = r#"{"request": {"language": "node", "version": ""}, "settings": "a", "checked_at": 1, "runtimes": []}"#;
        let old: Entry = serde_json::from_str(text).unwrap();
        assert!(old.has_key_of(&Entry { architecture: Architecture::Amd64, ..old.clone() }));
        assert!(!old.has_key_of(&Entry { architecture: Architecture::Arm64, ..old.clone() }));
    }
}
