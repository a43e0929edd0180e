//! `flynn volume`: directories whose files outlive their jobs.

mod change;
mod list;
mod moves;
mod recover;
mod shared;

use controller_api::{
    SharedVolume, Volume, VolumeError, VolumeState, check_volume_name, parse_volume_size,
};

use crate::arguments::options::{Json, Listing};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage volumes: directories whose files outlive jobs and releases
#[derive(Debug, clap::Subcommand)]
#[command(override_usage = "flynn volume [list] [--json]\n\
    flynn volume add [--per-job] [--size <size>] <type>:<path>\n\
    flynn volume add --name <name> [--from <app>] [--read-only] [--size <size>] <type>:<path>\n\
    flynn volume resize --size <size> (<type>:<path> | <name>)\n\
    flynn volume remove [-y] (<type>:<path> | <name>)\n\
    flynn volume removed [--deleted-apps] [--json]\n\
    flynn volume restore [--from <app>] (<type>:<path> | <name>)\n\
    flynn volume move [--to <host> | --cancel] [-d] (<type>:<path> | <name> | <id>)\n\
    flynn volume moves [--json]\n\
    flynn volume recover [--host <host>] [--dry-run] [-y] [options]\n\
    flynn volume decommission <id>")]
pub(crate) enum Action {
    /// Add a volume, such as web:/data, or share one that exists. All jobs that are given the path see the same files
    Add {
        /// Give each job its own volume, and one-off jobs none. An existing volume at the path keeps its files
        #[arg(long, conflicts_with = "name")]
        per_job: bool,
        /// Name the volume, to mount it at other paths or in other apps. An existing volume at the path keeps its files
        #[arg(short, long)]
        name: Option<String>,
        /// Mount the shared volume of this app, which must be in the same group
        #[arg(long, value_name = "APP", requires = "name")]
        from: Option<String>,
        /// Mount the shared volume read-only
        #[arg(long, requires = "name")]
        read_only: bool,
        /// Maximum size, such as 5GB, reserved on the host's disk (default: limited only by that disk)
        #[arg(short, long)]
        size: Option<String>,
        /// The volume as TYPE:PATH, such as web:/data
        volume: String,
    },
    /// Grow a volume and keep its files
    Resize {
        /// New size, such as 10GB; volumes cannot shrink
        #[arg(short, long)]
        size: String,
        /// The volume as TYPE:PATH, such as web:/data, or the name of a shared volume
        volume: String,
    },
    /// Remove a volume and its files. If it has a name or other mounts, TYPE:PATH only unmounts it
    Remove {
        #[arg(short, long)]
        yes: bool,
        /// The volume as TYPE:PATH, such as web:/data, or the name of a shared volume
        volume: String,
    },
    /// List removed volumes that can be restored
    Removed {
        /// List the volumes of deleted apps that this app can get
        #[arg(long)]
        deleted_apps: bool,
        #[arg(long)]
        json: bool,
    },
    /// Restore a removed volume and its files
    Restore {
        /// Take the volume from this deleted app. A volume's ID selects one of several, also of this app
        #[arg(long, value_name = "APP")]
        from: Option<String>,
        /// The volume as TYPE:PATH, such as web:/data, or the name of a shared volume
        volume: String,
    },
    /// Move a volume to another host. Its jobs stop only while the last changes are copied and verified
    Move(moves::Args),
    /// List the moves of volumes and their progress
    Moves(Json),
    /// Replace the volumes on a lost host with their newest backups, on other hosts
    ///
    /// The command shows the age of the data before it asks for confirmation. For a service of a compose project, it
    /// recovers the whole project's volumes. It requires the role admin on the team.
    Recover(recover::Args),
    /// Abandon one volume, for example on a lost host; its job gets an empty one
    Decommission {
        /// Volume ID, as listed by `flynn volume`
        id: String,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match args.action {
        None => list::current(args.json, context).await,
        Some(Action::Add { name: None, per_job, size, volume, .. }) => {
            change::add(&volume, size.as_deref(), per_job, context).await
        }
        Some(Action::Add { name: Some(name), from, read_only, size, volume, .. }) => {
            let size = size.as_deref().map(parse_volume_size).transpose()?.unwrap_or_default();
            let wanted = SharedVolume { name, app: from.unwrap_or_default(), size, read_only };
            shared::add(&volume, wanted, context).await
        }
        Some(Action::Remove { yes, volume }) if is_name(&volume) => {
            shared::remove(yes, &volume, context).await
        }
        Some(Action::Resize { size, volume }) if is_name(&volume) => {
            shared::resize(&volume, parse_volume_size(&size)?, context).await
        }
        Some(Action::Restore { from, volume }) if is_name(&volume) => {
            shared::restore(&volume, from.as_deref(), context).await
        }
        Some(Action::Remove { yes, volume }) => change::remove(yes, &volume, context).await,
        Some(Action::Resize { size, volume }) => change::resize(&volume, &size, context).await,
        Some(Action::Removed { deleted_apps: false, json }) => list::removed(json, context).await,
        Some(Action::Removed { deleted_apps: true, json }) => list::orphaned(json, context).await,
        Some(Action::Restore { from, volume }) => {
            change::restore(&volume, from.as_deref(), context).await
        }
        Some(Action::Move(args)) => moves::run(&args, context).await,
        Some(Action::Moves(Json { json })) => moves::list(json, context).await,
        Some(Action::Recover(args)) => recover::run(&args, context).await,
        Some(Action::Decommission { id }) => change::decommission(&id, context).await,
    }
}

fn is_name(volume: &str) -> bool {
    !volume.contains(':') && check_volume_name(volume).is_ok()
}

/// The app's volumes that hold data, including removed ones that can still be restored.
async fn existing(controller: &Controller, app: &str) -> Result<Vec<Volume>> {
    let mut volumes = controller.app_volumes(app).await?;
    volumes.retain(|volume| volume.state != Some(VolumeState::Destroyed) && !volume.delete_on_stop);
    volumes.sort_by(|a, b| {
        (&a.job_type, &a.path, a.created_at).cmp(&(&b.job_type, &b.path, b.created_at))
    });
    Ok(volumes)
}

impl From<VolumeError> for Error {
    fn from(error: VolumeError) -> Self {
        error.hint.into_iter().fold(Self::msg(error.message), Self::hint)
    }
}
