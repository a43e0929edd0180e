//! `flynn import`: an app from what `flynn export` wrote, on this or another cluster.

use controller_api::{App, Artifact, Formation, ProcessCounts, Release, Route};
use kit_ids::ArtifactId;

use super::archive::{self, Files, Parts, is_stored, layer_name, manifest_of};
use super::{deploy, pg};
use crate::connection::{Controller, Path};
use crate::context::Context;
use crate::error::{Error, Result};

/// The app that knows the images which pushed code runs on, and its variable that names the present one.
const BUILDS: &str = "gitreceive";
const RUNNER: &str = "SLUGRUNNER_18_IMAGE_ID";

/// Create an app from a file that flynn export wrote
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn import [-f <file>] [-n <name>] [-q] [-r] [-j <jobs>] [--no-volumes]"
)]
pub(crate) struct Args {
    /// Where from; standard input otherwise
    #[arg(short, long)]
    file: Option<String>,
    /// Another name than the app had
    #[arg(short, long)]
    name: Option<String>,
    /// Show no progress
    #[arg(short, long)]
    quiet: bool,
    /// Make the app's routes, too
    #[arg(short, long)]
    routes: bool,
    /// Ignore the files of volumes in the archive: the app starts with empty volumes
    #[arg(long)]
    no_volumes: bool,
    /// Taken for scripts that name a number: a database is restored in one transaction
    #[arg(short, long, hide = true)]
    jobs: Option<u32>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let controller = context.controller()?;
    let parts = read(args.file.filter(|file| file != "-"), context)?;
    let old: App = parts.json(archive::APP)?.ok_or_else(|| Error::msg("missing app.json"))?;
    let new = App {
        name: args.name.unwrap_or_else(|| old.name.clone()),
        meta: old.meta.clone(),
        strategy: old.strategy,
        deploy_timeout: old.deploy_timeout,
        ..App::default()
    };
    let app = controller.api().create_app(&new).await;
    let app = app.map_err(|error| Error::msg(format!("error creating app: {error}")))?;
    let import = Import { controller, parts, old: old.name, app, no_volumes: args.no_volumes };
    let resources = match import.fill(context).await {
        Ok(resources) => resources,
        Err(failure) => {
            context.stderr(format!("{0} is incomplete: flynn -a {0} delete", import.app.name))?;
            return Err(failure);
        }
    };
    // The route that every app begins with counts.
    let routes = 1 + if args.routes { import.add_routes().await? } else { 0 };
    let name = &import.app.name;
    context.stdout(format!(
        "Imported {name} (added {routes} routes, provisioned {resources} resources)"
    ))
}

fn read(file: Option<String>, context: &mut Context<'_>) -> Result<Parts> {
    match file {
        None => Parts::read(&mut *context.streams.input),
        Some(file) => {
            let opened = std::fs::File::open(context.environment.directory.join(file));
            Parts::read(opened.map_err(Error::io("error opening export file"))?)
        }
    }
}

struct Import {
    controller: Controller,
    parts: Parts,
    /// What the app was called.
    old: String,
    app: App,
    no_volumes: bool,
}

impl Import {
    /// Gives the new app everything but routes; answers how many resources were made.
    async fn fill(&self, context: &mut Context<'_>) -> Result<usize> {
        let Some(mut release) = self.parts.json::<Release>(archive::RELEASE)? else { return Ok(0) };
        let has_dump = self.parts.has(archive::POSTGRES);
        for name in pg::names::additional(&release.env) {
            context.stderr(format!(
                "warning: {name}_URL still points to the database that the exported app used"
            ))?;
        }
        if has_dump {
            let dump = self.parts.path(archive::POSTGRES);
            let env = pg::restored_copy(&self.controller, &self.app.name, dump, context).await?;
            let original = release.env.clone();
            pg::names::replace_copies(&mut release.env, &original, &env);
            release.env.extend(env);
        }
        release.artifacts = self.artifacts(&release, context).await?;
        self.rename_services(&mut release);
        let formation: Option<Formation> = self.parts.json(archive::FORMATION)?;
        let counts: ProcessCounts =
            formation.and_then(|formation| formation.processes).unwrap_or_default();
        let release = deploy::create(&self.controller, &self.app.name, release).await?;
        if !self.no_volumes {
            let owner = (self.app.name.as_str(), &release);
            archive::volumes::import(&self.controller, owner, &self.parts, context).await?;
        }
        deploy::first(&self.controller, &self.app.name, &release, &counts, context).await?;
        Ok(usize::from(has_dump))
    }

    /// The release's artifacts as they are called here.
    async fn artifacts(
        &self,
        release: &Release,
        context: &mut Context<'_>,
    ) -> Result<Vec<ArtifactId>> {
        let known: Vec<Artifact> = self.parts.json(archive::ARTIFACTS)?.unwrap_or_default();
        let mut here = Vec::new();
        for id in &release.artifacts {
            let artifact = known.iter().find(|artifact| artifact.id.as_ref() == Some(id));
            here.push(match artifact.filter(|artifact| is_stored(artifact)) {
                Some(artifact) => self.store(artifact, context).await?,
                None => self.image_of_the_platform(id).await?,
            });
        }
        Ok(here)
    }

    /// Stores an artifact's files and has the controller know it.
    async fn store(&self, artifact: &Artifact, context: &mut Context<'_>) -> Result<ArtifactId> {
        let files = Files::of(&self.controller).await?;
        let manifest = manifest_of(artifact)?;
        for layer in manifest.layers() {
            let name = format!("{}.layer", layer.id);
            if !self.parts.has(&name) {
                return Err(Error::msg(format!("the archive lacks {name}")));
            }
            files
                .put_layer(&layer_name(artifact, &layer.id)?, &self.parts.path(&name), context)
                .await?;
        }
        files.put_manifest(artifact, &manifest, context).await?;
        let new = Artifact { id: None, created_at: None, ..artifact.clone() };
        let made: Artifact = self.controller.post(Path::of(&["artifacts"]), &new).await?;
        made.id.ok_or_else(|| Error::msg("the controller answered an artifact without an id"))
    }

    /// An image that every platform has: the same one here, or the one that has taken its place.
    async fn image_of_the_platform(&self, id: &ArtifactId) -> Result<ArtifactId> {
        let same: Option<Artifact> =
            self.controller.find(Path::of(&["artifacts", id.as_str()])).await?;
        if same.is_some() {
            return Ok(id.clone());
        }
        let builds = deploy::current(&self.controller, BUILDS).await?.unwrap_or_default();
        let runner = builds.env.get(RUNNER).and_then(|id| id.parse().ok());
        runner.ok_or_else(|| Error::msg(format!("this cluster has no image for artifact {id}")))
    }

    /// Services carry the app's name.
    fn rename_services(&self, release: &mut Release) {
        let (old, new) = (format!("{}-", self.old), format!("{}-", self.app.name));
        let rename = |service: &mut String| {
            if let Some(rest) = service.strip_prefix(&old) {
                *service = format!("{new}{rest}");
            }
        };
        for process in release.processes.values_mut() {
            rename(&mut process.service);
            let services = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
            services.for_each(|service| rename(&mut service.name));
        }
    }

    /// Makes the routes that nobody has here; answers how many.
    async fn add_routes(&self) -> Result<usize> {
        let mut routes: Vec<Route> = self.parts.json(archive::ROUTES)?.unwrap_or_default();
        // A path needs the route of its domain, and the oldest are last.
        routes.sort_by_key(|route| route.path.len());
        let mut added = 0;
        for mut route in routes {
            if let Some(rest) = route.service.strip_prefix(&format!("{}-", self.old)) {
                route.service = format!("{}-{rest}", self.app.name);
            }
            let route = Route { id: None, parent_ref: String::new(), ..route };
            let path = Path::of(&["apps", &self.app.name, "routes"]);
            match self.controller.post::<Route>(path, &route).await {
                Ok(_) => added += 1,
                Err(failure) if failure.is_conflict() => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(added)
    }
}
