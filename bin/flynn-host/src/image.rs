//! `flynn-host image`: manages this host's image store, also while the daemon is running.

mod pull;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use host::commands::{LOCAL_URL, built_images};
use host_image::{Form, Image, Images, LayerStore, import};
use kit_terminal::Table;
use operator::{hinted, is_container_image, stdout};

pub(crate) use self::pull::pull;

#[derive(Debug, Args)]
pub(crate) struct ImageArgs {
    /// The daemon's data directory.
    #[arg(long, default_value = installer::DATA_DIR)]
    data_dir: PathBuf,
    /// Host API URL from which the image's layers are fetched.
    #[arg(long, default_value = LOCAL_URL)]
    url: String,
    #[command(subcommand)]
    command: ImageCommand,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Create an image from directories, .tar or .squashfs files.
    Import {
        /// Image name.
        name: String,
        /// Layers, lowest first.
        #[arg(required = true)]
        sources: Vec<PathBuf>,
    },
    /// Import the new and changed images from a directory of built images.
    ImportAll {
        /// Directory with one .json file per image, for example /usr/share/flynn/images.
        dir: PathBuf,
    },
    /// Store a container image, or its new version, for `flynn-host run`.
    Pull {
        /// NAME:TAG in a registry, docker-archive:FILE, oci-archive:FILE or oci:DIRECTORY.
        reference: String,
    },
    /// Remove a container image. Its layers are deleted when they are unused and the disk is nearly full.
    Remove {
        /// Image name.
        name: String,
    },
    /// List images.
    List,
}

pub(crate) async fn run(args: ImageArgs) -> anyhow::Result<()> {
    let images = Images::open(args.data_dir.join("images.json"));
    match args.command {
        ImageCommand::Import { name, sources } => {
            // Importing only writes the file; how layers are mounted matters to the daemon alone.
            let store = LayerStore::open(args.data_dir.join("layers"), Form::Squashfs)?;
            let mut layers = Vec::new();
            for source in &sources {
                layers.push(import::path(&store, source).await?);
            }
            let image = Image::of_layers(&name, &layers, &args.url);
            stdout(&format!("imported {name} {}\n", image.manifest_id().unwrap_or_default()));
            images.put(image)?;
        }
        ImageCommand::ImportAll { dir } => import_all(&args.data_dir, &dir, &args.url).await?,
        ImageCommand::Pull { reference } => {
            // Without a tag, `postgres` would replace the system image.
            let tag = if is_container_image(&reference) { "" } else { ":latest" };
            let name = format!("{reference}{tag}");
            pull(&args.data_dir, &name).await?;
            stdout(&format!("pulled {name}\n"));
        }
        ImageCommand::Remove { name } => {
            if !is_container_image(&name) || images.get(&name)?.is_none() {
                let message = format!("no container image {name:?} on this host");
                return Err(hinted(
                    message,
                    "`flynn-host image list` shows the names, with their tags",
                ));
            }
            images.remove(&name)?;
            stdout(&format!("removed {name}\n"));
        }
        ImageCommand::List => {
            let mut table = Table::with_header(&["NAME", "ID"]);
            for image in images.all()? {
                table.row([image.name.clone(), image.manifest_id().unwrap_or_default()]);
            }
            stdout(&table.render());
        }
    }
    Ok(())
}

/// Imports the new and changed images from a directory of built images.
pub(crate) async fn import_all(data_dir: &Path, from: &Path, url: &str) -> anyhow::Result<()> {
    let images = Images::open(data_dir.join("images.json"));
    let store = LayerStore::open(data_dir.join("layers"), Form::Squashfs)?;
    let record = data_dir.join("imported.json");
    let origin = if from == Path::new(installer::install::IMAGES) {
        built_images::Origin::Packages
    } else {
        built_images::Origin::Other
    };
    built_images::import_all(from, &record, &store, &images, url, origin).await?;
    Ok(host::retired_images::keep_imported(data_dir, from)?)
}
