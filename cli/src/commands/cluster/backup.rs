//! `flynn cluster backup`: all that a new cluster needs to go on as this one, in one file that the controller makes.

mod encryption;
mod place;
mod progress;
mod reserve;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use chrono::{DateTime, Utc};
use controller_api::{
    BackupStatus, ClusterBackup, EventFilter, EventType, Volume, VolumeState, VolumeType,
};
use futures_util::StreamExt as _;
use http::HeaderName;
use kit_http::Response;
use kit_storage::Storage;
use sha2::{Digest as _, Sha512};

use self::encryption::Encryption;
use self::place::Place;
use self::progress::Progress;
use crate::attached::Output;
use crate::connection::{Controller, Path as ApiPath};
use crate::context::Context;
use crate::failure::{Failure, Outcome};

/// The id of the events about a backup.
const ID: HeaderName = HeaderName::from_static("flynn-backup");

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Where to; standard output otherwise
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Write into this folder or bucket, under a name with the time. A bucket needs AWS_ACCESS_KEY_ID,
    /// AWS_SECRET_ACCESS_KEY and AWS_REGION or AWS_ENDPOINT_URL in the environment
    #[arg(long, value_name = "FOLDER|s3://BUCKET/FOLDER", conflicts_with = "file")]
    to: Option<String>,
    /// Keep so many backups there and delete the oldest ones
    #[arg(long, value_name = "COUNT", requires = "to", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// Show the backups that are there, and make none
    #[arg(long, requires = "to", conflicts_with = "keep")]
    list: bool,
    /// Encrypt the backup for this public key of age or SSH; needs the program age
    #[arg(long, value_name = "KEY", conflicts_with = "list")]
    encrypt_to: Vec<String>,
    /// Say nothing unless it fails
    #[arg(short, long)]
    quiet: bool,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Outcome {
    let directory = context.environment.directory.clone();
    let place = args.to.as_deref().map(|to| Place::new(to, &directory)).transpose()?;
    if let Some(place) = place.as_ref().filter(|_| args.list) {
        return place.print(context).await;
    }
    let file = args.file.as_ref().filter(|file| file.as_os_str() != "-");
    let file = file.map(|file| directory.join(file));
    if place.is_none() && file.is_none() && std::io::stdout().is_terminal() {
        return Err(Failure::said("a backup is no text for a terminal: use --file"));
    }
    if place.is_none() && file.is_none() && !args.encrypt_to.is_empty() {
        return Err(Failure::said("--encrypt-to needs --file or --to; in a pipe, use age itself"));
    }
    let controller = context.controller()?;
    let say = |line: &str, context: &mut Context<'_>| {
        if args.quiet { Ok(()) } else { context.tell(line) }
    };
    say("Creating cluster backup...", context)?;
    let suffix = if args.encrypt_to.is_empty() { "" } else { place::ENCRYPTED };
    let name = place::file_name(Utc::now()) + suffix;
    match &place {
        None => make(&controller, file.as_deref(), &args, context).await?,
        Some(Place(Storage::Folder(folder))) => {
            let file = folder.join(name);
            reserve::keeping(folder, make(&controller, Some(&file), &args, context)).await?;
        }
        Some(Place(bucket)) => {
            let folder = tempfile::tempdir().map_err(Failure::io("no folder for the backup"))?;
            let file = folder.path().join(&name);
            reserve::keeping(folder.path(), make(&controller, Some(&file), &args, context)).await?;
            bucket.store(&name, &file).await?;
        }
    }
    if let Some(missing) = volumes(&controller).await? {
        say(&format!("Not in the backup: the files in {missing}"), context)?;
    }
    if let (Some(place), Some(keep)) = (place, args.keep) {
        place.delete_all_but(usize::from(keep)).await?;
    }
    say("Backup complete.", context)
}

/// Writes a new backup into a file, which is there only if it is whole, or to standard output.
async fn make(
    controller: &Controller,
    file: Option<&Path>,
    args: &Args,
    context: &mut Context<'_>,
) -> Outcome {
    let Some(file) = file else {
        return receive(controller, &mut *context.streams.out, args.quiet).await;
    };
    let mut output = Output::begin_private(file)?;
    if args.encrypt_to.is_empty() {
        receive(controller, &mut output, args.quiet).await?;
        return output.finish();
    }
    let mut encryption = Encryption::begin(&args.encrypt_to, output)?;
    let received = receive(controller, &mut encryption.input, args.quiet).await;
    // When age has failed, its reason says more than the broken pipe.
    let output = encryption.finish()?;
    received?;
    output.finish()
}

async fn receive(controller: &Controller, output: &mut dyn Write, quiet: bool) -> Outcome {
    let answer = controller.tar(ApiPath::of(&["backup"])).await?;
    let id = answer.headers().get(ID).and_then(|id| id.to_str().ok()).unwrap_or_default();
    let id = id.to_owned();
    let sum = copy(answer, output, quiet).await;
    // The answer's end does not tell whether all of it was sent.
    let said = ending(controller, &id).await;
    match (sum, said) {
        (Err(failure @ Failure::Io { .. }), _) => Err(failure),
        (_, Ok(ClusterBackup { error, .. })) if !error.is_empty() => {
            Err(Failure::said(format!("no backup was made: {error}")))
        }
        (Ok(sum), Ok(said))
            if said.status == Some(BackupStatus::Complete) && said.sha512 == sum =>
        {
            Ok(())
        }
        (Err(failure), _) | (Ok(_), Err(failure)) => Err(failure),
        (Ok(_), Ok(_)) => Err(Failure::said("the backup did not arrive as it was sent: try again")),
    }
}

/// Passes the tar on; gives its SHA-512 in hex.
async fn copy(answer: Response, output: &mut dyn Write, quiet: bool) -> Result<String, Failure> {
    let (mut sum, mut progress) = (Sha512::new(), Progress::new(output, quiet));
    let mut pieces = std::pin::pin!(answer.into_stream(None));
    while let Some(piece) = pieces.next().await {
        let piece = piece?;
        sum.update(&piece);
        progress.write_all(&piece).map_err(Failure::io("could not write the backup"))?;
    }
    progress.end().map_err(Failure::io("could not write the backup"))?;
    Ok(hex::encode(sum.finalize()))
}

/// How the controller says that a backup ended.
async fn ending(controller: &Controller, id: &str) -> Result<ClusterBackup, Failure> {
    let filter = EventFilter::default().types(&[EventType::ClusterBackup]).object(id);
    let events = controller.api().events(&filter, Some(1)).await?;
    let backup = events.iter().find_map(|event| event.data_as().ok());
    backup.ok_or_else(|| Failure::said("the controller does not know how the backup ended"))
}

/// The volumes of apps, if the controller is too old to include them in its backups.
async fn volumes(controller: &Controller) -> Result<Option<String>, Failure> {
    let probe = ApiPath::of(&["apps", "controller", "volumes", "persistent"]);
    if controller.find::<Vec<Volume>>(probe).await?.is_some() {
        return Ok(None);
    }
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

/// The name of a backup, without the end of its file's name.
fn name_of(time: DateTime<Utc>) -> String {
    format!("flynn-backup-{}", time.format("%Y-%m-%d_%H%M%S"))
}
