//! `flynn import`: creates an app or a compose project from an export, on this or another cluster.

mod project;
mod routes;

use std::collections::BTreeMap;

use controller_api::{
    App, ArchitectureMismatch, Artifact, Formation, NewSchedule, ProcessCounts, Release, Resource,
    ScalingPolicy, StoppedCopy,
};
use kit_ids::{ArtifactId, ReleaseId};

use crate::archive::resources::Resources;
use crate::archive::{self, Files, Parts, is_stored, passwords, volumes};
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::image::cluster_architecture;
use crate::lossless::Lossless;
use crate::{app, deploy};

/// Create an app from an archive of flynn export, or a project from one of flynn compose export
#[derive(Debug, clap::Parser)]
#[command(
    override_usage = "flynn import [-f <file>] [-n <name>] [--team <team>] [-q] [-r] [-j <jobs>] [--no-volumes]"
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
    /// Ignored: a database is restored in one transaction. Accepted for existing scripts
    #[arg(short, long, hide = true)]
    jobs: Option<u32>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    args.name.as_deref().filter(|name| !name.is_empty()).map_or(Ok(()), app::check_name)?;
    let controller = context.controller()?;
    let parts = read(args.file.clone().filter(|file| file != "-"), context)?;
    if let Some(project) = parts.json(archive::PROJECT)? {
        return Box::pin(project::run(controller, project, parts, args, context)).await;
    }
    let mut new: Lossless<App> =
        parts.json(archive::APP)?.ok_or_else(|| Error::verbatim("missing app.json"))?;
    let resources = Resources::read(&controller, &parts).await?;
    let stays_stopped = !args.no_volumes && passwords::search(&[(&parts, &resources)], context)?;
    let mut old = new.value;
    // The copy must not deploy the original's project.
    if old.meta.remove(controller_api::META_COMPOSE_LINK).is_some() {
        context.stderr("warning: the app's link to its compose project is not imported")?;
    }
    let old_names = old.names().map(str::to_owned).collect();
    let exported = routes::read(&parts)?;
    if old.private {
        app::require_groups(&controller, "import of a private app").await?;
    }
    new.value = App {
        private: old.private,
        name: args.name.unwrap_or_else(|| old.name.clone()),
        team: app::checked_team(&controller, args.team).await?,
        meta: old.meta,
        strategy: old.strategy,
        deploy_timeout: old.deploy_timeout,
        ..App::default()
    };
    let app = controller.create_app_from(&new).await;
    let app = app.map_err(|error| {
        Error::verbatim(format!("error creating app: {}", context.cause(error)))
    })?;
    let import =
        Import { controller, parts, old_names, app, no_volumes: args.no_volumes, stays_stopped };
    let filled = async {
        let default = import.replace_default_route(&exported, old.created_at, context).await?;
        let filled = import.fill(resources, &mut Shared::default(), args.quiet, context).await?;
        let mut added = default.added;
        if args.routes {
            added +=
                import.add_routes(exported, default.exported_domain.as_deref(), context).await?;
        }
        Ok::<_, Error>((filled, added))
    };
    let ((resources, release), routes) = match filled.await {
        Ok(filled) => filled,
        Err(error) => {
            context.stderr(format!(
                "{0} is incomplete. To remove it: flynn -a {0} delete",
                import.app.name
            ))?;
            return Err(error);
        }
    };
    let name = &import.app.name;
    if let Some(group) = old.group {
        context.stderr(format!(
            "warning: the exported app was in a group. To join it: flynn -a {name} group join {} {}",
            group.name,
            group.names.join(" ")
        ))?;
    }
    import.warn_of_write_only(context)?;
    if let Some(release) = release {
        import.start(&release, context).await?;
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
    /// Whether it must run no job, because a file in a volume contains the original database's password.
    stays_stopped: bool,
}

/// What the apps of a project have in common. It is empty for a single app.
#[derive(Default)]
struct Shared {
    /// The new ID for the exported ID of each app.
    apps: BTreeMap<String, String>,
    /// The databases that exist already, with their exported variables.
    databases: Vec<(BTreeMap<String, String>, Resource)>,
}

/// An imported release that has no jobs yet.
struct Stopped {
    id: ReleaseId,
    is_current: bool,
    mismatch: Option<ArchitectureMismatch>,
}

impl Import {
    /// Imports everything except routes, and starts no job. Returns the number of provisioned resources.
    async fn fill(
        &self,
        resources: Resources,
        shared: &mut Shared,
        quiet: bool,
        context: &mut Context<'_>,
    ) -> Result<(usize, Option<Stopped>)> {
        self.copy_maintenance(context).await?;
        let Some(mut imported) = self.parts.json::<Lossless<Release>>(archive::RELEASE)? else {
            return Ok((0, None));
        };
        let release = &mut imported.value;
        let (app, known) = ((&self.controller, &self.app), &mut shared.databases);
        let mismatch = self.mismatch(release).await?;
        let count = resources.import(app, release, known, &self.parts, quiet, context).await?;
        release.artifacts = self.artifacts(release, context).await?;
        self.rename_services(release);
        for at in move_volumes(release, &shared.apps) {
            context.stderr(format!(
                "warning: {at} was another app's shared volume, which is not in the export: the imported app gets \
                 an empty volume there"
            ))?;
        }
        (release.id, release.app_id, release.artifact) = (None, self.app.id.clone(), None);
        let release = self.controller.create_release_from(&imported).await?.id;
        let release =
            release.ok_or_else(|| Error::msg("the controller returned a release without an ID"))?;
        if !self.no_volumes {
            let owner = (self.app.name.as_str(), &release);
            volumes::import(&self.controller, owner, &self.parts, context).await?;
        }
        // Schedules and policies need a current release, and so does a project. Otherwise the deployment sets it.
        let is_current = mismatch.is_some()
            || self.stays_stopped
            || !shared.apps.is_empty()
            || [archive::SCHEDULES, archive::SCALING].iter().any(|name| self.parts.has(name));
        if is_current {
            self.controller.set_app_release(&self.app.name, &release).await?;
        }
        self.add_schedules(context).await?;
        self.add_scaling_policies(context).await?;
        Ok((count, Some(Stopped { id: release, is_current, mismatch })))
    }

    /// The last step, so that an app that cannot start has all its settings.
    async fn start(&self, release: &Stopped, context: &mut Context<'_>) -> Result<()> {
        let (controller, name) = (&self.controller, &self.app.name);
        let formation: Option<Formation> = self.parts.json(archive::FORMATION)?;
        let counts: ProcessCounts =
            formation.and_then(|formation| formation.processes).unwrap_or_default();
        if self.stays_stopped {
            // An app without a formation gets its first jobs with the next push or promotion.
            let processes = Some(counts.keys().map(|kind| (kind.clone(), 0)).collect());
            let stopped = Formation { processes, ..Formation::default() };
            controller.put_formation(name, &release.id, &stopped).await?;
            return context.stderr(format!("warning: {}", StoppedCopy::App(name, &counts)));
        }
        let formation = Formation { processes: Some(counts.clone()), ..Formation::default() };
        if release.mismatch.is_some() {
            // The jobs stay pending, and the next build gets their counts and settings.
            controller.put_formation(name, &release.id, &formation).await?;
            self.warn_of_mismatch(release, context)?;
        } else if let Err(error) =
            deploy::first(controller, name, (&release.id, release.is_current), &counts, context)
                .await
        {
            // A release that is not current is kept with its counts, and tried again with the next change.
            if release.is_current
                && controller.put_formation(name, &release.id, &formation).await.is_err()
            {
                context.stderr(format!(
                    "warning: {name} is not scaled up: see `flynn -a {name} scale`"
                ))?;
            }
            let cause = match self.write_only()? {
                Some(names) => format!("set {names} with `flynn -a {name} env set --write-only`"),
                None => format!("see `flynn -a {name} log`"),
            };
            return Err(
                error.hint(format!("{name} has its settings and data, but did not start: {cause}"))
            );
        }
        self.warn_of_schedules(context).await
    }

    fn warn_of_mismatch(&self, release: &Stopped, context: &mut Context<'_>) -> Result<()> {
        let Some(ArchitectureMismatch { built, cluster }) = &release.mismatch else {
            return Ok(());
        };
        // An export has no source, so `flynn redeploy --rebuild` cannot help.
        context.stderr(format!(
            "warning: {} has its settings and data, but is not started: it is built for {built}, and the \
             cluster runs {cluster}\nhint: deploy it again with `git push`, or deploy an image for linux/{cluster}",
            self.app.name
        ))
    }

    /// The names of the variables that the export has left out.
    fn write_only(&self) -> Result<Option<String>> {
        let names: Option<Vec<String>> = self.parts.json(archive::WRITE_ONLY)?;
        Ok(names.map(|names| names.join(", ")))
    }

    fn warn_of_write_only(&self, context: &mut Context<'_>) -> Result<()> {
        let Some(names) = self.write_only()? else { return Ok(()) };
        context.stderr(format!(
            "warning: the export lacks write-only variables and references to them: {names}\n\
             hint: set them with `flynn -a {} env set --write-only`",
            self.app.name
        ))
    }

    /// Whether the exported release was built for another architecture than this cluster's.
    async fn mismatch(&self, release: &Release) -> Result<Option<ArchitectureMismatch>> {
        let mut used: Vec<Artifact> = self.parts.json(archive::ARTIFACTS)?.unwrap_or_default();
        used.retain(|it| it.id.as_ref().is_some_and(|id| release.artifacts.contains(id)));
        Ok(ArchitectureMismatch::find(&used, cluster_architecture(&self.controller).await?))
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

    /// Creates the schedules that commands had added.
    async fn add_schedules(&self, context: &mut Context<'_>) -> Result<()> {
        let app = &self.app.name;
        let added: Vec<NewSchedule> = self.parts.json(archive::SCHEDULES)?.unwrap_or_default();
        for schedule in &added {
            if optional(self.controller.create_schedule(app, schedule).await)?.is_none() {
                return context.stderr("warning: this cluster is too old for the app's schedules");
            }
        }
        if self.stays_stopped {
            for schedule in optional(self.controller.schedules(app).await)?.unwrap_or_default() {
                self.controller.set_schedule_paused(app, &schedule.id, true).await?;
            }
        }
        Ok(())
    }

    async fn warn_of_schedules(&self, context: &mut Context<'_>) -> Result<()> {
        let app = &self.app.name;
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
}

/// Points the mounts of other apps' volumes to the copies of those apps. Returns the mounts whose app has none.
fn move_volumes(release: &mut Release, apps: &BTreeMap<String, String>) -> Vec<String> {
    let mut owners = Vec::new();
    for volume in release.processes.values_mut().flat_map(|process| &mut process.volumes) {
        let owner = apps.get(&volume.app);
        if owner.is_some() {
            volume.app.clear();
        }
        owners.push(owner);
    }
    let detached = release.detach_foreign_volumes();
    let volumes = release.processes.values_mut().flat_map(|process| &mut process.volumes);
    for (volume, owner) in volumes.zip(owners) {
        if let Some(owner) = owner {
            volume.app.clone_from(owner);
        }
    }
    detached
}
