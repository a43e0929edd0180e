//! `master-keys`: lists, exports and imports the keys of the controller's secrets. It needs no controller.

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use host_api::MasterKeys;
use kit_terminal::Table;

use crate::hosts::{Host, Hosts};
use crate::{hinted, stdout};

/// Larger than the largest valid export.
const MAX_FILE: u64 = 1 << 20;

#[derive(Debug, Args)]
pub struct MasterKeysArgs {
    #[command(subcommand)]
    command: Option<MasterKeysCommand>,
}

#[derive(Debug, Subcommand)]
enum MasterKeysCommand {
    /// Write the keys of all hosts to a new file. Keep it outside the cluster.
    Export {
        /// The file to create.
        file: PathBuf,
    },
    /// Add keys to all hosts. No key is replaced or removed.
    Import {
        /// An export, or master-keys.json from a cluster backup.
        file: PathBuf,
    },
}

pub(crate) async fn run(args: MasterKeysArgs, hosts: &Hosts) -> anyhow::Result<()> {
    let hosts = hosts.all().await?;
    ensure!(!hosts.is_empty(), "no hosts found");
    match args.command {
        None => show(&hosts).await,
        Some(MasterKeysCommand::Export { file }) => export(&hosts, &file).await?,
        Some(MasterKeysCommand::Import { file }) => import(&hosts, &file).await?,
    }
    Ok(())
}

async fn show(hosts: &[Host]) {
    let mut table = Table::with_header(&["HOST", "MASTER KEYS"]);
    for host in hosts {
        let keys = host.client.master_keys().await;
        let count = keys.map_or_else(|error| error.to_string(), |it| it.keys.len().to_string());
        table.row([host.id.clone(), count]);
    }
    stdout(&table.render());
}

async fn export(hosts: &[Host], path: &Path) -> anyhow::Result<()> {
    let mut all = MasterKeys::default();
    for host in hosts {
        let keys = host.client.master_keys().await;
        all.keys.extend(keys.with_context(|| format!("cannot read the keys of {}", host.id))?.keys);
    }
    if all.keys.is_empty() {
        return Err(hinted("the hosts have no master keys", "run `flynn cluster encryption`"));
    }
    let written = kit_atomic_file::create_new(path, 0o600)
        .and_then(|mut file| file.write_all(&all.to_json()).and_then(|()| file.sync_all()));
    written.with_context(|| format!("cannot create {}", path.display()))?;
    stdout(&format!("exported {} key(s); export them again after a rotation\n", all.keys.len()));
    Ok(())
}

async fn import(hosts: &[Host], path: &Path) -> anyhow::Result<()> {
    let mut json = Vec::new();
    let read = std::fs::File::open(path).and_then(|it| it.take(MAX_FILE).read_to_end(&mut json));
    read.with_context(|| format!("cannot read {}", path.display()))?;
    let keys = MasterKeys::parse(&json).ok_or_else(|| {
        let hint =
            "use a file from `flynn-host master-keys export`, or a backup's master-keys.json";
        hinted(format!("{} is not a valid file of master keys", path.display()), hint)
    })?;
    for host in hosts {
        let added = host.client.add_master_keys(&keys).await;
        added.with_context(|| format!("cannot store the keys on {}", host.id))?;
        stdout(&format!("{} has the file's {} key(s)\n", host.id, keys.keys.len()));
    }
    Ok(())
}
