//! Turns the documents of an export into a plan.
//!
//! The switch trusts a plan, and an export may come from anybody who can create an app. So each document passes the
//! checks of the endpoint that takes such an object, and no ID in it is kept: it could name another team's object.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::export::{self, AppArchive, ImportRequest};
use controller_api::resource_variables::{self, Vars};
use controller_api::{
    App, Artifact, Consent, DatabaseEngine, Drain, Formation, LOCALE_VARIABLE,
    MAX_MAINTENANCE_PAGE, MAX_SHARED_VOLUMES, META_COMPOSE_LINK, META_SYSTEM_IMAGE, NewDrain,
    Release, Resource, SavedVolume, Volume,
};
use kit_artifact::Layer;
use kit_ids::{AppId, ArtifactId, OperationId, VolumeId};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::routes;
use crate::apps::import_export::{self, upload::Image};
use crate::apps::resources::{engines, operations};
use crate::apps::{consent, fields, releases, services, sizes, volumes};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::integrations::compose;
use crate::observability::drains;
use crate::request::{check, json_body};
use crate::state::Controller;
use crate::store::restores::plan::{self, Database, Plan, SavedApp};
use crate::store::restores::upload::{Upload, UploadedFile};
use crate::store::{self, old_formats};
use crate::worker::restore::switch::own_meta;
use crate::worker::runner::truncated;

/// The limit for all files of an import, unless a cluster admin sends it.
const MAX_BYTES: u64 = 100 << 30;
const MAX_DATABASES: usize = 100;
const MAX_DATABASE_VARIABLES: usize = 64;
const MAX_VOLUMES: usize = 1000;
/// For each app. The switch holds the lock of all routes while it tries them.
const MAX_SETTINGS: usize = 1000;
const MAX_DRAINS: usize = 10;
const MAX_FORMER_NAMES: usize = 100;
/// The longest name of a service, locale or app, in bytes.
const MAX_NAME: usize = 255;
const MAX_WARNINGS: usize = 200;
/// What stands for a secret in a drain's URL.
const HIDDEN: &str = "***";
const WITHOUT_VOLUMES: &str = "to import the app with empty volumes, use --no-volumes";

/// What becomes of one file of the request.
pub(super) enum Destination {
    Layer(Layer),
    Data(UploadedFile),
    /// This many bytes are skipped.
    Nowhere(u64),
}

pub(super) struct Reader<'a> {
    controller: &'a Controller,
    caller: &'a Caller,
    pub(super) plan: Plan,
    pub(super) upload: Upload,
    /// In the order of the request.
    pub(super) destinations: Vec<Destination>,
    pub(super) images: Vec<Image>,
    /// What the plan leaves out of the export.
    pub(super) warnings: Vec<String>,
    /// The IDs in the plan for those of the exported apps.
    ids: BTreeMap<String, AppId>,
}

/// The archive of one app, from which its members are taken.
struct Archive {
    documents: BTreeMap<String, Value>,
    /// The size of each file that nothing uses yet, and its index in the request.
    files: BTreeMap<String, (u64, usize)>,
}

impl Archive {
    /// Errors repeat no value, which may be a secret.
    fn take<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(document) = self.documents.remove(name) else { return Ok(None) };
        let members = serde_json::Map::from_iter([(name.to_owned(), document)]);
        let mut read: BTreeMap<String, Option<T>> = json_body::decode(members.into(), None)?;
        Ok(read.remove(name).flatten())
    }

    /// A document that the original's exports have too.
    fn take_object(&mut self, name: &str) -> Result<Option<check::Body>> {
        let document = self.documents.remove(name).map(old_formats::convert_ids_and_times);
        document.map(check::object).transpose().map_err(invalid(name))
    }

    fn take_file(&mut self, name: &str) -> Result<(u64, usize)> {
        let missing = || Error::invalid(format!("{name} is missing from the archive"));
        self.files.remove(name).ok_or_else(missing)
    }
}

fn invalid(name: &str) -> impl FnOnce(Error) -> Error {
    move |error| error.within(&format!("invalid {name}"))
}

fn check_count(what: &str, count: usize, max: usize) -> Result<()> {
    match count > max {
        true => Err(Error::invalid(format!("an import can have at most {max} {what}"))),
        false => Ok(()),
    }
}

impl<'a> Reader<'a> {
    /// `name` is that of the new app or project.
    pub(super) async fn read(
        controller: &'a Controller,
        caller: &'a Caller,
        name: &str,
        import: ImportRequest,
    ) -> Result<Self> {
        let upload = Upload {
            id: OperationId::random().to_string(),
            key: rand::random(),
            files: BTreeMap::new(),
        };
        let mut reader = Self {
            controller,
            caller,
            plan: Plan::default(),
            upload,
            destinations: Vec::new(),
            images: Vec::new(),
            warnings: Vec::new(),
            ids: BTreeMap::new(),
        };
        let services = reader.read_project(import.project)?;
        if services.len() != import.apps.len() {
            return Err(Error::field("apps", "must have one archive for each app"));
        }
        let mut archives = reader.index(import.apps)?;
        for (archive, service) in archives.iter_mut().zip(services) {
            reader.read_app(archive, name, service)?;
        }
        for (index, mut archive) in archives.into_iter().enumerate() {
            let mut saved =
                std::mem::replace(&mut reader.plan.apps[index], SavedApp::new(App::default()));
            let target = match (&saved.service, &reader.plan.project) {
                (Some(_), Some(project)) if project.project == name => saved.app.name.clone(),
                (Some(service), _) => compose_plan::app_name(name, service),
                (None, _) => name.to_owned(),
            };
            reader.read_settings(&mut archive, &mut saved, &target).await?;
            Box::pin(reader.read_release(&mut archive, &mut saved)).await?;
            if saved.release.is_some() {
                Box::pin(reader.read_databases(&mut archive, &saved)).await?;
                let volumes = archive.take::<Vec<SavedVolume>>(SavedVolume::LIST)?;
                let volumes = volumes.filter(|_| !import.no_volumes).unwrap_or_default();
                reader.read_volumes(&mut archive, &saved, volumes)?;
            }
            if let Some(routes) = archive.documents.get_mut(export::ROUTES) {
                old_formats::convert_routes(routes);
            }
            let exported: Vec<_> = archive.take(export::ROUTES)?.unwrap_or_default();
            let settings = exported.len() + saved.schedules.len() + saved.policies.len();
            check_count("routes, schedules and policies for each app", settings, MAX_SETTINGS)?;
            let how = routes::Options {
                target: &target,
                cluster: controller.config().default_route_domain.as_deref(),
                keeps_domains: import.routes,
            };
            for text in routes::add(&mut saved, exported, &how)? {
                reader.warn(text);
            }
            saved.app.created_at = None;
            for member in archive.documents.keys().chain(archive.files.keys()) {
                reader.warn(format!("{member:?} in the archive is not imported"));
            }
            reader.plan.apps[index] = saved;
        }
        if reader.plan.project.is_none() {
            reader.plan.domain =
                controller.config().default_route_domain.clone().unwrap_or_default();
        }
        Ok(reader)
    }

    fn warn(&mut self, text: impl std::fmt::Display) {
        if self.warnings.len() < MAX_WARNINGS {
            let text = truncated(&format!("warning: {text}"));
            self.warnings.push(text.replace(char::is_control, " "));
        }
    }

    /// Returns the service of each archive.
    fn read_project(&mut self, project: Option<export::Project>) -> Result<Vec<Option<String>>> {
        let Some(project) = project else { return Ok(vec![None]) };
        let definition = compose::import::parse(project.definition)?;
        let mut unused = BTreeSet::from_iter(definition.services.keys());
        if let Some(name) = project.services.iter().find(|name| !unused.remove(name)) {
            return Err(Error::invalid(format!("the archive has no definition of {name:?}")));
        }
        self.plan.domain.clone_from(&definition.domain);
        self.plan.project = Some(definition);
        Ok(project.services.into_iter().map(Some).collect())
    }

    fn index(&mut self, apps: Vec<AppArchive>) -> Result<Vec<Archive>> {
        let sizes = apps.iter().flat_map(|app| &app.files).map(|(_, size)| *size);
        if sizes.fold(0, u64::saturating_add) > MAX_BYTES && !self.caller.is_cluster_admin() {
            return Err(Error::invalid(format!(
                "an import can have at most {} GiB: use --no-volumes, or ask a cluster admin",
                MAX_BYTES >> 30
            )));
        }
        let mut archives = Vec::new();
        for AppArchive { documents, files: listed } in apps {
            let mut files = BTreeMap::new();
            for (name, size) in listed {
                files.insert(name, (size, self.destinations.len()));
                self.destinations.push(Destination::Nowhere(size));
            }
            archives.push(Archive { documents, files });
        }
        Ok(archives)
    }

    /// Has a dump or a volume stored under the name `entry`.
    fn keep_file(&mut self, archive: &mut Archive, member: &str, entry: &str) -> Result<()> {
        let (size, index) = archive.take_file(member)?;
        let number = u32::try_from(index).map_err(|error| Error::internal(&error))?;
        let file = UploadedFile { number, size };
        self.upload.files.insert(entry.to_owned(), file);
        self.destinations[index] = Destination::Data(file);
        Ok(())
    }

    fn read_app(
        &mut self,
        archive: &mut Archive,
        name: &str,
        service: Option<String>,
    ) -> Result<()> {
        let body = archive.take_object(export::APP)?;
        let body = body.ok_or_else(|| Error::invalid("missing app.json"))?;
        check::app_name(&body)?;
        check::strategy(&body)?;
        check::deploy_timeout(&body, 0)?;
        let old: App = check::read(body).map_err(invalid(export::APP))?;
        if service.is_some() && old.deploy_timeout == 0 {
            return Err(Error::field("deploy_timeout", "is required for a service"));
        }
        check_count("former names of an app", old.former_names.len(), MAX_FORMER_NAMES)?;
        let mut app = App {
            name: if old.name.is_empty() { name.to_owned() } else { old.name },
            meta: old.meta,
            strategy: old.strategy,
            deploy_timeout: old.deploy_timeout,
            private: old.private,
            former_names: old.former_names,
            created_at: old.created_at,
            ..App::default()
        };
        app.former_names.retain(|name| (1..=MAX_NAME).contains(&name.len()));
        // The copy must not deploy the original's project.
        if app.meta.remove(META_COMPOSE_LINK).is_some() {
            self.warn("the app's link to its compose project is not imported");
        }
        check::meta(&app.meta, &BTreeMap::new())?;
        sizes::app_meta(self.caller, &app.meta, &BTreeMap::new())?;
        let kept = own_meta(&app);
        for key in app.meta.keys().filter(|key| !kept.contains_key(*key)) {
            self.warn(format!("the metadata key {key:?} of {} is not imported", app.name));
        }
        if app.is_system() {
            self.caller.require_cluster_admin("importing a system app")?;
        }
        app.meta = kept;
        fields::new_app(self.caller, &app)?;
        if let Some(group) = old.group.filter(|_| service.is_none()) {
            self.warn(format!(
                "the exported app was in a group. To join it: flynn -a {name} group join {} {}",
                group.name,
                group.names.join(" ")
            ));
        }
        let saved = SavedApp { service, ..SavedApp::new(app) };
        self.ids.extend(old.id.map(|id| (id.to_string(), saved.id.clone())));
        self.plan.apps.push(saved);
        Ok(())
    }

    /// The switch checks schedules and policies.
    async fn read_settings(
        &mut self,
        archive: &mut Archive,
        saved: &mut SavedApp,
        target: &str,
    ) -> Result<()> {
        saved.schedules = archive.take(export::SCHEDULES)?.unwrap_or_default();
        saved.policies = archive.take(export::SCALING)?.unwrap_or_default();
        saved.maintenance_page = archive.take(export::MAINTENANCE_PAGE)?;
        if saved.maintenance_page.as_ref().is_some_and(|page| page.len() > MAX_MAINTENANCE_PAGE) {
            let what = format!("must not be larger than {} KiB", MAX_MAINTENANCE_PAGE / 1024);
            return Err(Error::field(export::MAINTENANCE_PAGE, what));
        }
        if let Some(body) = archive.take_object(export::FORMATION)? {
            check::counts(&body, "processes")?;
            let formation: Formation = check::read(body).map_err(invalid(export::FORMATION))?;
            saved.processes = formation.processes.unwrap_or_default();
            // No host of this cluster may have them.
            if formation.tags.iter().flatten().any(|(_, tags)| !tags.is_empty()) {
                self.warn(format!(
                    "the host tags of {target} are not imported. Set them with `flynn -a {target} scale TYPE=COUNT,KEY=VALUE`"
                ));
            }
        }
        if let Some(names) = archive.take::<Vec<String>>(export::WRITE_ONLY)? {
            self.warn(format!(
                "the export lacks write-only variables and references to them: {}. Set them with `flynn -a {target} env \
                 set --write-only`",
                names.join(", ")
            ));
        }
        let consents: Vec<Consent> = archive.take(export::CONSENTS)?.unwrap_or_default();
        check_count("consents for each app", consents.len(), consent::MAX_CONSENTS)?;
        for exported in consents.into_iter().filter(|exported| !exported.risk.is_single_use()) {
            consent::check_subject(&exported.subject).map_err(invalid(export::CONSENTS))?;
            // Anybody can write an archive, so the importer is the one who accepts the risk.
            saved.consents.push(Consent { author: self.caller.name(), ..exported });
        }
        let exported: Vec<Drain> = archive.take(export::DRAINS)?.unwrap_or_default();
        check_count("drains for each app", exported.len(), MAX_DRAINS)?;
        for Drain { url, format, header_names, has_ca, .. } in exported {
            let new = NewDrain { url: url.clone(), format: Some(format), ..NewDrain::default() };
            let checked = match url.contains(HIDDEN) || !header_names.is_empty() || has_ca {
                true => {
                    Err(Error::invalid("an export lacks its credentials, path, headers and CA"))
                }
                false => drains::check(self.controller, new).await,
            };
            match checked {
                Ok(to) => {
                    self.warn(format!("{target} sends its log to {url}, like the exported app"));
                    saved.drains.push(plan::Drain { format: to.format, url, headers: to.headers, ca: to.ca });
                }
                Err(error) => self.warn(format!(
                    "the drain {url} is not imported: {}. Add it with `flynn -a {target} drain add`",
                    error.message()
                )),
            }
        }
        Ok(())
    }

    /// The switch repeats these checks with all others. They come first because its work grows with the release's size.
    async fn read_release(&mut self, archive: &mut Archive, saved: &mut SavedApp) -> Result<()> {
        let Some(mut body) = archive.take_object(export::RELEASE)? else { return Ok(()) };
        old_formats::convert_release(&mut body);
        let old: Release = check::read(body).map_err(invalid(export::RELEASE))?;
        let Release { artifacts, env, meta, processes, created_at, .. } = old;
        let mut release = Release { artifacts, env, meta, processes, ..Release::default() };
        let none = Release::default();
        let app = App { id: Some(saved.id.clone()), ..App::default() };
        releases::check_env(&release)?;
        fields::release(self.caller, &release, &none)?;
        check::names::release(&release, &none)?;
        let db = self.controller.client().await?;
        sizes::release(&db, self.caller, &app, &release, &none).await?;
        // An earlier version may have accepted the names of a stored release.
        if created_at.is_none() {
            releases::variable_names::check(&db, &saved.id, &release, &none).await?;
        }
        drop(db);
        if services::named_by(&release).keys().any(|name| name.len() > MAX_NAME) {
            let what = format!("must have no service name that is longer than {MAX_NAME} bytes");
            return Err(Error::field("processes", what));
        }
        volumes::size::check_capacity(self.controller, &saved.id, &release).await?;
        for at in self.move_mounts(&mut release) {
            self.warn(format!(
                "{at} was another app's shared volume, which is not in the export: the imported app gets an empty \
                 volume there"
            ));
        }
        self.read_images(archive, &mut release).await?;
        saved.release = Some(release);
        Ok(())
    }

    /// Points the mounts of other apps' volumes to the copies of those apps. Returns the mounts whose app has none.
    fn move_mounts(&self, release: &mut Release) -> Vec<String> {
        let mut owners = Vec::new();
        for volume in release.processes.values_mut().flat_map(|process| &mut process.volumes) {
            let owner = self.ids.get(&volume.app).filter(|_| self.plan.project.is_some());
            if owner.is_some() {
                volume.app.clear();
            }
            owners.push(owner);
        }
        let detached = release.detach_foreign_volumes();
        let volumes = release.processes.values_mut().flat_map(|process| &mut process.volumes);
        for (volume, owner) in volumes.zip(owners) {
            if let Some(owner) = owner {
                volume.app = owner.to_string();
            }
        }
        detached
    }

    async fn read_images(&mut self, archive: &mut Archive, release: &mut Release) -> Result<()> {
        let mut known = BTreeMap::new();
        for document in archive.take::<Vec<Value>>(export::ARTIFACTS)?.unwrap_or_default() {
            let document = old_formats::convert_ids_and_times(document);
            let artifact = check::object(document).and_then(check::read::<Artifact>);
            let artifact = artifact.map_err(invalid(export::ARTIFACTS))?;
            known.extend(
                artifact.id.clone().filter(|_| artifact.is_stored()).map(|id| (id, artifact)),
            );
        }
        let mut taken = BTreeMap::<String, Layer>::new();
        for id in &mut release.artifacts {
            let Some(given) = known.get(id) else {
                *id = self.existing_image(id).await?;
                continue;
            };
            let image = Image::new(self.caller, given.clone())?;
            // Every layer must be in the request, even if the blob store has it: see `import_export::upload`.
            for (member, layer) in image.members.iter().zip(image.manifest.layers()) {
                if taken
                    .get(member)
                    .is_some_and(|it| (&it.id, it.length) == (&layer.id, layer.length))
                {
                    continue;
                }
                let (size, index) = archive.take_file(member)?;
                if size != layer.length {
                    let length = layer.length;
                    let text =
                        format!("{member} in the archive has {size} bytes, expected {length}");
                    return Err(Error::invalid(text));
                }
                self.destinations[index] = Destination::Layer(layer.clone());
                taken.insert(member.clone(), layer.clone());
            }
            // Another app may have an artifact with that URI. A fragment is ignored when the URI is fetched.
            *id = ArtifactId::random();
            let uri = format!("{}#{id}", image.artifact.uri);
            self.plan.images.push(Artifact { id: Some(id.clone()), uri, ..image.artifact.clone() });
            self.images.push(image);
        }
        Ok(())
    }

    /// For an image whose layers are not in the archive: the same one if this cluster has it and the caller may use it
    /// in any app, or else the current run image.
    async fn existing_image(&self, id: &ArtifactId) -> Result<ArtifactId> {
        let db = self.controller.client().await?;
        let found = optional(store::artifacts::find(&db, id).await)?;
        let is_system =
            |it: &Artifact| it.meta.get(META_SYSTEM_IMAGE).is_some_and(|it| it == "true");
        if found.is_some_and(|it| is_system(&it) || self.caller.is_cluster_admin()) {
            return Ok(id.clone());
        }
        let image = import_export::find_run_image(&db).await?;
        image.ok_or_else(|| Error::invalid(format!("this cluster has no image for artifact {id}")))
    }

    async fn read_databases(&mut self, archive: &mut Archive, saved: &SavedApp) -> Result<()> {
        let listed = match archive.take(export::RESOURCES)? {
            Some(listed) => listed,
            None => unlisted(archive, saved),
        };
        for export::Database { provider, env, dump } in listed {
            let env = checked_variables(&provider, env)?;
            let mut known = self.plan.databases.iter_mut();
            if let Some(shared) = known.find(|it| dump.is_none() && it.resource.env == env) {
                shared.resource.apps.push(saved.id.clone());
                continue;
            }
            check_count("databases", self.plan.databases.len() + 1, MAX_DATABASES)?;
            let db = self.controller.client().await?;
            let found = operations::find_provider(&db, &provider).await?;
            if let Some(reason) = engines::unavailable(&db, &found).await? {
                let kept = dump.as_ref().map(|name| format!(", so keep {name} from the archive"));
                let kept = kept.unwrap_or_default();
                archive.files.remove(&dump.unwrap_or_default());
                self.warn(format!("the {provider} database is not imported{kept}. {reason}"));
                continue;
            }
            let entry = match dump {
                Some(member) => {
                    let entry = format!("database-{}", self.plan.databases.len());
                    self.keep_file(archive, &member, &entry)?;
                    entry
                }
                None => {
                    self.warn(format!(
                        "the archive has no {provider} data, so the new database is empty"
                    ));
                    Database::EMPTY.to_owned()
                }
            };
            let resource = Resource { env, apps: vec![saved.id.clone()], ..Resource::default() };
            let database = Database::new(resource, found.name, Some(saved.id.clone()));
            self.plan.databases.push(Database { entry: Some(entry), ..database });
        }
        Ok(())
    }

    fn read_volumes(
        &mut self,
        archive: &mut Archive,
        app: &SavedApp,
        exported: Vec<SavedVolume>,
    ) -> Result<()> {
        check_count("volumes", self.plan.volumes.len() + exported.len(), MAX_VOLUMES)?;
        let mut names = BTreeSet::new();
        for old in exported {
            if let Some(error) = &old.error {
                let text = format!("{old} is not in the export ({error}): {WITHOUT_VOLUMES}");
                return Err(Error::invalid(truncated(&text).replace(char::is_control, " ")));
            }
            let Volume { name, job_type, path, size, host_id, .. } = old.volume.clone();
            volumes::files::check_names(&name, &job_type, &path)?;
            if size < 0 || [&job_type, &path].iter().any(|it| it.contains(char::is_control)) {
                return Err(Error::field(SavedVolume::LIST, "has an invalid size, type or path"));
            }
            if !name.is_empty() && !names.insert(name.clone()) {
                return Err(Error::field(SavedVolume::LIST, format!("has two volumes {name}")));
            }
            check_count("shared volumes for each app", names.len(), MAX_SHARED_VOLUMES)?;
            // It names no host, but still says which volumes were together.
            let host_id =
                host_id.and_then(|id| format!("exported.{:.50}", id.as_str()).parse().ok());
            let volume = Volume {
                id: Some(VolumeId::random()),
                app: Some(app.id.clone()),
                name,
                job_type,
                path,
                size,
                host_id,
                ..Volume::default()
            };
            // The apps of a project share their volumes.
            let is_shared = !old.shared_in.is_empty() || volume.is_shared();
            let shared_in = if is_shared { "import" } else { "" }.to_owned();
            let app_name = app.app.name.clone();
            let saved = SavedVolume { volume, app_name, shared_in, ..SavedVolume::default() };
            self.keep_file(archive, &old.entry(), &saved.entry())?;
            for text in old.inconsistency().into_iter().chain(old.describe_warnings()) {
                self.warn(format!("from the export: {text}"));
            }
            self.plan.volumes.push(plan::Volume::new(saved));
        }
        Ok(())
    }
}

/// The default databases of an archive without a list. The original exports neither Redis nor MongoDB.
fn unlisted(archive: &Archive, saved: &SavedApp) -> Vec<export::Database> {
    let env = saved.release.as_ref().map(|it| it.env.clone()).unwrap_or_default();
    let database = |engine: DatabaseEngine| {
        let dump = export::default_dump(engine.provider);
        let dump = Some(dump).filter(|name| archive.files.contains_key(name));
        let provider = engine.provider.to_owned();
        let exists = dump.is_some() || env.contains_key(engine.marker);
        exists.then(|| export::Database { provider, env: engine.own_variables(&env), dump })
    };
    DatabaseEngine::ALL.into_iter().filter_map(database).collect()
}

/// The variables that a database had. The switch replaces their values in every text of the app.
fn checked_variables(provider: &str, mut env: Vars) -> Result<Vars> {
    check_count("variables for each database", env.len(), MAX_DATABASE_VARIABLES)?;
    if let Some(locale) = env.get(LOCALE_VARIABLE)
        && (!(1..=MAX_NAME).contains(&locale.len()) || locale.contains(char::is_control))
    {
        return Err(Error::field("locale", format!("must be a line of 1 to {MAX_NAME} bytes")));
    }
    // A part of every new URL would be replaced again for each database, and make the texts grow.
    if DatabaseEngine::find(provider).is_some() {
        env.retain(|name, value| {
            !name.ends_with("_URL") || resource_variables::password_in(value).is_some()
        });
    }
    Ok(env)
}
