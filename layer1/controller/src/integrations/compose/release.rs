//! Creates the release of a service. It edits the app's current release with what has changed in the definition, so
//! settings that were made by hand stay until the file changes them too.

use std::collections::BTreeMap;
use std::time::Duration;

use compose_plan::{Desired, HealthCheck, Process, Service, Value};
use controller_api::resource_variables as variables;
use controller_api::{
    Artifact, CommandCheck, OperationKind, OperationRequest, ProcessType, Release, ReleaseFile,
    Resource, Role, RunSettings, Variable, VolumeReq, files, host_aliases, references,
};
use kit_ids::OperationId;

use super::difference::Difference;
use super::project::{Member, Members};
use super::routes;
use crate::apps::releases::{self, Author};
use crate::apps::{fields, resources};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// The only process type of a service.
pub(crate) const PROCESS_TYPE: &str = "web";
/// Metadata of a release: the compose operation that created it, or the release that it is based on.
pub(super) const META_OPERATION: &str = "compose.operation";

/// Everything that a service's next release depends on.
pub(crate) struct NewRelease<'a> {
    pub(crate) members: &'a Members,
    pub(crate) member: &'a Member,
    pub(crate) desired: &'a Desired,
    pub(crate) service: &'a Service,
    pub(crate) difference: &'a Difference,
    /// None while planning, if the image does not exist yet.
    pub(crate) artifact: Option<&'a Artifact>,
}

/// The earlier definitions that the current release may be based on.
struct Edits<'a> {
    earlier: Vec<&'a Service>,
    service: &'a Service,
    /// Whether the unchanged parts are set too.
    is_complete: bool,
}

impl Edits<'_> {
    fn of<V: Clone + PartialEq>(
        &self,
        part: fn(&Service) -> &BTreeMap<String, V>,
    ) -> BTreeMap<String, Option<V>> {
        let (empty, wanted) = (BTreeMap::new(), part(self.service));
        let earlier = self.earlier.iter().map(|it| part(it));
        let earlier = earlier.chain(self.is_complete.then_some(&empty));
        earlier.flat_map(|it| compose_plan::merge(it, wanted)).collect()
    }
}

impl NewRelease<'_> {
    /// Attaches the service's databases, and stores the release with all checks of the caller's rights.
    pub(crate) async fn create(
        &self,
        change: &mut Change<'_>,
        caller: &Caller,
        (operation, author): (&OperationId, &Author),
    ) -> Result<Release> {
        let Self { member, service, difference, .. } = *self;
        caller.require(&member.app, Role::Deployer)?;
        fields::strategy(caller, member.app.strategy)?;
        let current = &difference.current;
        let mut release = match self.artifact {
            Some(artifact) => registry_api::bare_release(&member.app, current, artifact),
            None => Release { id: None, app_id: Some(member.id.clone()), ..current.clone() },
        };
        release.processes.clone_from(&current.processes);
        release.meta.insert(META_OPERATION.to_owned(), operation.to_string());
        // The artifact has only its name in the cluster's registry, which would become the release's description.
        let image = match &service.source {
            compose_plan::Source::Image(reference) => reference,
            compose_plan::Source::Build(_) => &member.app.name,
        };
        release.meta.insert(controller_api::META_IMAGE.to_owned(), image.clone());
        let revisions = match difference.has_drifted {
            true => store::compose::definitions(change.tx(), &member.group, &member.name).await?,
            false => Vec::new(),
        };
        let deployed = member.state.deployed.as_ref().map(|it| &it.service);
        let earlier = revisions.iter().chain(deployed).collect();
        let edits = Edits { earlier, service, is_complete: difference.has_drifted };
        self.set_variables(change, caller, &edits, &mut release).await?;
        set_files(&edits, &mut release);
        let mut process = release.processes.remove(PROCESS_TYPE).unwrap_or_default();
        if edits.is_complete || deployed.is_none_or(|it| it.process != service.process) {
            process.args.clear();
            let timeout = service.process.stop_timeout_seconds.map(Duration::from_secs);
            process.set_stop_timeout(timeout).map_err(|it| Error::invalid(it.to_string()))?;
            release.set_run_settings(PROCESS_TYPE, &run_settings(&service.process));
            release.set_completes(PROCESS_TYPE, service.process.completes == Some(true));
        }
        set_limits(&edits, &mut process);
        set_ports(&edits, &member.app.name, &mut process);
        self.set_volumes(&edits, &mut process)?;
        release.processes.insert(PROCESS_TYPE.to_owned(), process);
        release.default_restart_after(current);
        let release = releases::create_in(change, caller, &member.id, release, author).await?;
        releases::rules::startable(&release)?;
        Ok(release)
    }

    fn database(&self, name: &str) -> Option<&Resource> {
        self.members.get(name)?.database.as_ref()
    }

    async fn set_variables(
        &self,
        change: &mut Change<'_>,
        caller: &Caller,
        edits: &Edits<'_>,
        release: &mut Release,
    ) -> Result<()> {
        let Self { member, service, .. } = *self;
        let wanted = Vec::from_iter(service.databases.iter().filter_map(|it| self.database(it)));
        let staying = Vec::from_iter(wanted.iter().map(|it| (*it).clone()));
        let dropped = dropped_databases(self.members, member, service);
        for database in &dropped {
            caller.require(&member.app, Role::Admin)?;
            variables::remove(&mut release.env, database, &staying);
        }
        // While planning, a new database does not exist yet, and nothing can refer to its variables.
        let can_refer = wanted.len() == service.databases.len();
        let mut env = edits.of(|it| &it.env);
        for name in &service.databases {
            let Some(database) = self.database(name) else {
                caller.require(&member.app, Role::Admin)?;
                continue;
            };
            let is_attached = database.apps.contains(&member.id);
            if !is_attached {
                attach(change, caller, member, database.clone()).await?;
            }
            let was_used = edits.earlier.last().is_some_and(|it| it.databases.contains(name));
            let is_new = !is_attached || !was_used || edits.is_complete;
            for (key, value) in &database.env {
                let is_unset = env.get(key) == Some(&None) || !release.env.contains_key(key);
                if !service.env.contains_key(key) && (is_new || is_unset) {
                    env.insert(key.clone(), Some(Value::Text(value.clone())));
                }
            }
        }
        let restored = service.env.iter().filter(|(name, _)| !release.env.contains_key(*name));
        if !dropped.is_empty() {
            env.extend(restored.map(|(name, value)| (name.clone(), Some(value.clone()))));
        }
        for (name, value) in env {
            let variable = Variable::new("", &name);
            references::remove(release, &variable);
            match value {
                Some(Value::Reference(template)) if can_refer => {
                    references::set(release, &variable, template);
                }
                Some(Value::Text(text) | Value::Reference(text)) => {
                    variable.set(release, Some(text));
                }
                None => variable.set(release, None),
            }
        }
        for (name, variable) in edits.of(|it| &it.host_aliases) {
            match variable.filter(|_| can_refer) {
                Some(variable) => host_aliases::set(release, &name, &variable),
                None => drop(host_aliases::remove(release, &name)),
            }
        }
        Ok(())
    }

    /// A volume that the image declares and no mount covers is shared under a name derived from its path.
    fn set_volumes(&self, edits: &Edits<'_>, process: &mut ProcessType) -> Result<()> {
        let Self { member, service, .. } = *self;
        let defines = |it: &Service, path: &String| {
            it.mounts.contains_key(path) || it.temporary_mounts.contains(path)
        };
        let all = || edits.earlier.iter().copied().chain([service]);
        process.volumes.retain(|volume| !all().any(|it| defines(it, &volume.path)));
        for (path, mount) in &service.mounts {
            let volume = self.desired.volumes.get(&mount.volume).ok_or(Error::NotFound)?;
            let owner = self.members.get(&volume.owner).ok_or_else(|| {
                let (name, owner) = (&mount.volume, &volume.owner);
                Error::invalid(format!("the volume {name} belongs to {owner}, which has no app"))
            })?;
            process.volumes.push(VolumeReq {
                path: path.clone(),
                name: mount.volume.clone(),
                app: if owner.id == member.id { String::new() } else { owner.id.to_string() },
                size: volume.size.map_or(0, signed),
                read_only: mount.read_only,
                ..VolumeReq::default()
            });
        }
        for path in service.temporary_mounts.iter().cloned() {
            process.volumes.push(VolumeReq { path, delete_on_stop: true, ..VolumeReq::default() });
        }
        let declared = self.artifact.map(|it| registry_api::unmounted_volumes(it, process));
        for path in declared.into_iter().flatten().filter(|it| !service.files.contains_key(it)) {
            let name = compose_plan::anonymous_volume(&member.name, &path);
            process.volumes.push(VolumeReq { path, name, ..VolumeReq::default() });
        }
        Ok(())
    }
}

/// The attached databases that the service used at its last deployment, and no longer uses.
pub(crate) fn dropped_databases<'a>(
    members: &'a Members,
    member: &'a Member,
    service: &'a Service,
) -> Vec<&'a Resource> {
    let deployed = member.state.deployed.iter();
    let names = deployed.flat_map(|it| it.service.databases.difference(&service.databases));
    let databases = names.filter_map(|name| members.get(name)?.database.as_ref());
    databases.filter(|it| it.apps.contains(&member.id)).collect()
}

pub(crate) async fn attach(
    change: &mut Change<'_>,
    caller: &Caller,
    member: &Member,
    mut database: Resource,
) -> Result<()> {
    let (id, provider) =
        database.id.clone().zip(database.provider.clone()).ok_or(Error::NotFound)?;
    let provider = store::providers::find(change.tx(), provider.as_str()).await?;
    let request = OperationRequest::for_resource(OperationKind::Attach, &provider.name, &id);
    resources::operations::check(change.tx(), caller, &member.app, &provider, &request).await?;
    resources::operations::refuse_busy(change.tx(), &[id.to_string()]).await?;
    resources::link(change, &mut database, &member.id).await
}

fn set_files(edits: &Edits<'_>, release: &mut Release) {
    for (path, file) in edits.of(|it| &it.files) {
        let Some(compose_plan::File { content, mode, uid, gid, writable, is_directory, is_copy }) =
            file
        else {
            files::remove(release, &path);
            continue;
        };
        let mode = Some(mode);
        files::set(
            release,
            &ReleaseFile { path, content, mode, uid, gid, writable, is_directory, is_copy },
        );
    }
}

fn set_limits(edits: &Edits<'_>, process: &mut ProcessType) {
    for (name, limit) in edits.of(|it| &it.limits) {
        let Some(compose_plan::Limit { limit, request }) = limit else {
            process.resources.0.remove(&name);
            continue;
        };
        let (limit, request) = (Some(signed(limit)), request.map(signed));
        process.resources.0.insert(name, host_api::Resource { limit, request });
    }
}

/// A job is up when its first port with a domain accepts connections. The others have no check, because files often
/// publish ports on which nothing listens.
fn set_ports(edits: &Edits<'_>, app: &str, process: &mut ProcessType) {
    let (wanted, main) = routes::ports(edits.service);
    let earlier = Vec::from_iter(edits.earlier.iter().map(|it| routes::ports(it)));
    let has_same_main = earlier.last().is_some_and(|(_, before)| *before == main);
    process.ports.retain(|port| {
        let key = (port.port, port.protocol());
        let is_main = main.is_some_and(|main| port.is(main, "tcp"));
        let is_of_file = wanted.contains(&key) || earlier.iter().any(|it| it.0.contains(&key));
        !edits.is_complete && (is_main && has_same_main || !is_of_file)
    });
    process.service =
        main.map(|port| process.expose(app, PROCESS_TYPE, port, "tcp")).unwrap_or_default();
    let checked = process.ports.len();
    for (port, protocol) in wanted {
        process.expose(app, PROCESS_TYPE, port, protocol);
    }
    for service in process.ports.iter_mut().skip(checked).filter_map(|it| it.service.as_mut()) {
        service.check = None;
    }
}

fn run_settings(process: &Process) -> RunSettings {
    RunSettings {
        entrypoint: process.entrypoint.clone(),
        command: process.command.clone(),
        user: process.user.clone().unwrap_or_default(),
        working_dir: process.working_dir.clone().unwrap_or_default(),
        stop_signal: process.stop_signal.clone().unwrap_or_default(),
        check: Some(process.health_check.as_ref().map(command_check).unwrap_or_default()),
    }
}

fn command_check(check: &HealthCheck) -> CommandCheck {
    let time = |ms: Option<u64>| Duration::from_millis(ms.unwrap_or(0)).into();
    let command = match check.test.split_first() {
        Some((form, _)) if form == "NONE" => {
            return CommandCheck { disable: true, ..CommandCheck::default() };
        }
        Some((form, words)) if form == "CMD-SHELL" => {
            ["/bin/sh", "-c"].map(str::to_owned).into_iter().chain(words.to_vec()).collect()
        }
        Some((_, words)) => words.to_vec(),
        None => Vec::new(),
    };
    CommandCheck {
        disable: false,
        command,
        interval: time(check.interval_ms),
        timeout: time(check.timeout_ms),
        start_period: time(check.start_period_ms),
        start_interval: time(check.start_interval_ms),
        retries: check.retries.unwrap_or(0),
    }
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}
