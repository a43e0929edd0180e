//! `flynn import`: creates an app from an archive of `flynn export`, on this or another cluster.

use std::collections::BTreeMap;

use controller_api::{
    App, ArchitectureMismatch, Artifact, Formation, NewSchedule, ProcessCounts, Release, Route,
    ScalingPolicy,
};
use kit_http::ErrorCode;
use kit_ids::ArtifactId;
use serde_json::Value;

use super::archive::resources::Resources;
use super::archive::{self, Files, Lossless, Parts, is_stored};
use super::{create, deploy};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::cluster_architecture;

/// Create an app from an archive of flynn export
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn import [-f <file>] [-n <name>] [--team <team>] [-q] [-r] [-j <jobs>] [--no-volumes]"
)]
pub(crate) struct Args {
    /// Input file (default: standard input)
    #[arg(short, long)]
    file: Option<String>,
    /// Name of the new app (default: the exported name)
    #[arg(short, long)]
    name: Option<String>,
    /// The team that owns the new app (default: the only team of which you are an admin)
    #[arg(long, value_name = "team")]
    team: Option<String>,
    /// Do not show progress
    #[arg(short, long)]
    quiet: bool,
    /// Also create the app's routes
    #[arg(short, long)]
    routes: bool,
    /// Ignore the files of volumes in the archive: the app starts with empty volumes
    #[arg(long)]
    no_volumes: bool,
    /// Ignored: a database is restored in one transaction. Accepted for existing scripts
    #[arg(short, long, hide = true)]
    jobs: Option<u32>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    args.name.as_deref().filter(|name| !name.is_empty()).map_or(Ok(()), create::check_name)?;
    let controller = context.controller()?;
    let parts = read(args.file.filter(|file| file != "-"), context)?;
    let mut new: Lossless<App> =
        parts.json(archive::APP)?.ok_or_else(|| Error::verbatim("missing app.json"))?;
    let resources = Resources::read(&controller, &parts).await?;
    let mut old = new.value;
    // The copy must not deploy the original's project.
    if old.meta.remove(controller_api::META_COMPOSE_LINK).is_some() {
        context.stderr("warning: the app's link to its compose project is not imported")?;
    }
    let old_names = old.names().map(str::to_owned).collect();
    if old.private {
        super::group::check_support(&controller, "import of a private app").await?;
    }
    new.value = App {
        private: old.private,
        name: args.name.unwrap_or_else(|| old.name.clone()),
        team: create::checked_team(&controller, args.team).await?,
        meta: old.meta,
        strategy: old.strategy,
        deploy_timeout: old.deploy_timeout,
        ..App::default()
    };
    let app = controller.create_app_from(&new).await;
    let app = app.map_err(|error| Error::verbatim(format!("error creating app: {error}")))?;
    let import = Import { controller, parts, old_names, app, no_volumes: args.no_volumes };
    let resources = match import.fill(resources, args.quiet, context).await {
        Ok(resources) => resources,
        Err(error) => {
            context.stderr(format!(
                "{0} is incomplete. To remove it: flynn -a {0} delete",
                import.app.name
            ))?;
            return Err(error);
        }
    };
    // The count includes the app's default route.
    let added = if args.routes { import.add_routes(context).await? } else { 0 };
    let routes = usize::from(!import.app.private) + added;
    let name = &import.app.name;
    if let Some(group) = old.group {
        context.stderr(format!(
            "warning: the exported app was in a group. To join it: flynn -a {name} group join {} {}",
            group.name,
            group.names.join(" ")
        ))?;
    }
    context.stdout(format!(
        "Imported {name} (added {routes} routes, provisioned {resources} resources)"
    ))
}

fn read(file: Option<String>, context: &mut Context<'_>) -> Result<Parts> {
    let Some(file) = file else { return Parts::read(&mut *context.streams.input) };
    let opened = std::fs::File::open(context.environment.directory.join(file));
    let failed = |error| Error::verbatim(format!("error opening export file: {error}"));
    Parts::read(opened.map_err(failed)?)
}

struct Import {
    controller: Controller,
    parts: Parts,
    /// The current and former names of the exported app.
    old_names: Vec<String>,
    app: App,
    no_volumes: bool,
}

impl Import {
    /// Imports everything except routes. Returns the number of provisioned resources.
    async fn fill(
        &self,
        resources: Resources,
        quiet: bool,
        context: &mut Context<'_>,
    ) -> Result<usize> {
        self.copy_default_compression().await?;
        if let Some(page) = self.parts.json(archive::MAINTENANCE_PAGE)? {
            let update = controller_api::MaintenanceUpdate { enabled: false, page: Some(page) };
            if optional(self.controller.set_maintenance(&self.app.name, &update).await)?.is_none() {
                context
                    .stderr("warning: this cluster is too old for the app's maintenance page")?;
            }
        }
        let Some(mut imported) = self.parts.json::<Lossless<Release>>(archive::RELEASE)? else {
            return Ok(0);
        };
        let release = &mut imported.value;
        let app = (&self.controller, self.app.name.as_str());
        let mismatch = self.mismatch(release).await?;
        let count = resources.import(app, release, &self.parts, quiet, context).await?;
        release.artifacts = self.artifacts(release, context).await?;
        self.rename_services(release);
        for at in release.detach_foreign_volumes() {
            context.stderr(format!(
                "warning: {at} was another app's shared volume, which is not in the export: the imported app gets \
                 an empty volume there"
            ))?;
        }
        let formation: Option<Formation> = self.parts.json(archive::FORMATION)?;
        let counts: ProcessCounts =
            formation.and_then(|formation| formation.processes).unwrap_or_default();
        (release.id, release.app_id, release.artifact) = (None, self.app.id.clone(), None);
        let release = self.controller.create_release_from(&imported).await?.id;
        let release =
            release.ok_or_else(|| Error::msg("the controller returned a release without an ID"))?;
        if !self.no_volumes {
            let owner = (self.app.name.as_str(), &release);
            archive::volumes::import(&self.controller, owner, &self.parts, context).await?;
        }
        let name = &self.app.name;
        if let Some(ArchitectureMismatch { built, cluster }) = mismatch {
            // The jobs stay pending, and the next build gets their counts and settings.
            self.controller.set_app_release(name, &release).await?;
            let formation = Formation { processes: Some(counts), ..Formation::default() };
            self.controller.put_formation(name, &release, &formation).await?;
            // An export has no source, so `flynn redeploy --rebuild` cannot help.
            context.stderr(format!(
                "warning: {name} has its settings and data, but is not started: it is built for {built}, and the \
                 cluster runs {cluster}\nhint: deploy it again with `git push`, or deploy an image for linux/{cluster}"
            ))?;
        } else {
            deploy::first(&self.controller, name, &release, &counts, context).await?;
        }
        self.add_schedules(context).await?;
        self.add_scaling_policies(context).await?;
        Ok(count)
    }

    /// Whether the exported release was built for another architecture than this cluster's.
    async fn mismatch(&self, release: &Release) -> Result<Option<ArchitectureMismatch>> {
        let mut used: Vec<Artifact> = self.parts.json(archive::ARTIFACTS)?.unwrap_or_default();
        used.retain(|it| it.id.as_ref().is_some_and(|id| release.artifacts.contains(id)));
        Ok(ArchitectureMismatch::find(&used, cluster_architecture(&self.controller).await?))
    }

    /// The app's default route is new and compresses. Turns that off if the exported app's did not.
    async fn copy_default_compression(&self) -> Result<()> {
        let Some(name) = self.old_names.first() else { return Ok(()) };
        let exported: Value = self.parts.json(archive::ROUTES)?.unwrap_or_default();
        // The archive does not name its cluster's domain. It lists the newest route first, and the default route is
        // older than others that begin with the app's name.
        let prefix = format!("{name}.");
        let default = exported.as_array().into_iter().flatten().rfind(|route| {
            route["path"] == "/"
                && route["domain"].as_str().is_some_and(|domain| domain.starts_with(&prefix))
        });
        if default.is_none_or(|route| route["compress"] == true) {
            return Ok(());
        }
        let app = self.app.name.as_str();
        let routes: Vec<Lossless<Route>> = self.controller.app_routes_as(app).await?;
        for mut route in routes {
            if route.value.compresses()
                && let Some(id) = route.value.id.clone()
            {
                (route.value.compress, route.value.certificate) = (Some(false), None);
                self.controller.update_route_from(app, route.value.kind, &id, &route).await?;
            }
        }
        Ok(())
    }

    /// The app works without a policy, so one that this cluster rejects does not fail the import.
    async fn add_scaling_policies(&self, context: &mut Context<'_>) -> Result<()> {
        let policies: BTreeMap<String, ScalingPolicy> =
            self.parts.json(archive::SCALING)?.unwrap_or_default();
        for (name, policy) in &policies {
            let result = self.controller.set_scaling_policy(&self.app.name, name, policy).await;
            let reason = match result.map_err(Error::from) {
                Ok(_) => continue,
                Err(error) if error.is_missing() => "this cluster is too old for it".to_owned(),
                Err(error) => error.plain().description(),
            };
            context.stderr(format!(
                "warning: the scaling policy of {name} is not imported: {reason}"
            ))?;
        }
        Ok(())
    }

    /// Creates the schedules that commands had added, and warns that the copy runs them too.
    async fn add_schedules(&self, context: &mut Context<'_>) -> Result<()> {
        let app = &self.app.name;
        let added: Vec<NewSchedule> = self.parts.json(archive::SCHEDULES)?.unwrap_or_default();
        for schedule in &added {
            if optional(self.controller.create_schedule(app, schedule).await)?.is_none() {
                return context.stderr("warning: this cluster is too old for the app's schedules");
            }
        }
        let all = optional(self.controller.schedules(app).await)?.unwrap_or_default();
        if all.iter().all(|schedule| schedule.settings.paused) {
            return Ok(());
        }
        context.stderr(format!(
            "warning: {app} now runs the exported app's schedules too: see `flynn -a {app} cron`"
        ))
    }

    /// Imports the release's artifacts and returns their IDs in this cluster.
    async fn artifacts(
        &self,
        release: &Release,
        context: &mut Context<'_>,
    ) -> Result<Vec<ArtifactId>> {
        let known: Vec<Lossless<Artifact>> =
            self.parts.json(archive::ARTIFACTS)?.unwrap_or_default();
        let mut ids = Vec::new();
        for id in &release.artifacts {
            let artifact = known.iter().find(|artifact| artifact.value.id.as_ref() == Some(id));
            ids.push(match artifact.filter(|artifact| is_stored(&artifact.value)) {
                Some(artifact) => {
                    self.files().await?.upload(artifact, &self.parts, context).await?
                }
                None => self.system_image(id).await?,
            });
        }
        Ok(ids)
    }

    /// The same system image if this cluster has it, or else the current run image.
    async fn system_image(&self, id: &ArtifactId) -> Result<ArtifactId> {
        if optional(self.controller.artifact(id).await)?.is_some() {
            return Ok(id.clone());
        }
        let image = self.files().await?.run_image().await?;
        image.ok_or_else(|| Error::msg(format!("this cluster has no image for artifact {id}")))
    }

    async fn files(&self) -> Result<Files<'_>> {
        Files::new(&self.controller, &self.app.name).await
    }

    /// Service names start with a name of the app. One name may be a prefix of another, so the longest counts.
    fn rename_service(&self, service: &mut String) {
        let rests =
            self.old_names.iter().filter_map(|old| service.strip_prefix(&format!("{old}-")));
        if let Some(rest) = rests.min_by_key(|rest| rest.len()) {
            *service = format!("{}-{rest}", self.app.name);
        }
    }

    fn rename_services(&self, release: &mut Release) {
        let rename = |service: &mut String| self.rename_service(service);
        for process in release.processes.values_mut() {
            rename(&mut process.service);
            let services = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
            services.for_each(|service| rename(&mut service.name));
        }
    }

    /// Creates the routes that do not conflict with existing ones. Returns their number.
    async fn add_routes(&self, context: &mut Context<'_>) -> Result<usize> {
        let mut routes: Vec<Lossless<Route>> =
            self.parts.json(archive::ROUTES)?.unwrap_or_default();
        // A path route requires its domain's route, so shorter paths go first. A redirect could loop until its target exists.
        routes.sort_by_key(|route| (route.value.path.len(), route.value.redirect_to.is_some()));
        let mut added = 0;
        for mut imported in routes {
            let route = &mut imported.value;
            if !archive::routes::prepare_import(route, context)? {
                continue;
            }
            self.rename_service(&mut route.service);
            (route.id, route.parent_ref) = (None, String::new());
            match self.controller.create_route_from(&self.app.name, &imported).await {
                Ok(_) => added += 1,
                Err(error) if error.is_conflict() => {}
                // For example the exported app's own name below the cluster's domain.
                Err(error) if error.api_code() == Some(ErrorCode::Forbidden) => {
                    let reason = Error::from(error).description();
                    archive::routes::warn_of_skipped(&imported.value, &reason, context)?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(added)
    }
}
