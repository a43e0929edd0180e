//! `flynn-host image`: the images in this host's own store, beside a running daemon.

mod built;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use host_image::{Form, Image, Images, LayerStore, import};

use operator::say;
use operator::table::{render, row};

/// Where the daemon's API is for those who get an image's artifact.
pub(crate) const LOCAL_URL: &str = "http://127.0.0.1:1113";

/// Arguments of `image`.
#[derive(Debug, Args)]
pub(crate) struct ImageArgs {
    /// The daemon's data directory.
    #[arg(long, default_value = crate::start::DATA_DIR)]
    data_dir: PathBuf,
    /// Where the daemon's API is for those who get the image's artifact.
    #[arg(long, default_value = LOCAL_URL)]
    url: String,
    #[command(subcommand)]
    command: ImageCommand,
}

#[derive(Debug, Subcommand)]
enum ImageCommand {
    /// Make an image of directories, .tar or .squashfs files, the lowest layer first.
    Import {
        name: String,
        #[arg(required = true)]
        sources: Vec<PathBuf>,
    },
    /// Import the images that a build has described in a directory, as far as they changed.
    ImportAll { dir: PathBuf },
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
            say(&format!("imported {name} {}\n", image.manifest_id().unwrap_or_default()));
            images.put(image)?;
        }
        ImageCommand::ImportAll { dir } => import_all(&args.data_dir, &dir, &args.url).await?,
        ImageCommand::List => {
            let mut rows = vec![row(["NAME", "ID"])];
            let all = images.all()?;
            rows.extend(
                all.iter()
                    .map(|image| row([&image.name, &image.manifest_id().unwrap_or_default()])),
            );
            say(&render(&rows));
        }
    }
    Ok(())
}

/// Imports the images that a build has described in a directory, as far as they changed.
pub(crate) async fn import_all(data_dir: &Path, from: &Path, url: &str) -> anyhow::Result<()> {
    let images = Images::open(data_dir.join("images.json"));
    let store = LayerStore::open(data_dir.join("layers"), Form::Squashfs)?;
    built::import_all(from, &data_dir.join("imported.json"), &store, &images, url).await
}
