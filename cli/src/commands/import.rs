//! `flynn import`: uploads an export, from which the controller creates an app or a compose project.

use std::fs::File;
use std::path::PathBuf;

use controller_api::export::{self, AppArchive, ImportRequest, Project};
use controller_api::{
    DeploymentStatus, REASON_STATEMENT_FAILED, Restore, RestoreKind, SavedVolume,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio_util::io::ReaderStream;

use crate::archive::Parts;
use crate::attached::unless_interrupted;
use crate::connection::Controller;
use crate::context::Context;
use crate::database::transfer::STATEMENT_FAILED;
use crate::error::{Error, Result};
use crate::progress::Progress;
use crate::{app, compose, deploy, heroku_import, operation};

/// Create an app from an archive of flynn export, or a project from one of flynn compose export
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn import [-f <file>] [-n <name>] [--team <team>] [-q] [-r] [--no-volumes]\n\
    flynn import --heroku <app> [-n <name>] [--team <team>] [--dry-run]"
)]
pub(crate) struct Args {
    /// Input file (default: standard input)
    #[arg(short, long)]
    file: Option<String>,
    /// Name of the new app or project (default: the exported name)
    #[arg(short, long)]
    name: Option<String>,
    /// The team that owns the new app (default: the only team of which you are an admin)
    #[arg(long, value_name = "team")]
    team: Option<String>,
    #[arg(short, long)]
    quiet: bool,
    /// Also create the app's routes
    #[arg(short, long)]
    routes: bool,
    /// Ignore the files of volumes in the archive: the app starts with empty volumes
    #[arg(long)]
    no_volumes: bool,
    /// Copy the settings of this Heroku app, without its code and data. HEROKU_API_KEY must be set
    #[arg(long, value_name = "app", conflicts_with_all = ["file", "routes", "no_volumes"])]
    heroku: Option<String>,
    /// With --heroku, show what would be copied, and create nothing
    #[arg(long, requires = "heroku", conflicts_with_all = ["file", "routes", "no_volumes"])]
    dry_run: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    args.name.as_deref().filter(|name| !name.is_empty()).map_or(Ok(()), app::check_name)?;
    if let Some(source) = args.heroku {
        let Args { name, team, dry_run, .. } = args;
        let import = heroku_import::Import { source, name, team, dry_run };
        return Box::pin(heroku_import::run(import, context)).await;
    }
    let controller = context.controller()?;
    let parts = read(args.file.clone().filter(|file| file != "-"), context)?;
    let project: Option<Project> = parts.json(export::PROJECT)?;
    let archives = match &project {
        Some(project) => read_services(&parts, project)?,
        None => vec![parts],
    };
    let mut request = ImportRequest {
        name: args.name,
        team: args.team,
        routes: args.routes,
        no_volumes: args.no_volumes,
        project,
        apps: Vec::new(),
    };
    let mut files = Vec::new();
    for parts in &archives {
        request.apps.push(describe(parts, args.no_volumes, &mut files)?);
    }
    let started = upload(&controller, &request, files, args.quiet).await?;
    drop(archives);
    let restore = follow(&controller, started, args.quiet, context).await?;
    if restore.error.is_some() {
        return Err(explain(&controller, restore, &request, context).await);
    }
    let name = &restore.target;
    if restore.kind == RestoreKind::Project {
        compose::apply::print_urls(&controller, name, context).await?;
        return context.stdout(format!("Imported the project {name}"));
    }
    let routes = controller.app_routes(name).await?.len();
    let resources = controller.app_resources(name).await?.len();
    context.stdout(format!(
        "Imported {name} (added {routes} routes, provisioned {resources} resources)"
    ))
}

fn read(file: Option<String>, context: &mut Context<'_>) -> Result<Parts> {
    let Some(file) = file else { return Parts::read(&mut *context.streams.input) };
    let opened = File::open(context.environment.directory.join(file));
    let failed = |error| Error::msg(format!("cannot open the export: {error}"));
    Parts::read(opened.map_err(failed)?)
}

fn read_services(parts: &Parts, project: &Project) -> Result<Vec<Parts>> {
    let read = |member: String| {
        let path = parts.path(&member);
        let file = File::open(&path);
        let read =
            Parts::read(file.map_err(Error::io(format!("cannot read {member} in the archive")))?);
        // Its members take the same space again.
        drop(std::fs::remove_file(path));
        read
    };
    (0..project.services.len()).map(Project::member).map(read).collect()
}

/// Adds the paths of the archive's files to `paths`, in their order.
fn describe(parts: &Parts, no_volumes: bool, paths: &mut Vec<PathBuf>) -> Result<AppArchive> {
    if !parts.has(export::APP) {
        return Err(Error::msg("missing app.json"));
    }
    let mut archive = AppArchive::default();
    for name in &parts.names {
        // The tar of macOS adds hidden files.
        if name.starts_with('.')
            || no_volumes && (name.starts_with("volume-") || name == SavedVolume::LIST)
        {
            continue;
        }
        if name.rsplit_once('.').is_some_and(|(_, extension)| extension == "json") {
            archive.documents.extend(parts.json(name)?.map(|document| (name.clone(), document)));
            continue;
        }
        let path = parts.path(name);
        let size = path.metadata().map_err(Error::io(format!("cannot read {name}")))?.len();
        archive.files.push((name.clone(), size));
        paths.push(path);
    }
    Ok(archive)
}

async fn upload(
    controller: &Controller,
    request: &ImportRequest,
    files: Vec<PathBuf>,
    quiet: bool,
) -> Result<Restore> {
    let progress = Progress::new(quiet);
    progress.set_total(request.apps.iter().flat_map(|app| &app.files).map(|(_, size)| size).sum());
    let counter = progress.clone();
    let bytes = stream::iter(files)
        .then(tokio::fs::File::open)
        .map_ok(|file| ReaderStream::with_capacity(file, 256 << 10))
        .try_flatten()
        .inspect_ok(move |chunk| counter.add(chunk.len()));
    let send = async {
        controller.start_import(request, bytes).await.map_err(|error| {
            let is_taken = error.api_code() == Some(kit_http::ErrorCode::ObjectExists);
            let error = Error::from(error);
            if is_taken { error.hint("use -n NAME") } else { error }
        })
    };
    let started = unless_interrupted("the upload was interrupted", send).await;
    progress.end();
    started
}

/// With `quiet`, it prints only the warnings.
async fn follow(
    controller: &Controller,
    restore: Restore,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<Restore> {
    if !quiet {
        operation::announce(context)?;
        return operation::follow(controller, restore, None, context).await;
    }
    let message = format!("the operation continues\nhint: {}", operation::hint(&restore));
    let wait = async { Ok(controller.follow_restore(restore, |_| {}).await?) };
    let restore = unless_interrupted(&message, wait).await?;
    for message in restore.messages.iter().filter(|message| message.is_warning) {
        context.stderr(&message.text)?;
    }
    Ok(restore)
}

/// The error of a failed import. If its app exists and did not start, this first shows the output of its jobs.
async fn explain(
    controller: &Controller,
    restore: Restore,
    request: &ImportRequest,
    context: &mut Context<'_>,
) -> Error {
    let name = &restore.target;
    let message = restore.error.clone().unwrap_or_default();
    if restore.reason.as_deref() == Some(REASON_STATEMENT_FAILED) {
        return Error::Ended { message, status: STATEMENT_FAILED };
    }
    let error = Error::msg(message);
    let deployments = controller.deployments(name).await.unwrap_or_default();
    let failed = deployments.iter().find(|it| {
        it.status == Some(DeploymentStatus::Failed)
            && it.created_at.is_some_and(|time| time.0 >= restore.created_at.0)
    });
    let Some(failed) = failed else { return error };
    drop(deploy::failed::show(controller, name, (failed.new_release.as_ref(), ""), context).await);
    let names = request.apps.first().and_then(|app| app.documents.get(export::WRITE_ONLY));
    let names = names.and_then(|names| serde_json::from_value::<Vec<String>>(names.clone()).ok());
    let cause = match names {
        Some(names) => {
            format!("set {} with `flynn -a {name} env set --write-only`", names.join(", "))
        }
        None => format!("see `flynn -a {name} log`"),
    };
    error.hint(format!("{name} has its settings and data, but did not start: {cause}"))
}
