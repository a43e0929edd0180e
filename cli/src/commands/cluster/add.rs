//! `flynn cluster add`: saves a cluster in the config file and configures git to push to it.

use std::ffi::OsString;
use std::path::{MAIN_SEPARATOR, PathBuf};

use kit_http::ClientError;

use crate::connection::connect;
use crate::context::Context;
use crate::error::{Error, Result, is_unauthorized};
use crate::rc::{Cluster, replace_file};

/// Arguments of `cluster add`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Replace an existing cluster with the same name or URLs
    #[arg(short, long)]
    force: bool,
    /// Set as the default cluster
    #[arg(short, long)]
    default: bool,
    /// Prefix of git remotes; defaults to `https://git.<domain>`
    #[arg(long)]
    git_url: Option<String>,
    /// Do not configure git
    #[arg(long)]
    no_git: bool,
    /// URL of the image registry; defaults to `https://images.<domain>`
    #[arg(long)]
    image_url: Option<String>,
    /// Docker push URL of older versions; only stored in the config file
    #[arg(long)]
    docker_push_url: Option<String>,
    /// Base64-encoded SHA-256 of the cluster's TLS certificate, if the dashboard has no public one
    #[arg(short = 'p', long)]
    tls_pin: Option<String>,
    /// Local name for the cluster
    name: String,
    /// Cluster domain or controller URL
    domain: String,
    /// Cluster key, or a token
    key: String,
}

/// Maximum size of the CA certificate.
const MAX_CA: usize = 1 << 20;

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (force, wants_default) = (args.force, args.default);
    let cluster = args.into_cluster();
    let mut rc = context.rc()?;
    rc.add(cluster.clone(), force)?;
    if !cluster.git_url.is_empty() {
        configure_git(&cluster, context).await?;
    }
    let is_default = wants_default || rc.clusters.len() == 1;
    if is_default {
        rc.set_default(&cluster.name)?;
    }
    context.save(&rc)?;
    let ending = if is_default { "added and set as default." } else { "added." };
    context.stderr(format!("Cluster {:?} {ending}", cluster.name))
}

impl Args {
    pub fn into_cluster(self) -> Cluster {
        let derived = Cluster::at(&self.domain);
        let git_url =
            if self.no_git { String::new() } else { self.git_url.unwrap_or(derived.git_url) };
        Cluster {
            controller_url: derived.controller_url,
            git_url,
            image_url: self.image_url.unwrap_or(derived.image_url),
            docker_push_url: self.docker_push_url.unwrap_or_default(),
            tls_pin: self.tls_pin.unwrap_or_default(),
            oauth_url: String::new(),
            name: self.name,
            key: self.key,
        }
    }
}

/// Configures git to trust the cluster's CA and to use `flynn` as its credential helper.
pub(in crate::commands) async fn configure_git(
    cluster: &Cluster,
    context: &Context<'_>,
) -> Result<()> {
    ca_path_for_git(cluster, context)?;
    let pem = connect(cluster)?.ca_cert().await.map_err(|error| explain(error, cluster))?;
    trust_in_git(cluster, &pem, context)
}

/// Where the CA certificate is stored. Fails if git cannot be configured.
fn ca_path_for_git(cluster: &Cluster, context: &Context<'_>) -> Result<PathBuf> {
    context.environment.git().check_installed()?;
    let path = context.environment.ca_path(&cluster.name);
    path.ok_or_else(|| Error::msg("could not configure git: HOME is not set").hint("use --no-git"))
}

/// [`configure_git`] with a CA certificate that the caller has.
pub(in crate::commands) fn trust_in_git(
    cluster: &Cluster,
    pem: &[u8],
    context: &Context<'_>,
) -> Result<()> {
    let (git, path) = (context.environment.git(), ca_path_for_git(cluster, context)?);
    if pem.len() > MAX_CA {
        return Err(Error::msg("the cluster's CA certificate is larger than 1 MiB"));
    }
    let directory = super::ca_directory(&path);
    let written = std::fs::create_dir_all(&directory);
    written
        .and_then(|()| replace_file(&path, pem))
        .and_then(|()| replace_file(&directory.join("ca.pem"), pem))
        .map_err(Error::io(format!("could not write {}", path.display())))?;
    git.set_global(&format!("http.{}.sslCAInfo", cluster.git_url), path.as_os_str())?;
    // A machine-wide GIT_SSL_CAINFO overrides the setting above, but not this one.
    git.set_global(&format!("http.{}.sslCAPath", cluster.git_url), directory.as_os_str())?;
    if cfg!(windows) {
        // With the Schannel backend, git ignores the file by default. The cluster's CA has no revocation list.
        for (key, value) in [("schannelUseSSLCAInfo", "true"), ("schannelCheckRevoke", "false")] {
            git.set_global(&format!("http.{}.{key}", cluster.git_url), value.as_ref())?;
        }
    }
    let mut helper = quoted(context.environment.program.as_os_str());
    helper.push(" git-credentials");
    let key = format!("credential.{}.helper", cluster.git_url);
    if cfg!(target_os = "linux") {
        return Ok(git.set_global(&key, &helper)?);
    }
    // An empty value turns off the helper that git is installed with, which would prompt or return an old key.
    git.set_global(&key, "".as_ref())?;
    Ok(git.add_global(&key, &helper)?)
}

fn explain(error: ClientError, cluster: &Cluster) -> Error {
    if !is_unauthorized(&error) || cluster.has_token() {
        return error.into();
    }
    Error::msg(format!("{} rejected the key, so the cluster was not added", cluster.controller_url))
        .hint("copy the whole `flynn cluster add` command that the installation printed; the key is its last word")
}

/// git runs the helper through a shell, so special characters must be quoted. A quoted path needs `!`, or git
/// takes it for the name of one of its own helpers.
pub fn quoted(program: &std::ffi::OsStr) -> OsString {
    let plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-+".contains(byte);
    if program.as_encoded_bytes().iter().all(plain) {
        return program.to_owned();
    }
    let path = program.to_string_lossy().replace(MAIN_SEPARATOR, "/");
    OsString::from(format!("!'{}'", path.replace('\'', "'\\''")))
}
