//! Configures git to push to a cluster.

use std::ffi::OsString;
use std::path::{MAIN_SEPARATOR, PathBuf};

use kit_http::ClientError;

use crate::connection::connect_to_any_version;
use crate::context::Context;
use crate::error::{Error, Result, is_unauthorized};
use crate::rc::{Cluster, replace_file};

/// Removes the git configuration that `cluster add` wrote, if any.
pub(crate) fn unconfigure_git(cluster: &Cluster, context: &Context<'_>) {
    if cluster.git_url.is_empty() {
        return;
    }
    let git = context.environment.git();
    git.drop_global_section(&format!("http.{}", cluster.git_url));
    git.drop_global_section(&format!("credential.{}", cluster.git_url));
    if let Some(path) = context.environment.ca_path(&cluster.name) {
        let _ = std::fs::remove_file(&path);
        let _ = std::fs::remove_dir_all(ca_directory(&path));
    }
}

/// The directory for git's `sslCAPath`, which holds only a copy of the certificate at `path`.
fn ca_directory(path: &std::path::Path) -> std::path::PathBuf {
    path.with_extension("d")
}

/// Maximum size of the CA certificate.
const MAX_CA: usize = 1 << 20;

/// Configures git to trust the cluster's CA and to use `flynn` as its credential helper.
pub(crate) async fn configure_git(cluster: &Cluster, context: &Context<'_>) -> Result<()> {
    ca_path_for_git(cluster, context)?;
    let pem = connect_to_any_version(cluster)?
        .ca_cert()
        .await
        .map_err(|error| explain(error, cluster))?;
    trust_in_git(cluster, &pem, context)
}

/// Where the CA certificate is stored. Fails if git cannot be configured.
fn ca_path_for_git(cluster: &Cluster, context: &Context<'_>) -> Result<PathBuf> {
    context.environment.git().check_installed()?;
    let path = context.environment.ca_path(&cluster.name);
    path.ok_or_else(|| Error::msg("could not configure git: HOME is not set").hint("use --no-git"))
}

/// [`configure_git`] with a CA certificate that the caller has.
pub(crate) fn trust_in_git(cluster: &Cluster, pem: &[u8], context: &Context<'_>) -> Result<()> {
    let (git, path) = (context.environment.git(), ca_path_for_git(cluster, context)?);
    if pem.len() > MAX_CA {
        return Err(Error::msg("the cluster's CA certificate is larger than 1 MiB"));
    }
    let directory = ca_directory(&path);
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
    OsString::from(format!("!{}", controller_api::command_text::quote(&path)))
}
