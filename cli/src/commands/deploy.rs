//! `flynn deploy`: uploads a container image and deploys it, or has the cluster build and deploy a source.

use controller_api::{
    AppSetup, Artifact, BuildResult, GitLocation, MAX_BUILD_ARCHIVE, META_IMAGE_SOURCE, NewBuild,
    NewBuildDeployment, Role,
};
use kit_oci::Platform;
use registry_api::{META_DIGEST, META_IMAGE, META_SERVER, entrypoint};

use crate::connection::optional;
use crate::context::Context;
use crate::deploy::build::{self, follow_queued, push};
use crate::deploy::{self, kept};
use crate::error::{Error, Result};
use crate::image::{Image, cluster_platform};
use crate::role;
use crate::variables::{self, key_value};
use crate::words::{needs_shell, parse_entrypoint};

/// Deploy a container image from a registry, from local Docker or Podman, or from a file, or have
/// the cluster build a git repository or an archive
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn deploy --image <image> [--port <port> | --no-web] [--process <type>=<command>]... [--entrypoint <entrypoint>] [--platform <platform>]\n\
        flynn deploy --git <url>[#<ref>] [--directory <path>] [--env-file <file>] [--database <provider>]... [--detach]\n\
        flynn deploy --pull <image> [--port <port>] [--env-file <file>] [--database <provider>]... [--detach]\n\
        flynn deploy --archive <file> [--directory <path>] [--env-file <file>] [--database <provider>]... [--detach]",
    group = clap::ArgGroup::new("queued").conflicts_with_all(["image", "no_web", "processes", "entrypoint", "platform"])
)]
pub(crate) struct Args {
    /// Image to deploy: nginx:1.27, ghcr.io/me/app@sha256:…, docker-archive:FILE, oci-archive:FILE
    /// or oci:DIRECTORY
    #[arg(long, required_unless_present = "queued")]
    image: Option<String>,
    /// Repository that the cluster fetches and builds, optionally with a branch, tag or commit after #, or the address
    /// of a branch or directory on a forge. With -, stdin has the URL, which keeps its password out of the command line
    #[arg(long, value_name = "URL", group = "queued", conflicts_with = "port")]
    git: Option<String>,
    /// Image that the cluster pulls from its registry, without passing through this machine
    #[arg(long, value_name = "IMAGE", group = "queued")]
    pull: Option<String>,
    /// Small uncompressed tar archive that the cluster builds
    #[arg(long, value_name = "FILE", group = "queued", conflicts_with = "port")]
    archive: Option<String>,
    /// The app's directory in the repository or archive, or . for the root; saved as its PROJECT_PATH
    #[arg(long, value_name = "PATH", conflicts_with_all = ["image", "pull"])]
    directory: Option<String>,
    /// Set the variables in this .env file for the build and the app; with -, stdin has them
    #[arg(long, value_name = "FILE", conflicts_with = "image")]
    env_file: Option<String>,
    /// Add a database before the build unless the app has one: postgres, mysql, mongodb or redis
    #[arg(long = "database", value_name = "PROVIDER", conflicts_with = "image")]
    databases: Vec<String>,
    /// Print the build's number instead of following its output
    #[arg(short, long, conflicts_with = "image")]
    detach: bool,
    /// Port on which the image's server listens; saved as the app's PORT. By default, a port that the
    /// image exposes
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The image has no server: run its command as the process type worker
    #[arg(long, conflicts_with = "port")]
    no_web: bool,
    /// Add a process type, for example --process "worker=bin/work --all"; the image's ENTRYPOINT is
    /// prepended to the command
    #[arg(long = "process", value_name = "TYPE=COMMAND")]
    processes: Vec<String>,
    /// Replace the image's ENTRYPOINT and discard its CMD, for the --process types if there are any: words, a JSON
    /// list, or '' for none. Later images keep it
    #[arg(long)]
    entrypoint: Option<String>,
    /// Platform to select from a multi-platform image, for example linux/arm64; must match the
    /// cluster's hosts
    #[arg(long)]
    platform: Option<String>,
    /// Print the build, or the release of --image, as JSON. Other output goes to stderr
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    match &args.image {
        Some(image) => upload(&args, image, context).await,
        None => queue_build(args, context).await,
    }
}

async fn queue_build(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    if args.git.as_deref() == Some("-") && args.env_file.as_deref() == Some("-") {
        return Err(Error::msg("--git and --env-file cannot both read stdin"));
    }
    let mut setup =
        AppSetup { directory: args.directory, databases: args.databases, ..AppSetup::default() };
    if let Some(file) = &args.env_file {
        setup.env.extend(variables::read(file, context)?);
    }
    let mut new = NewBuild { git: None, image: args.pull, port: args.port };
    if let Some(url) = args.git {
        let url = if url == "-" { context.read_text("-")? } else { url };
        let found = GitLocation::parse(&url, "", setup.directory.as_deref().unwrap_or_default());
        let GitLocation { git, directory } = found.map_err(|it| Error::msg(it.to_string()))?;
        setup.directory = Some(directory).filter(|it| !it.is_empty()).or(setup.directory);
        new.git = Some(git);
    }
    let archive = args.archive.map(|file| read_archive(&file, context)).transpose()?;
    // A setup carries its archive in JSON, at twice the size.
    let queued = match (archive, setup == AppSetup::default()) {
        (Some(tar), true) => controller.create_build_from_archive(&app, tar.into()).await.map(Some),
        (None, true) => controller.create_build(&app, &new).await.map(Some),
        (archive, false) => {
            setup.build = archive.is_none().then_some(new);
            setup.archive = archive.map(hex::encode);
            controller.set_up_app(&app, &setup).await
        }
    };
    let queued = queued.map_err(build::failed)?;
    let queued = queued.ok_or_else(|| Error::msg("the controller returned no build"))?;
    follow_queued(&controller, &queued, args.detach, args.json, context).await
}

fn read_archive(file: &str, context: &Context<'_>) -> Result<Vec<u8>> {
    let bytes = std::fs::read(context.environment.directory.join(file));
    let bytes = bytes.map_err(Error::io(format!("could not read {file}")))?;
    if bytes.len() > MAX_BUILD_ARCHIVE {
        return Err(Error::msg(format!("{file} is larger than {} MiB", MAX_BUILD_ARCHIVE >> 20))
            .hint("deploy larger sources with git push or --git"));
    }
    Ok(bytes)
}

async fn upload(args: &Args, reference: &str, context: &mut Context<'_>) -> Result<()> {
    let processes: Vec<_> =
        args.processes.iter().map(|text| process(text)).collect::<Result<_, _>>()?;
    let entrypoint = args.entrypoint.as_deref().map(parse_entrypoint).transpose()?;
    let platform = args.platform.as_deref().map(platform).transpose()?;
    let target = context.target()?;
    let (cluster, name) = (target.cluster, target.app?);
    let controller = context.connect(&cluster)?;
    let app = controller.app(&name).await?;
    role::require(&controller, &name, Role::Deployer, "deploying an image").await?;
    let current = deploy::current(&controller, &name).await?;
    let formation = match current.as_ref().and_then(|release| release.id.as_ref()) {
        Some(id) => optional(controller.formation(&name, id).await)?,
        None => None,
    };
    let counts = formation.map(|formation| formation.processes.unwrap_or_default());
    if args.no_web && counts.as_ref().and_then(|counts| counts.get(registry_api::WEB)) > Some(&0) {
        return Err(Error::msg(format!("cannot deploy with --no-web: {name} has web jobs"))
            .hint("stop them with `flynn scale web=0`, deploy, then run `flynn scale worker=1`"));
    }
    let native = cluster_platform(&controller).await?;
    if let Some(given) = platform.as_ref().filter(|given| !given.runs_on(&native)) {
        let text = format!("cannot deploy with --platform {given}: the cluster runs {native}");
        return Err(
            Error::msg(text).hint(format!("omit the option, and use an image for {native}"))
        );
    }
    let platform = platform.unwrap_or(native);
    let (mut image, place) = Image::find(reference, &platform, context.environment).await?;
    context.stderr(format!("Deploying {reference} from {place}"))?;
    let artifact = push(&cluster, &controller, &app, &mut image, context).await?;
    let digest = image.digest().to_string();
    let mut build = BuildResult { entrypoint, ..args.build_result(&processes, &artifact) };
    build.meta.insert(META_IMAGE.to_owned(), reference.to_owned());
    build.meta.insert(META_DIGEST.to_owned(), digest.clone());
    if image.is_from_registry() {
        build.meta.insert(META_IMAGE_SOURCE.to_owned(), reference.to_owned());
    }
    let request = NewBuildDeployment { build, ..NewBuildDeployment::default() };
    let send = || controller.deploy_build(&name, &request);
    let started = deploy::send_when_idle(&controller, &name, context, send).await?;
    if let Some(note) = started.server_note.as_ref().filter(|_| !args.no_web) {
        context.stderr(note)?;
    }
    kept::finish_build(&controller, &name, &started, context).await?;
    let release = &started.release;
    context.stderr(format!("Created release {} with {digest}.", context.release_name(release)))?;
    if args.json {
        context.json(
            &serde_json::json!({"release": release.id, "number": release.number, "digest": digest}),
        )?;
    }
    started.volumes_note.map_or(Ok(()), |text| context.stderr(text))
}

impl Args {
    /// The image with the options. `processes` are the parsed `--process` options.
    fn build_result(&self, processes: &[(String, Vec<String>)], image: &Artifact) -> BuildResult {
        let entrypoint = entrypoint(image);
        let mut build = BuildResult { artifact: image.id.clone(), ..BuildResult::default() };
        for (name, command) in processes {
            build.processes.insert(name.clone(), [&entrypoint[..], command].concat());
        }
        build.env.extend(self.port.map(|port| ("PORT".to_owned(), port.to_string())));
        build.meta.extend(self.no_web.then(|| (META_SERVER.to_owned(), "false".to_owned())));
        build
    }
}

/// Parses `TYPE=COMMAND`. A command with shell syntax is run through a shell.
pub fn process(text: &str) -> Result<(String, Vec<String>)> {
    let invalid = || {
        Error::msg(format!("invalid process type {text:?}: expected TYPE=COMMAND"))
            .hint("for example --process \"worker=bin/work --all\"")
    };
    let (name, command) = key_value(text).ok_or_else(invalid)?;
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.is_empty() || !name.chars().all(is_name) || command.trim().is_empty() {
        return Err(invalid());
    }
    let words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
    if words.iter().any(|word| needs_shell(word)) {
        return Ok((name, ["/bin/sh", "-c", &command].map(str::to_owned).into()));
    }
    Ok((name, words))
}

/// Reads `linux/arm64` or `linux/arm64/v8`.
pub fn platform(text: &str) -> Result<Platform> {
    let mut parts = text.splitn(3, '/').map(str::to_owned);
    let (os, architecture) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    if os.is_empty() || architecture.is_empty() {
        return Err(Error::msg(format!(
            "invalid platform {text:?}: expected OS/ARCH, for example linux/arm64"
        )));
    }
    Ok(Platform { os, architecture, variant: parts.next().unwrap_or_default() })
}
