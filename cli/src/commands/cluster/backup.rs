//! `flynn cluster backup`: downloads the archive from which a new cluster can be restored.

pub(crate) mod encryption;
pub(crate) mod job;
mod list;
pub(crate) mod place;
mod reserve;
mod schedule;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use chrono::{SubsecRound as _, Utc};
use controller_api::{
    BackupOutcome, BackupStatus, ClusterBackup, EventFilter, EventType, Volume, VolumeState,
    VolumeType,
};
use futures_util::StreamExt as _;
use kit_backup::BackupName;
use kit_backup::age::{Encryptor, Recipient};
use kit_http::Response;
use kit_storage::Storage;
use sha2::{Digest as _, Sha512};

use self::encryption::Encryption;
use self::place::Place;
use self::reserve::IsFull;
use crate::attached::{Output, fall_back_to_fsync};
use crate::connection::Controller;
use crate::context::{Context, write_all};
use crate::error::{Error, Result};
use crate::progress::Progress;

#[derive(Clone, Debug, Default, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Args {
    /// Output file (default: standard output)
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Store the backup in this directory or bucket under a timestamped name. A bucket needs AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY and AWS_REGION or AWS_ENDPOINT_URL in the environment
    #[arg(long, value_name = "DIRECTORY|s3://BUCKET/PREFIX", conflicts_with = "file")]
    to: Option<String>,
    /// Keep this many complete backups of this cluster and delete older ones
    #[arg(long, value_name = "COUNT", requires = "to", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// List the backups in --to instead of creating one. Without --to, list the schedule's incremental backups
    #[arg(long, conflicts_with_all = ["keep", "file"])]
    list: bool,
    /// The age key file for listing the backups in an encrypted repository
    #[arg(long, value_name = "FILE", requires_all = ["list", "to"])]
    identity: Option<PathBuf>,
    /// Print the list as JSON
    #[arg(long, requires = "list")]
    json: bool,
    /// Encrypt the backup for this age or SSH public key; SSH keys require age
    #[arg(long, value_name = "KEY", conflicts_with = "list")]
    encrypt_to: Vec<String>,
    /// Exclude the files of app volumes
    #[arg(long, conflicts_with = "list")]
    no_volumes: bool,
    /// Print only errors and warnings
    #[arg(short, long)]
    quiet: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Clone, Debug, clap::Subcommand)]
enum Action {
    /// Show or set the schedule on which the cluster backs itself up to a bucket or a host
    ///
    /// The backups of a new schedule are incremental. The cluster keeps the schedule and the bucket's credentials, and tests
    /// the newest backup every week. Without options, the exit status is 1 if the last backup, drill or check failed, or the
    /// last backup of an app.
    Schedule(schedule::Args),
}

pub(super) async fn run(mut args: Args, context: &mut Context<'_>) -> Result<()> {
    if let Some(Action::Schedule(args)) = args.action {
        return schedule::run(args, context).await;
    }
    if args.list {
        return list::run(&args, context).await;
    }
    let directory = context.environment.directory.clone();
    args.file.take_if(|file| file.as_os_str() == "-");
    let uses_stdout = args.to.is_none() && args.file.is_none();
    if uses_stdout && std::io::stdout().is_terminal() {
        return Err(Error::msg("refusing to write a backup to a terminal")
            .hint("use --file or redirect the output"));
    }
    if uses_stdout && !args.encrypt_to.is_empty() {
        return Err(Error::msg("--encrypt-to requires --file or --to")
            .hint("to encrypt standard output, pipe it to age"));
    }
    let controller = context.controller()?;
    create(&controller, &args, &directory, context.streams.out, context.streams.err).await
}

/// Creates a backup, and reports its outcome to the controller. Paths are relative to `directory`.
pub async fn create(
    controller: &Controller,
    args: &Args,
    directory: &Path,
    stdout: &mut dyn Write,
    stderr: &mut dyn Write,
) -> Result<()> {
    let mut print = |line: &str| write_all(stderr, kit_terminal::printable(line) + "\n");
    if !args.quiet {
        print("Creating cluster backup...")?;
    }
    let (backup, location, stored) = match (&args.to, &args.file) {
        (None, None) => (receive(controller, stdout, args).await?, "standard output".into(), None),
        (None, Some(file)) => {
            let file = directory.join(file);
            (write_file(controller, &file, args).await?, file.display().to_string(), None)
        }
        (Some(to), _) => {
            let (place, name, backup) = store_or_report(controller, to, directory, args).await?;
            let location = match &place.0 {
                Storage::Folder(folder) => folder.join(name.file_name()).display().to_string(),
                Storage::Bucket(_) => format!("{}/{}", to.trim_end_matches('/'), name.file_name()),
            };
            (backup, location, Some((place, name)))
        }
    };
    if backup.awaits_outcome {
        let (id, missing) = (backup.id.clone(), backup.failed_databases.clone());
        let outcome = BackupOutcome { id, location, missing, ..BackupOutcome::default() };
        if let Err(error) = controller.report_backup(&outcome).await {
            let error = Error::from(error).description();
            print(&format!(
                "warning: the backup is saved, but the cluster does not know: {error}"
            ))?;
        }
    }
    if let Some(((place, name), keep)) = stored.zip(args.keep) {
        let foreign = place.delete_expired(&name, usize::from(keep)).await?;
        if foreign > 0 && !args.quiet {
            let kept = "backups of other clusters or earlier versions";
            print(&format!("--keep does not count or delete {kept}: {foreign} found."))?;
        }
    }
    for snapshot in backup.snapshots.iter().filter(|_| !args.quiet) {
        print(snapshot)?;
    }
    for warning in &backup.warnings {
        print(&format!("warning: {warning}"))?;
    }
    if args.no_volumes
        && !args.quiet
        && let Some(names) = volume_names(controller).await?
    {
        print(&format!("Not in the backup: the files in {names}"))?;
    }
    if !backup.failed_databases.is_empty() {
        return Err(Error::msg(format!(
            "{}\nThe backup is incomplete. It was saved, and everything else in it can be restored.",
            backup.failed_databases.join("\n")
        )));
    }
    if args.quiet { Ok(()) } else { print("Backup complete.") }
}

/// Such backups are usually unattended, so the controller learns of a failure, for `doctor` and alerts.
async fn store_or_report(
    controller: &Controller,
    to: &str,
    directory: &Path,
    args: &Args,
) -> Result<(Place, BackupName, ClusterBackup)> {
    let stored = async {
        let place = Place::new(to, directory)?;
        let (name, backup) = store(controller, &place, args, &reserve::is_reached).await?;
        Ok::<_, Error>((place, name, backup))
    };
    let stored = stored.await;
    if let Some(error) = stored.as_ref().err().filter(|error| !error.is_connect()) {
        let error = format!("nothing was stored in {to}: {}", error.description());
        // The first error is the one to print.
        drop(controller.report_backup(&BackupOutcome { error, ..BackupOutcome::default() }).await);
    }
    stored
}

/// Stores a new backup in a directory or bucket. Returns its name and its record.
pub async fn store(
    controller: &Controller,
    Place(storage): &Place,
    args: &Args,
    is_full: IsFull<'_>,
) -> Result<(BackupName, ClusterBackup)> {
    // It is named as complete only once that is known.
    let mut name = BackupName {
        time: Utc::now().trunc_subsecs(0),
        cluster: Some(cluster_id(controller).await?),
        is_complete: false,
        is_encrypted: !args.encrypt_to.is_empty(),
    };
    let temporary;
    let directory = if let Storage::Folder(directory) = storage {
        if !directory.exists() {
            let builder = &mut std::fs::DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
            let created = builder.create(directory);
            created.map_err(Error::io(format!("cannot create {}", directory.display())))?;
        }
        place::remove_abandoned(directory)
            .map_err(Error::io(format!("cannot clean up {}", directory.display())))?;
        directory.as_path()
    } else {
        temporary =
            tempfile::tempdir().map_err(Error::io("cannot create a temporary directory"))?;
        temporary.path()
    };
    let file = directory.join(name.file_name());
    let backup = write_within_reserve(controller, directory, &file, args, is_full).await?;
    name.is_complete = backup.failed_databases.is_empty();
    if matches!(storage, Storage::Folder(_)) {
        // Synced before older backups are deleted.
        let renamed = std::fs::rename(&file, directory.join(name.file_name())).and_then(|()| {
            let synced = kit_atomic_file::sync_directory(directory);
            synced.or_else(|error| fall_back_to_fsync(error, &std::fs::File::open(directory)?))
        });
        renamed.map_err(Error::io(format!("cannot rename {}", file.display())))?;
    } else {
        storage.store(&name.file_name(), &file).await?;
    }
    Ok((name, backup))
}

/// If the backup does not fit on the disk, creates one without volumes, so that the databases are still saved.
async fn write_within_reserve(
    controller: &Controller,
    directory: &Path,
    file: &Path,
    args: &Args,
    is_full: IsFull<'_>,
) -> Result<ClusterBackup> {
    let attempt = write_file(controller, file, args);
    if let Some(backup) = reserve::unless_full(directory, is_full, attempt).await? {
        return Ok(backup);
    }
    let full = format!("the disk of {} is nearly full", directory.display());
    let hint = "free some space, or use another disk";
    if !args.no_volumes
        && let Some(names) = volume_names(controller).await?
    {
        let smaller = Args { no_volumes: true, ..args.clone() };
        let retry = write_file(controller, file, &smaller);
        if let Some(mut backup) = reserve::unless_full(directory, is_full, retry).await? {
            backup
                .failed_databases
                .push(format!("the files in {names} are not in the backup: {full}; {hint}"));
            return Ok(backup);
        }
    }
    Err(Error::msg(format!("no backup was made: {full}")).hint(hint))
}

async fn cluster_id(controller: &Controller) -> Result<String> {
    let id = controller.app("controller").await?.cluster_id();
    Ok(kit_backup::cluster_id(&id.ok_or_else(|| Error::msg("the controller app has no id"))?))
}

/// Writes a new backup to a file that appears only once its checksum is verified.
async fn write_file(controller: &Controller, file: &Path, args: &Args) -> Result<ClusterBackup> {
    let mut output = Output::begin_private(file)?;
    if args.encrypt_to.is_empty() {
        let backup = receive(controller, &mut output, args).await?;
        return output.finish().map(|()| backup);
    }
    // Other kinds of keys need the program.
    if let Ok(keys) =
        args.encrypt_to.iter().map(|key| key.parse()).collect::<Result<Vec<Recipient>, _>>()
    {
        let failed = || Error::io("cannot write the backup");
        let mut encryptor = Encryptor::new(&keys, output).map_err(failed())?;
        let backup = receive(controller, &mut encryptor, args).await?;
        return encryptor.finish().map_err(failed())?.finish().map(|()| backup);
    }
    let mut encryption = Encryption::start(&args.encrypt_to, output)?;
    let received = receive(controller, &mut encryption.input, args).await;
    // If age failed, its error is more useful than the broken pipe.
    let output = encryption.finish()?;
    let backup = received?;
    output.finish().map(|()| backup)
}

async fn receive(
    controller: &Controller,
    output: &mut dyn Write,
    args: &Args,
) -> Result<ClusterBackup> {
    let (id, response) = controller.begin_backup(!args.no_volumes).await?;
    let sum = copy(response, output, args.quiet).await;
    // A truncated response may end without an error, so compare checksums.
    let status = final_status(controller, &id).await;
    match (sum, status) {
        (Err(error @ Error::Io { .. }), _) => Err(error),
        (Ok(sum), Ok(backup))
            if backup.status == Some(BackupStatus::Complete) && backup.sha512 == sum =>
        {
            Ok(backup.with_inconsistent_volumes())
        }
        (_, Ok(ClusterBackup { status: Some(BackupStatus::Error), error, .. })) => {
            Err(Error::msg(format!("no backup was made: {error}")))
        }
        (Err(error), _) | (Ok(_), Err(error)) => Err(error),
        (Ok(_), Ok(_)) => {
            Err(Error::msg("the backup was corrupted in transit: checksum mismatch")
                .hint("try again"))
        }
    }
}

/// Copies the archive to `output`. Returns its SHA-512 in hex.
async fn copy(response: Response, output: &mut dyn Write, quiet: bool) -> Result<String> {
    let (mut sum, progress) = (Sha512::new(), Progress::new(quiet));
    let mut chunks = std::pin::pin!(response.into_stream(None));
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk?;
        sum.update(&chunk);
        output.write_all(&chunk).map_err(Error::io("cannot write the backup"))?;
        progress.add(chunk.len());
    }
    progress.end();
    output.flush().map_err(Error::io("cannot write the backup"))?;
    Ok(hex::encode(sum.finalize()))
}

/// The backup's status according to its last event.
async fn final_status(controller: &Controller, id: &str) -> Result<ClusterBackup> {
    let filter = EventFilter::default().types(&[EventType::ClusterBackup]).object(id);
    let events = controller.events(&filter, Some(1)).await?;
    let backup = events.iter().find_map(|event| event.data_as().ok());
    backup.ok_or_else(|| Error::msg("cannot verify the backup: the controller has no record of it"))
}

/// The names of the volumes of apps. None if there are none.
async fn volume_names(controller: &Controller) -> Result<Option<String>> {
    let apps = controller.apps().await?.into_iter().filter(|app| !app.is_system());
    let apps: BTreeMap<_, _> = apps.filter_map(|app| Some((app.id?, app.name))).collect();
    let volumes = controller.volumes().await?;
    let name = |volume: &Volume| {
        let app = apps.get(volume.app.as_ref()?)?;
        Some(format!("{app} {}:{}", volume.job_type, volume.path))
    };
    let mut names: Vec<_> =
        volumes.iter().filter(|volume| is_persistent(volume)).filter_map(name).collect();
    names.sort();
    names.dedup();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

fn is_persistent(volume: &Volume) -> bool {
    volume.kind == Some(VolumeType::Data)
        && !volume.delete_on_stop
        && !volume.app_deleted
        && volume.decommissioned_at.is_none()
        && volume.state != Some(VolumeState::Destroyed)
}
