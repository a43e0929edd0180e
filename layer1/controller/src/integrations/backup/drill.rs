//! The job of a drill: it downloads the newest backup, verifies it, and loads everything in it as a restore would.

pub(crate) mod postgres;
mod resources;
mod server;

use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufWriter, Read as _, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use controller_api::{BackupSchedule, BackupSettings, SavedVolume};
use flate2::read::MultiGzDecoder;
use kit_backup::age::{self, Identity};
use kit_backup::{Backup, BackupName};
use kit_diagnostics::with_causes;
use kit_storage::Storage;
use kit_tasks::Tasks;
use tokio::sync::watch;

use super::job::DRILL_KEY;
use crate::config::Config;
use crate::error::Error;
use crate::state::Controller;
use crate::store;

/// How many failures the error of a drill names. The output has all of them.
const MAX_NAMED: usize = 3;
const CHUNK_SIZE: u64 = 256 << 10;

/// Why a drill, or its check of one database or volume, failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct DrillError(String);

impl DrillError {
    /// For `map_err`: puts what failed before the error and its causes.
    fn about<E: std::error::Error>(what: impl Display) -> impl FnOnce(E) -> Self {
        move |error| Self(format!("{what}: {}", with_causes(&error)))
    }
}

impl From<Error> for DrillError {
    fn from(error: Error) -> Self {
        Self(error.message().to_owned())
    }
}

impl From<kit_pg::PgError> for DrillError {
    fn from(error: kit_pg::PgError) -> Self {
        Error::from(error).into()
    }
}

impl From<kit_backup::BackupError> for DrillError {
    fn from(error: kit_backup::BackupError) -> Self {
        Self(with_causes(&error))
    }
}

type Result<T, E = DrillError> = std::result::Result<T, E>;

/// Prints the result for each database and volume. A failure does not stop the others.
struct Report<'a> {
    output: &'a mut (dyn Write + Send),
    failures: Vec<String>,
    has_skipped: bool,
}

impl Report<'_> {
    fn line(&mut self, text: impl Display) {
        // The exit status is the result, even if the output is lost.
        drop(writeln!(self.output, "{}", text.to_string().replace(char::is_control, " ")));
    }

    fn add(&mut self, what: impl Display, warnings: Result<Vec<String>>) {
        match warnings {
            Ok(warnings) => {
                self.line(format!("ok: {what}"));
                warnings.iter().for_each(|text| self.line(format!("warning: {what}: {text}")));
            }
            Err(error) => {
                self.line(format!("failed: {what}: {error}"));
                self.failures.push(format!("{what}: {error}"));
            }
        }
    }

    fn skip(&mut self, what: impl Display, reason: &str) {
        self.has_skipped = true;
        self.line(format!("skipped: {what}: {reason}"));
    }
}

/// Runs a drill with the variables of its job. It leaves its download in `directory`.
pub async fn run(
    config: Config,
    variable: impl Fn(&str) -> Option<String>,
    directory: &Path,
    output: &mut (dyn Write + Send),
) -> Result<()> {
    let settings = variable(BackupSettings::VARIABLE).unwrap_or_default();
    let settings: BackupSettings = serde_json::from_str(&settings)
        .map_err(DrillError::about(format!("invalid {}", BackupSettings::VARIABLE)))?;
    let location = settings.location.trim_end_matches('/');
    let storage = Storage::new(location, directory, &variable);
    let storage = storage.map_err(DrillError::about("cannot use the bucket"))?;
    // It serves nothing, and only provides the connections to the database, the hosts and the providers.
    let controller = Controller::new(config, &Tasks::root("drill"), watch::channel(true).1);
    let controller = controller.map_err(DrillError::about("cannot start"))?;
    crate::state::data_keys::load(controller.pool(), controller.hosts()).await?;
    let name = newest(&controller, &storage, location).await?;
    let mut report = Report { output, failures: Vec::new(), has_skipped: false };
    report.line(format!("Checking {location}/{}", name.file_name()));
    let file = download(&storage, &name, variable(DRILL_KEY), directory).await?;
    let backup = Backup::open(&file).map_err(DrillError::about(name.file_name()))?;

    if let Err(error) = postgres::load(&controller, &backup, &mut report).await {
        report.add("PostgreSQL", Err(error));
    }
    resources::load(&controller, &backup, &mut report).await?;
    read_volumes(&backup, &mut report)?;

    if report.failures.is_empty() {
        let except = if report.has_skipped { ", except for what was skipped" } else { "" };
        report.line(format!("The backup can be restored{except}."));
        return Ok(());
    }
    let more = report.failures.len().saturating_sub(MAX_NAMED);
    report.failures.truncate(MAX_NAMED);
    report.failures.extend((more > 0).then(|| format!("and {more} more")));
    Err(DrillError(format!("{}: {}", name.file_name(), report.failures.join("; "))))
}

/// The bucket may also have the backups of other clusters, including the one that this one was restored from.
async fn newest(controller: &Controller, storage: &Storage, location: &str) -> Result<BackupName> {
    let app = store::apps::find(&controller.client().await?, BackupSchedule::APP).await?;
    let cluster = app.cluster_id().map(|id| kit_backup::cluster_id(&id));
    let files =
        storage.list().await.map_err(DrillError::about(format!("cannot list {location}")))?;
    let names = files.iter().filter_map(|(name, _)| BackupName::parse(name));
    names.filter(|name| name.cluster == cluster).max_by_key(|name| name.time).ok_or_else(|| {
        DrillError(format!(
            "{location} has no backup of this cluster: run `flynn cluster backup schedule run`"
        ))
    })
}

/// Returns the unencrypted file.
async fn download(
    storage: &Storage,
    name: &BackupName,
    key: Option<String>,
    directory: &Path,
) -> Result<PathBuf> {
    let (is_encrypted, name) = (name.is_encrypted, name.file_name());
    let (stored, plain) = (directory.join(&name), directory.join("backup.tar"));
    let key = key.and_then(|key| key.parse::<Identity>().ok());
    if is_encrypted && key.is_none() {
        return Err(DrillError(format!(
            "the cluster has no key for {name}: set the schedule without --no-drill, and run a backup"
        )));
    }
    let fetched = storage.fetch(&name, &stored).await;
    fetched.map_err(DrillError::about(format!("cannot download {name}")))?;
    let Some(key) = key.filter(|_| is_encrypted) else { return Ok(stored) };
    let decrypt = || {
        age::decrypt(&[key], File::open(&stored)?, BufWriter::new(File::create(&plain)?))?;
        std::fs::remove_file(&stored)
    };
    decrypt().map_err(DrillError::about(format!("cannot decrypt {name}")))?;
    Ok(plain)
}

fn read_volumes(backup: &Backup, report: &mut Report<'_>) -> Result<()> {
    let volumes: Vec<SavedVolume> = serde_json::from_slice(&backup.read(SavedVolume::LIST)?)
        .map_err(DrillError::about(format!("invalid {}", SavedVolume::LIST)))?;
    let read = |volume: &SavedVolume| {
        let archive = MultiGzDecoder::new(backup.stream(&volume.entry())?);
        kit_archive::read_entries(archive, |_, content| {
            io::copy(content, &mut io::sink()).map(drop)
        })
        .map_err(DrillError::about("cannot read its archive"))?;
        if !volume.is_consistent() {
            return Err(DrillError(format!("it {}", SavedVolume::INCONSISTENT)));
        }
        Ok(volume.warnings.clone())
    };
    for volume in &volumes {
        match &volume.error {
            Some(error) => report.skip(volume, error),
            None => report.add(volume, read(volume)),
        }
    }
    Ok(())
}

/// Each read blocks briefly, on a local file.
pub(crate) fn chunks(mut input: impl io::Read) -> impl Iterator<Item = io::Result<Bytes>> {
    std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        let count = (&mut input).take(CHUNK_SIZE).read_to_end(&mut chunk);
        count.map(|count| (count > 0).then(|| chunk.into())).transpose()
    })
}
