//! `flynn compose up`, and the commands that only get its images.

use controller_api::{ComposeDomain, ComposeGoal, ComposeSelection, ComposeSource};

use super::git;
use super::project::{FileArgs, Location};
use crate::compose::apply::RunArgs;
use crate::compose::{PlacementArgs, UpdateArgs};
use crate::connection::optional;
use crate::context::Context;
use crate::error::Result;

#[derive(Debug, clap::Args)]
#[command(mut_arg("detach", |it| it.help("Return when the jobs have started, although they may not be up yet")))]
pub(super) struct UpArgs {
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    update: UpdateArgs,
    #[command(flatten)]
    run: RunArgs,
    /// Repository that the cluster fetches and deploys, optionally with a branch, tag or commit
    /// after #. With -, stdin has the URL
    #[arg(long, value_name = "url", conflicts_with_all = ["pull", "remove_orphans", "services", "force_recreate", "overwrite", "allow_detach", "accept", "scale", "allow_ports"])]
    git: Option<String>,
    #[command(flatten)]
    selection: SelectionArgs,
    /// Restart the named services, or else all, even if they have not changed
    #[arg(long)]
    force_recreate: bool,
    /// Run this many jobs of a service, until the next `up`
    #[arg(long, value_name = "service=count", value_parser = parse_scale)]
    scale: Vec<(String, u32)>,
    /// Keep this published port although it is outside the range of TCP and UDP routes; requires a cluster admin
    #[arg(long = "allow-port", value_name = "port")]
    allow_ports: Vec<u16>,
    #[arg(long, conflicts_with = "git")]
    dry_run: bool,
    /// Print the plan as JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
    // Scripts pass this option of Docker's `up` routinely.
    /// No effect: an image is built whenever its context has changed
    #[arg(long)]
    build: bool,
    /// Wait until the services are up, even with --detach
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct SelectionArgs {
    /// Change only these services and those that they depend on (default: all)
    #[arg(value_name = "service", conflicts_with = "remove_orphans")]
    services: Vec<String>,
    /// Leave out the services that they depend on
    #[arg(long, requires = "services")]
    no_deps: bool,
}

impl SelectionArgs {
    pub(super) fn into_selection(self) -> Option<ComposeSelection> {
        let services = self.services.into_iter().collect();
        Some(ComposeSelection { services, no_deps: self.no_deps, goal: None })
            .filter(|it| !it.services.is_empty())
    }
}

/// What a project is deployed from.
#[derive(Debug, clap::Args)]
pub(super) struct SourceArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    placement: PlacementArgs,
    /// Route a domain to a service, for example web:8080=shop.example.com. Without a domain, the
    /// app's default domain is used
    #[arg(long = "domain", value_name = "service[:port][=domain]", value_parser = parse_domain)]
    domains: Vec<ComposeDomain>,
}

impl SourceArgs {
    /// The options without any file's content. `earlier` are those before the subcommand.
    pub(super) fn into_source(self, earlier: FileArgs) -> ComposeSource {
        let source = ComposeSource { domains: self.domains, ..self.placement.into_source() };
        self.files.add_to(earlier.add_to(source))
    }
}

#[derive(Debug, clap::Args)]
pub(super) struct BuildArgs {
    /// Services whose images to build (default: all)
    #[arg(value_name = "service")]
    services: Vec<String>,
    /// Build even if nothing has changed, with the latest base images
    #[arg(long)]
    pull: bool,
    /// Like --pull, and clear the build cache first
    #[arg(long)]
    no_cache: bool,
}

pub(super) async fn up(
    args: UpArgs,
    name: Option<String>,
    files: FileArgs,
    context: &mut Context<'_>,
) -> Result<()> {
    let source = args.source.into_source(files);
    if let Some(url) = &args.git {
        let run = RunArgs { detach: args.run.detach && !args.wait, ..args.run };
        return git::up(name, source, url, &run, context).await;
    }
    let location = Location::find(source, name, context.environment)?;
    let selection = args.selection.into_selection();
    let mut change = location.read(&args.update, selection, context.environment)?;
    change.request.force_recreate = args.force_recreate;
    change.request.scale = args.scale.into_iter().collect();
    change.request.allow_ports = args.allow_ports.into_iter().collect();
    change.request.until_started = args.run.detach && !args.wait;
    if args.dry_run {
        return change.show(args.json, context).await;
    }
    change.always_follow().apply(&args.run, context).await
}

pub(super) async fn pull(
    location: Location,
    services: Vec<String>,
    context: &mut Context<'_>,
) -> Result<()> {
    get_images(location, services, ComposeGoal::Images, true, context).await
}

pub(super) async fn build(
    location: Location,
    args: BuildArgs,
    context: &mut Context<'_>,
) -> Result<()> {
    let BuildArgs { services, pull, no_cache } = args;
    let (files, _) = location.merge(&services, context.environment)?;
    let is_built = |name: &String| {
        (services.is_empty() || services.contains(name))
            && files.services.get(name).is_some_and(|it| it.build.is_some())
    };
    if !files.services.keys().any(is_built)
        && services.iter().all(|it| files.services.contains_key(it))
    {
        return context.stderr("Nothing to build: no selected service has the key `build`.");
    }
    if no_cache {
        let controller = context.controller()?;
        let project = optional(controller.compose_project(&location.name).await)?;
        for service in project.iter().flat_map(|it| &it.services).filter(|it| is_built(&it.name)) {
            controller.clear_build_cache(&service.app).await?;
        }
    }
    get_images(location, services, ComposeGoal::Builds, pull || no_cache, context).await
}

/// With `again`, images whose sources are unchanged are replaced too.
async fn get_images(
    location: Location,
    services: Vec<String>,
    goal: ComposeGoal,
    again: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let update = UpdateArgs { pull: again.then(|| "always".to_owned()), ..UpdateArgs::default() };
    let services = services.into_iter().collect();
    let selection = ComposeSelection { services, no_deps: true, goal: Some(goal) };
    let mut change = location.read(&update, Some(selection), context.environment)?;
    change.apply_quietly(context).await.map(drop)
}

fn parse_scale(text: &str) -> Result<(String, u32), &'static str> {
    let (service, count) = text.split_once('=').unwrap_or_default();
    let count = count.parse().map_err(|_| "expected SERVICE=COUNT, for example worker=3")?;
    Ok((service.to_owned(), count))
}

fn parse_domain(text: &str) -> Result<ComposeDomain, String> {
    let (target, domain) = text.split_once('=').unwrap_or((text, ""));
    let (service, port) = target.split_once(':').map_or((target, None), |(a, b)| (a, Some(b)));
    let port = port.map(|port| port.parse().ok().filter(|port| *port != 0));
    let lacks_service = service.is_empty() || (domain.is_empty() && service.contains('.'));
    if lacks_service || port == Some(None) {
        return Err("expected SERVICE[:PORT][=DOMAIN], for example web=shop.example.com".to_owned());
    }
    Ok(ComposeDomain {
        service: service.to_owned(),
        port: port.flatten(),
        domain: domain.to_owned(),
        strip_prefix: false,
    })
}
