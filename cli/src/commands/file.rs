//! `flynn file`: manages the configuration files that are mounted into an app's jobs.

use std::io::Read as _;

use controller_api::ReleaseFile;
use controller_api::files::{self, FilesChange};
use kit_terminal::Table;
use kit_units::format_size;

use crate::arguments::options::Listing;
use crate::context::{Context, write_all};
use crate::deploy;
use crate::error::{Error, Result};

pub(crate) type Args = Listing<Action>;

/// Manage configuration files, which are part of the release and are mounted into all its jobs
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Add or replace a file and deploy a release with it
    Add(AddArgs),
    /// Print a file's content
    Show {
        /// Path in the job
        path: String,
    },
    /// Remove files and deploy a release without them
    Remove {
        /// Paths in the job
        #[arg(required = true, value_name = "PATH")]
        paths: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    /// Local file, or - for stdin
    source: String,
    /// Absolute path in the job, including the file's name
    path: String,
    /// Permissions in octal; defaults to 644
    #[arg(long, value_parser = parse_mode)]
    mode: Option<u32>,
    /// Numeric owner and group; defaults to the user that the job runs as
    #[arg(long, value_name = "UID[:GID]", value_parser = parse_owner)]
    owner: Option<(u32, Option<u32>)>,
    /// Let each job change its own copy, which is discarded when the job exits
    #[arg(long)]
    writable: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Some(action) = args.action else { return list(args.json, context).await };
    let change = match action {
        Action::Show { path } => return show(&path, context).await,
        Action::Add(add) => FilesChange { set: vec![read(add, context)?], remove: Vec::new() },
        Action::Remove { paths } => FilesChange { set: Vec::new(), remove: paths },
    };
    let (controller, app) = context.controller_and_app()?;
    let send = || controller.change_files(&app, &change);
    let change = deploy::send_when_idle(&controller, &app, context, send).await?;
    deploy::finish_change(&controller, &app, &change, context).await
}

async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let files = controller.files(&app).await?;
    if json {
        let files = files.into_iter().map(|file| ReleaseFile { content: Vec::new(), ..file });
        return context.json(&Vec::from_iter(files));
    }
    let mut table = Table::with_header(&["PATH", "SIZE", "MODE", "OWNER", "WRITABLE"]);
    for file in files {
        let id = |id: Option<u32>| id.map_or_else(|| "-".to_owned(), |id| id.to_string());
        table.row([
            if file.is_directory { format!("{}/", file.path) } else { file.path.clone() },
            format_size(file.content.len() as u64),
            format!("{:03o}", file.effective_mode()),
            format!("{}:{}", id(file.uid), id(file.gid)),
            if file.writable { "yes" } else { "no" }.to_owned(),
        ]);
    }
    context.table(&table)
}

async fn show(path: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let files = controller.files(&app).await?;
    let file = files.into_iter().find(|file| file.path == path).ok_or_else(|| {
        Error::msg(format!("{app} has no file {path:?}"))
            .hint(format!("list its files with `flynn -a {app} file`"))
    })?;
    if context.is_terminal() {
        return context.print(&String::from_utf8_lossy(&file.content));
    }
    write_all(context.streams.out, file.content)
}

fn read(args: AddArgs, context: &mut Context<'_>) -> Result<ReleaseFile> {
    let AddArgs { source, path, mode, owner, writable } = args;
    let (local, limit) = (context.environment.directory.join(&source), files::MAX_BYTES as u64 + 1);
    let mut content = Vec::new();
    let read = if source == "-" {
        (&mut *context.streams.input).take(limit).read_to_end(&mut content)
    } else if local.is_dir() {
        return Err(Error::msg(format!("{source} is a directory")).hint("add each of its files"));
    } else {
        std::fs::File::open(local).and_then(|file| file.take(limit).read_to_end(&mut content))
    };
    read.map_err(Error::io(format!("could not read {source}")))?;
    if content.len() > files::MAX_BYTES {
        return Err(Error::msg(format!("{source} is larger than {} MiB", files::MAX_BYTES >> 20))
            .hint("put large files in the image or in a volume"));
    }
    let (uid, gid) = (owner.map(|(uid, _)| uid), owner.and_then(|(_, gid)| gid));
    Ok(ReleaseFile { path, content, mode, uid, gid, writable, ..ReleaseFile::default() })
}

fn parse_mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8).map_err(|_| "expected octal digits, for example 600")
}

fn parse_owner(text: &str) -> Result<(u32, Option<u32>), &'static str> {
    let parse = |id: &str| id.parse().map_err(|_| "expected numbers, for example 1000:1000");
    match text.split_once(':') {
        Some((uid, gid)) => Ok((parse(uid)?, Some(parse(gid)?))),
        None => Ok((parse(text)?, None)),
    }
}
