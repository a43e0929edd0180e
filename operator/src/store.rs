//! The flags for a discoverd on etcd, and `flynn-host set-store`, which changes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use bootstrap::{Options, UpdateMode};
use clap::Args;
use discoverd_api::STORE_VARIABLE;
use kit_etcd::Credentials;

use crate::{Target, hinted};

#[derive(Debug, Args)]
pub(crate) struct StoreArgs {
    /// Keep discoverd's data in an etcd cluster: etcd://[USER@]HOST[:PORT][,HOST[:PORT]...]/PREFIX.
    #[arg(long, value_name = "URL")]
    store: Option<String>,
    /// File with the password of the store's user.
    #[arg(long, value_name = "FILE", requires = "store")]
    store_password_file: Option<PathBuf>,
    /// Connect to the store with TLS, and trust the CA certificates in this file.
    #[arg(long, value_name = "FILE", requires = "store")]
    store_ca: Option<PathBuf>,
    /// Client certificate for the store.
    #[arg(long, value_name = "FILE", requires_all = ["store_ca", "store_key"])]
    store_cert: Option<PathBuf>,
    /// Private key of the client certificate.
    #[arg(long, value_name = "FILE", requires = "store_cert")]
    store_key: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(mut_arg("store", |arg| arg.required(true)))]
pub struct SetStoreArgs {
    #[command(flatten)]
    settings: StoreArgs,
    /// Directory that stores the bootstrap's completed steps.
    #[arg(long, default_value = "/var/lib/flynn")]
    data_dir: PathBuf,
}

impl StoreArgs {
    /// Reads the files, and returns the settings as variables of discoverd.
    pub(crate) fn into_env(self) -> anyhow::Result<BTreeMap<String, String>> {
        let read = |path: Option<PathBuf>| path.as_deref().map(read_setting).transpose();
        let credentials = Credentials {
            password: read(self.store_password_file)?,
            ca: read(self.store_ca)?,
            cert: read(self.store_cert)?,
            key: read(self.store_key)?,
        };
        if self.store.as_ref().is_some_and(String::is_empty) {
            return Err(hinted("--store is empty", "omit it to use the embedded Raft"));
        }
        let url = self.store.map(|url| (STORE_VARIABLE.to_owned(), url));
        Ok(credentials.into_env(STORE_VARIABLE).chain(url).collect())
    }
}

/// The text of a file without its final line break.
fn read_setting(path: &Path) -> anyhow::Result<String> {
    let text = std::fs::read_to_string(path);
    let text = text.with_context(|| format!("cannot read {}", path.display()))?;
    let text = text.trim_end_matches(['\r', '\n']);
    anyhow::ensure!(!text.is_empty(), "{} is empty", path.display());
    Ok(text.to_owned())
}

/// Restarts discoverd with new settings, one host at a time.
pub(crate) async fn set(args: SetStoreArgs, target: &Target) -> anyhow::Result<()> {
    let mut options = Options::new(&args.data_dir);
    options.env = std::env::vars().filter(|(name, _)| name.starts_with(STORE_VARIABLE)).collect();
    options.env.extend(args.settings.into_env()?);
    options.replace_store = true;
    if let Some(url) = &target.host_url {
        options.local_host_url.clone_from(url);
    }
    crate::update(&options, UpdateMode::Apply).await.map(drop)
}
