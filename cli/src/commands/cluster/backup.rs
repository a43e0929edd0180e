//! `flynn cluster backup`: all that a new cluster needs to go on as this one, in one file that the controller makes.

mod encryption;
mod place;
mod progress;
mod reserve;
mod retention;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use chrono::{SubsecRound as _, Utc};
use controller_api::{
    App, BackupStatus, ClusterBackup, EventFilter, EventType, Volume, VolumeState, VolumeType,
};
use futures_util::StreamExt as _;
use http::HeaderName;
use kit_http::Response;
use kit_storage::Storage;
use sha2::{Digest as _, Sha512};

use self::encryption::Encryption;
use self::place::Place;
use self::progress::Progress;
use self::retention::{BackupName, CLUSTER_ID_LENGTH};
use crate::attached::Output;
use crate::connection::{Controller, Path as ApiPath};
use crate::context::Context;
use crate::error::{Error, Result};

/// The id of the events about a backup.
const ID: HeaderName = HeaderName::from_static("flynn-backup");

#[derive(Clone, Debug, clap::Args)]
pub(super) struct Args {
    /// Where to; standard output otherwise
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Write into this folder or bucket, under a name with the time. A bucket needs AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY and AWS_REGION or AWS_ENDPOINT_URL in the environment
    #[arg(long, value_name = "FOLDER|s3://BUCKET/FOLDER", conflicts_with = "file")]
    to: Option<String>,
    /// Keep this many complete backups of this cluster there, and delete its older ones
    #[arg(long, value_name = "COUNT", requires = "to", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// Show the backups that are there, and make none
    #[arg(long, requires = "to", conflicts_with = "keep")]
    list: bool,
    /// Encrypt the backup for this public key of age or SSH; needs the program age
    #[arg(long, value_name = "KEY", conflicts_with = "list")]
    encrypt_to: Vec<String>,
    /// Leave out the files of apps' volumes
    #[arg(long, conflicts_with = "list")]
    no_volumes: bool,
    /// Say nothing unless it fails
    #[arg(short, long)]
    quiet: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let directory = context.environment.directory.clone();
    let place = args.to.as_deref().map(|to| Place::new(to, &directory)).transpose()?;
    if let Some(place) = place.as_ref().filter(|_| args.list) {
        return place.print(context).await;
    }
    let file = args.file.as_ref().filter(|file| file.as_os_str() != "-");
    let file = file.map(|file| directory.join(file));
    if place.is_none() && file.is_none() && std::io::stdout().is_terminal() {
        return Err(Error::msg("a backup is no text for a terminal: use --file"));
    }
    if place.is_none() && file.is_none() && !args.encrypt_to.is_empty() {
        return Err(Error::msg("--encrypt-to needs --file or --to; in a pipe, use age itself"));
    }
    let controller = context.controller()?;
    let say = |line: &str, context: &mut Context<'_>| {
        if args.quiet { Ok(()) } else { context.stderr(line) }
    };
    say("Creating cluster backup...", context)?;
    let missing = match &place {
        None => make(&controller, file.as_deref(), &args, context).await?,
        Some(place) => {
            let (name, missing) = store(&controller, place, &args, context).await?;
            if let Some(keep) = args.keep {
                let foreign = place.delete_expired(&name, usize::from(keep)).await?;
                if foreign > 0 {
                    let kept = "backups of other clusters or earlier versions";
                    say(
                        &format!("--keep does not count or delete {kept}: {foreign} found."),
                        context,
                    )?;
                }
            }
            missing
        }
    };
    if (args.no_volumes || !includes_volumes(&controller).await?)
        && let Some(missing) = volumes(&controller).await?
    {
        say(&format!("Not in the backup: the files in {missing}"), context)?;
    }
    if !missing.is_empty() {
        return Err(Error::msg(format!(
            "{}\nThe backup is incomplete. It was saved, and everything else in it can be restored.",
            missing.join("\n")
        )));
    }
    say("Backup complete.", context)
}

/// Stores a new backup in a directory or bucket. Returns its name, and what is missing from it.
async fn store(
    controller: &Controller,
    Place(storage): &Place,
    args: &Args,
    context: &mut Context<'_>,
) -> Result<(BackupName, Vec<String>)> {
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
            let created = std::fs::DirBuilder::new().mode(0o700).create(directory);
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
    let missing = make_within_reserve(controller, directory, &file, args, context).await?;
    name.is_complete = missing.is_empty();
    if matches!(storage, Storage::Folder(_)) {
        // Synced before older backups are deleted.
        let renamed = std::fs::rename(&file, directory.join(name.file_name()))
            .and_then(|()| std::fs::File::open(directory)?.sync_all());
        renamed.map_err(Error::io(format!("cannot rename {}", file.display())))?;
    } else {
        storage.store(&name.file_name(), &file).await?;
    }
    Ok((name, missing))
}

/// If the backup does not fit on the disk, makes one without volumes, so that the databases are still saved.
async fn make_within_reserve(
    controller: &Controller,
    directory: &Path,
    file: &Path,
    args: &Args,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    let made = reserve::keeping(directory, make(controller, Some(file), args, context)).await?;
    if let Some(missing) = made {
        return Ok(missing);
    }
    let full = format!("the disk of {} is nearly full", directory.display());
    let advice = "Free some space, or use another disk";
    if !args.no_volumes
        && let Some(names) = volumes(controller).await?
    {
        let smaller = Args { no_volumes: true, ..args.clone() };
        let retry = make(controller, Some(file), &smaller, context);
        if let Some(mut missing) = reserve::keeping(directory, retry).await? {
            missing.push(format!("the files in {names} are not in the backup: {full}. {advice}"));
            return Ok(missing);
        }
    }
    Err(Error::msg(format!("no backup was made: {full}. {advice}")))
}

/// Identifies a cluster by its controller app. That app keeps its id in a restore, so the restore gives it another one in
/// its metadata: a restored copy must not delete the backups of the original.
async fn cluster_id(controller: &Controller) -> Result<String> {
    let mut app: App = controller.get(ApiPath::of(&["apps", "controller"])).await?;
    let id = app.meta.remove("flynn-cluster-id").or(app.id.map(|id| id.to_string()));
    let id = id.ok_or_else(|| Error::msg("the controller app has no id"))?;
    Ok(hex::encode(Sha512::digest(id)).chars().take(CLUSTER_ID_LENGTH).collect())
}

/// Writes a new backup to standard output, or into a file that appears only once its checksum is verified. Returns one
/// message for each database or volume that is missing from it.
async fn make(
    controller: &Controller,
    file: Option<&Path>,
    args: &Args,
    context: &mut Context<'_>,
) -> Result<Vec<String>> {
    let Some(file) = file else {
        return receive(controller, &mut *context.streams.out, args).await;
    };
    let mut output = Output::begin_private(file)?;
    if args.encrypt_to.is_empty() {
        let missing = receive(controller, &mut output, args).await?;
        return output.finish().map(|()| missing);
    }
    let mut encryption = Encryption::begin(&args.encrypt_to, output)?;
    let received = receive(controller, &mut encryption.input, args).await;
    // When age has failed, its reason says more than the broken pipe.
    let output = encryption.finish()?;
    let missing = received?;
    output.finish().map(|()| missing)
}

async fn receive(
    controller: &Controller,
    output: &mut dyn Write,
    args: &Args,
) -> Result<Vec<String>> {
    let path = ApiPath::of(&["backup"]);
    let path = if args.no_volumes { path.with("volumes", "false") } else { path };
    let answer = controller.tar(path).await?;
    let id = answer.headers().get(ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
    let id = id.to_owned();
    let sum = copy(answer, output, args.quiet).await;
    // The answer's end does not tell whether all of it was sent.
    let said = ending(controller, &id).await;
    match (sum, said) {
        (Err(failure @ Error::Io { .. }), _) => Err(failure),
        (Ok(sum), Ok(said))
            if said.status == Some(BackupStatus::Complete) && said.sha512 == sum =>
        {
            Ok(said.failed_databases)
        }
        (_, Ok(ClusterBackup { status: Some(BackupStatus::Error), error, .. })) => {
            Err(Error::msg(format!("no backup was made: {error}")))
        }
        (Err(failure), _) | (Ok(_), Err(failure)) => Err(failure),
        (Ok(_), Ok(_)) => Err(Error::msg("the backup did not arrive as it was sent: try again")),
    }
}

/// Passes the tar on; gives its SHA-512 in hex.
async fn copy(answer: Response, output: &mut dyn Write, quiet: bool) -> Result<String> {
    let (mut sum, mut progress) = (Sha512::new(), Progress::new(output, quiet));
    let mut pieces = std::pin::pin!(answer.into_stream(None));
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        sum.update(&piece);
        progress.write_all(&piece).map_err(Error::io("could not write the backup"))?;
    }
    progress.end().map_err(Error::io("could not write the backup"))?;
    Ok(hex::encode(sum.finalize()))
}

/// How the controller says that a backup ended.
async fn ending(controller: &Controller, id: &str) -> Result<ClusterBackup> {
    let filter = EventFilter::default().types(&[EventType::ClusterBackup]).object(id);
    let events = controller.api().events(&filter, Some(1)).await?;
    let backup = events.iter().find_map(|event| event.data_as().ok());
    backup.ok_or_else(|| Error::msg("the controller does not know how the backup ended"))
}

/// Whether the controller's version includes volumes in its backups.
async fn includes_volumes(controller: &Controller) -> Result<bool> {
    let probe = ApiPath::of(&["apps", "controller", "volumes", "persistent"]);
    Ok(controller.find::<Vec<Volume>>(probe).await?.is_some())
}

/// The names of the volumes of apps. None if there are none.
async fn volumes(controller: &Controller) -> Result<Option<String>> {
    let apps = controller.api().apps().await?.into_iter().filter(|app| !app.is_system());
    let apps: BTreeMap<_, _> = apps.filter_map(|app| Some((app.id?, app.name))).collect();
    let volumes = controller.api().volumes().await?;
    let name = |volume: &Volume| {
        let app = apps.get(volume.app.as_ref()?)?;
        Some(format!("{app} {}:{}", volume.job_type, volume.path))
    };
    let mut names: Vec<_> =
        volumes.iter().filter(|volume| is_kept(volume)).filter_map(name).collect();
    names.sort();
    names.dedup();
    Ok((!names.is_empty()).then(|| names.join(", ")))
}

fn is_kept(volume: &Volume) -> bool {
    volume.kind == Some(VolumeType::Data)
        && !volume.delete_on_stop
        && !volume.app_deleted
        && volume.decommissioned_at.is_none()
        && volume.state != Some(VolumeState::Destroyed)
}
