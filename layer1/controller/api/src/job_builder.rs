//! From a release to what a host is asked to run. Everybody who starts jobs of the platform (the
//! controller's one-off jobs, the scheduler, the bootstrap) uses this, so that a job looks the same
//! whoever started it.
//!
//! Nothing is chosen here: the host is part of the job's id, volumes were made by the caller.

mod overrides;

use std::collections::BTreeMap;
use std::time::Duration;

use host_api::{
    ContainerConfig, Job, META_CONFINED, META_TEAM, Mountspec, Profile, ResourceKind, VolumeBinding,
};
use kit_artifact::{Entrypoint, ImageManifest, Layer, entrypoint_for};
use kit_ids::{AppId, JobId, ReleaseId};
use kit_oci::ImageFacts;

use self::overrides::Overrides;
use crate::{App, Artifact, META_SYSTEM_IMAGE, NewJob, Partition, ProcessType, Release, Resources};

/// Metadata of a job: its app's id.
pub const META_APP: &str = "flynn-controller.app";
/// Metadata of a job: its app's name.
pub const META_APP_NAME: &str = "flynn-controller.app_name";
/// Metadata of a job: its release's id.
pub const META_RELEASE: &str = "flynn-controller.release";
/// Metadata of a job: its process type; absent for one-off jobs.
pub const META_TYPE: &str = "flynn-controller.type";
/// Metadata of a job: its name, such as `web.1`. Absent for one-off jobs, and for jobs that started without the
/// controller.
pub const META_NAME: &str = "flynn-controller.name";
/// Metadata of a job: `"true"` when it belongs to a formation.
pub const META_FORMATION: &str = "flynn-controller.formation";
/// What all metadata keys of the controller begin with.
pub const META_PREFIX: &str = "flynn-controller.";

/// Whether hosts, the scheduler or gitreceive act on a metadata key. Jobs do not inherit such keys from their app
/// or request.
pub fn is_platform_job_meta(key: &str) -> bool {
    [META_PREFIX, "flynn-host.", "gitreceive."].iter().any(|prefix| key.starts_with(prefix))
}

/// Metadata of a build job that only fetches a commit, and runs none of its code.
pub const META_FETCH: &str = "gitreceive.fetch";

/// The platform's keys that describe a build.
fn is_build_meta(key: &str) -> bool {
    key == META_TYPE || key == "flynn-host.memory" || key.starts_with("gitreceive.")
}

/// Makes jobs of one app's release.
#[derive(Clone, Debug)]
pub struct JobBuilder<'a> {
    app: &'a App,
    app_id: &'a AppId,
    release: &'a Release,
    release_id: &'a ReleaseId,
    images: Vec<(&'a Artifact, ImageManifest)>,
}

/// Why a release cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum BuildJobError {
    /// The app or the release was never stored.
    #[error("the {0} has no id")]
    NoId(&'static str),
    /// There is nothing to run.
    #[error("release is not deployable: it has no artifacts")]
    NoArtifacts,
    /// An artifact's manifest does not have the form of a manifest.
    #[error("cannot read the manifest of artifact {uri}")]
    Manifest {
        /// Where the artifact came from.
        uri: String,
        /// What is wrong with it.
        #[source]
        source: serde_json::Error,
    },
    /// The artifacts hold no layer.
    #[error("the artifacts of release {release} contain no root file system")]
    NoLayers { release: ReleaseId },
    /// The release has no such process type.
    #[error("release {release} has no process type {process_type:?}")]
    UnknownType {
        release: ReleaseId,
        /// What was asked for.
        process_type: String,
    },
    /// A profile is none of the known ones.
    #[error("unknown profile {0:?}: use zfs, kvm or loop")]
    UnknownProfile(String),
    /// A limit under which nothing can start.
    #[error("resources: {0}")]
    Limit(#[from] crate::LimitTooLow),
    #[error(transparent)]
    File(#[from] crate::files::FileError),
}

impl<'a> JobBuilder<'a> {
    /// Reads the manifests of `artifacts`, which are those of the release in its order.
    ///
    /// # Errors
    /// When the release cannot be run at all.
    pub fn new(
        app: &'a App,
        release: &'a Release,
        artifacts: &'a [Artifact],
    ) -> Result<Self, BuildJobError> {
        let app_id = app.id.as_ref().ok_or(BuildJobError::NoId("app"))?;
        let release_id = release.id.as_ref().ok_or(BuildJobError::NoId("release"))?;
        if artifacts.is_empty() {
            return Err(BuildJobError::NoArtifacts);
        }
        let images = artifacts.iter().map(read_image).collect::<Result<_, _>>()?;
        Ok(Self { app, app_id, release, release_id, images })
    }

    /// A job of the formation. `volumes` are those the process type asks for.
    ///
    /// # Errors
    /// When the release has no such process type, or no root file system.
    pub fn formation_job(
        &self,
        id: JobId,
        process_type: &str,
        volumes: Vec<VolumeBinding>,
    ) -> Result<Job, BuildJobError> {
        let overrides = self.overrides(process_type)?;
        let (process, entrypoint) = (overrides.process, self.entrypoint(process_type));
        let mut config = process_config(process, &entrypoint);
        overrides.apply(&mut config);
        overrides.apply_check(&mut config);
        config.files = crate::files::all(self.release)?;
        config.volumes = volumes;
        config.env = self.formation_env(&id, process_type, process, entrypoint.env);
        let mut metadata = self.app.meta.clone();
        metadata.retain(|key, _| !is_platform_job_meta(key));
        metadata.extend(self.metadata());
        metadata.extend(self.copy_consent());
        metadata.insert(META_FORMATION.to_owned(), "true".to_owned());
        metadata.insert(META_TYPE.to_owned(), process_type.to_owned());
        metadata.extend(self.names_metadata(true));
        if process.ports.first().is_some_and(|port| port.is_additional(self.app, process_type)) {
            metadata.insert(host_api::META_KEEP_PORT.to_owned(), "true".to_owned());
        }
        let partition = if self.app.is_confined() {
            metadata.insert(META_CONFINED.to_owned(), "true".to_owned());
            Partition::Background.as_str()
        } else if self.app.is_team_server() {
            metadata.insert(host_api::META_SERVER_SERVICE.to_owned(), self.app.name.clone());
            if self.app.database_process() == Some(process_type) {
                metadata
                    .insert(host_api::META_SERVER_TEAM.to_owned(), self.app.team_name().to_owned());
                // It runs the SQL of forks, which can open connections, for example with dblink.
                if self.app.server_kind() == Some(crate::ServerKind::Previews) {
                    metadata.insert(crate::META_PREVIEW_FORK.to_owned(), "true".to_owned());
                }
            }
            Partition::User.as_str()
        } else if self.app.is_system() {
            Partition::System.as_str()
        } else {
            ""
        };
        Ok(Job {
            mountspecs: self.mountspecs()?,
            metadata,
            resources: with_defaults(process.resources.clone()),
            partition: partition.to_owned(),
            config,
            resurrect: process.resurrect,
            profiles: profiles(&process.profiles)?,
            ..Job::new(id)
        })
    }

    /// A job outside any formation. `stdin` connects its input, for an attached job. A volume for
    /// `request.data` is the caller's.
    ///
    /// # Errors
    /// When there is no root file system, or a limit is too low for any program.
    pub fn one_off_job(
        &self,
        id: JobId,
        request: &NewJob,
        stdin: bool,
    ) -> Result<Job, BuildJobError> {
        if let Some(too_low) = crate::limits_too_low(&request.resources).next() {
            return Err(too_low.into());
        }
        let entrypoint = self.entrypoint(&request.process_type);
        let mounts = self.release.processes.get(&request.mounts_from);
        let mut config = ContainerConfig {
            args: args_or_default(&request.args, &entrypoint),
            env: self.one_off_env(&id, request, entrypoint.env),
            tty: request.tty,
            stdin,
            working_dir: entrypoint.cwd,
            uid: entrypoint.uid.filter(|_| request.user.is_empty()),
            gid: entrypoint.gid.filter(|_| request.user.is_empty()),
            user: if request.user.is_empty() { entrypoint.user } else { request.user.clone() },
            stop_signal: entrypoint.stop_signal,
            disable_log: request.disable_log,
            mounts: mounts.map(|process| process.mounts.clone()).unwrap_or_default(),
            ..ContainerConfig::default()
        };
        let mut resources = request.resources.clone();
        if !request.process_type.is_empty() {
            self.run_as_type(request, &mut config, &mut resources)?;
        }
        // Builds run other images on the app's release.
        if request.artifacts.is_empty() {
            config.files = crate::files::all(self.release)?;
        }
        // Only cluster admins and components may choose this partition.
        let is_build = request.partition == Some(Partition::Background);
        let mut metadata = request.meta.clone();
        metadata.retain(|key, _| !is_platform_job_meta(key) || (is_build && is_build_meta(key)));
        let limit = request.time_limit.map(|seconds| seconds.to_string());
        metadata.extend(limit.map(|limit| (host_api::META_TIME_LIMIT.to_owned(), limit)));
        metadata.extend(self.metadata());
        metadata.extend(self.copy_consent());
        // The forge may be in a private network, which the code of a fork must not reach.
        if self.app.is_fork_preview() && !metadata.contains_key(META_FETCH) {
            metadata.insert(crate::META_PREVIEW_FORK.to_owned(), "true".to_owned());
        }
        metadata.extend(self.names_metadata(false).into_iter().filter(|_| !is_build));
        Ok(Job {
            mountspecs: self.mountspecs()?,
            metadata,
            resources: with_defaults(resources),
            partition: request.partition.map(|p| p.as_str().to_owned()).unwrap_or_default(),
            config,
            profiles: self.one_off_profiles(&request.profiles)?,
            ..Job::new(id)
        })
    }

    /// How long a deployment has to wait for the slowest command check of the release's settings.
    pub fn time_to_healthy(&self) -> Duration {
        let image = self.image_facts();
        let names = self.release.processes.keys();
        let checks =
            names.filter_map(|name| self.release.run_settings(name).check?.resolve(&image));
        checks.map(|check| check.time_to_healthy()).max().unwrap_or_default()
    }

    /// Gives a one-off job those settings of its process type that the request does not state.
    fn run_as_type(
        &self,
        request: &NewJob,
        config: &mut ContainerConfig,
        resources: &mut Resources,
    ) -> Result<(), BuildJobError> {
        let mut overrides = self.overrides(&request.process_type)?;
        let process = overrides.process;
        if !request.args.is_empty() {
            overrides.settings.command = Some(request.args.clone());
        }
        if !request.user.is_empty() {
            overrides.settings.user.clone_from(&request.user);
        }
        config.args = args_or_default(&process.args, &self.entrypoint(&request.process_type));
        config.stop_timeout = process.stop_timeout;
        overrides.apply(config);
        for (name, limit) in &process.resources.0 {
            resources.0.entry(name.clone()).or_insert(*limit);
        }
        Ok(())
    }

    fn overrides(&self, process_type: &str) -> Result<Overrides<'a>, BuildJobError> {
        let process = self.release.processes.get(process_type);
        let process = process.ok_or_else(|| BuildJobError::UnknownType {
            release: self.release_id.clone(),
            process_type: process_type.to_owned(),
        })?;
        let settings = self.release.run_settings(process_type);
        Ok(Overrides {
            settings,
            process,
            image: self.image_facts(),
            is_slug: self.release.is_slug(),
        })
    }

    fn image_facts(&self) -> ImageFacts {
        self.images.last().map(|(_, image)| ImageFacts::from_manifest(image)).unwrap_or_default()
    }

    /// Jobs in images of the platform itself may have the profile of its builds. No app can ask for it.
    fn one_off_profiles(&self, names: &[String]) -> Result<Vec<Profile>, BuildJobError> {
        let is_system = |artifact: &Artifact| {
            artifact.meta.get(META_SYSTEM_IMAGE).is_some_and(|value| value == "true")
        };
        match names {
            [name] if name == "build" && self.images.iter().all(|(image, _)| is_system(image)) => {
                Ok(vec![Profile::Build])
            }
            _ => profiles(names),
        }
    }

    /// The entrypoint of the last image that has one for the type, else of the last that has a
    /// default.
    fn entrypoint(&self, process_type: &str) -> Entrypoint {
        let manifests = self.images.iter().map(|(_, image)| image);
        entrypoint_for(manifests, process_type).cloned().unwrap_or_default()
    }

    /// The layers of all images, the lowest first. An image without exactly one root file system
    /// adds none.
    fn mountspecs(&self) -> Result<Vec<Mountspec>, BuildJobError> {
        let specs: Vec<_> = self.images.iter().flat_map(|(of, image)| layers(of, image)).collect();
        if specs.is_empty() {
            return Err(BuildJobError::NoLayers { release: self.release_id.clone() });
        }
        Ok(specs)
    }

    fn metadata(&self) -> impl Iterator<Item = (String, String)> {
        let team = Some(self.app.network_team()).filter(|team| team != crate::DEFAULT_TEAM);
        [
            (META_APP.to_owned(), self.app_id.to_string()),
            (META_APP_NAME.to_owned(), self.app.name.clone()),
            (META_RELEASE.to_owned(), self.release_id.to_string()),
        ]
        .into_iter()
        .chain(team.map(|team| (META_TEAM.to_owned(), team)))
    }

    /// The job's group and host aliases. The app's short names resolve to the job if `is_target`.
    fn names_metadata(&self, is_target: bool) -> BTreeMap<String, String> {
        // Releases of earlier versions can have any metadata.
        let aliases = crate::host_aliases::all(self.release).into_iter();
        let aliases = aliases.filter(|(name, _)| crate::short_name(name).is_ok());
        let mut metadata: BTreeMap<_, _> = aliases
            .take(crate::MAX_HOST_ALIASES)
            .map(|(name, variable)| ([host_api::META_HOST_ALIAS_PREFIX, &name].concat(), variable))
            .collect();
        if let Some(group) = &self.app.group {
            let values = [
                (host_api::META_GROUP, group.id.to_string()),
                (host_api::META_SHORT_NAMES, group.names.join(",")),
                (host_api::META_DOTTED_NAMES, group.dotted_names.join(",")),
            ];
            let values = values.into_iter().filter(|(key, value)| {
                !value.is_empty() && (is_target || *key != host_api::META_SHORT_NAMES)
            });
            metadata.extend(values.map(|(key, value)| (key.to_owned(), value)));
        }
        metadata
    }

    /// Image, release, process; what Flynn states wins always.
    fn copy_consent(&self) -> Option<(String, String)> {
        let (key, consent) = self.release.meta.get_key_value(host_api::CopyConsent::META)?;
        Some((key.clone(), consent.clone()))
    }

    fn formation_env(
        &self,
        id: &JobId,
        process_type: &str,
        process: &ProcessType,
        mut env: BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        env.extend(self.release.env.clone());
        env.extend(process.env.clone());
        env.extend(self.flynn_env(id, process_type));
        env
    }

    /// What Flynn states comes first here: a one-off job may override it.
    fn one_off_env(
        &self,
        id: &JobId,
        request: &NewJob,
        image: BTreeMap<String, String>,
    ) -> BTreeMap<String, String> {
        let mut env = BTreeMap::from(self.flynn_env(id, ""));
        env.extend(image);
        if request.release_env {
            env.extend(self.release.env.clone());
            let process = self.release.processes.get(&request.process_type);
            env.extend(process.into_iter().flat_map(|process| process.env.clone()));
        }
        env.extend(request.env.clone());
        env
    }

    fn flynn_env(&self, id: &JobId, process_type: &str) -> [(String, String); 5] {
        [
            ("FLYNN_APP_ID".to_owned(), self.app_id.to_string()),
            ("FLYNN_APP_NAME".to_owned(), self.app.name.clone()),
            ("FLYNN_RELEASE_ID".to_owned(), self.release_id.to_string()),
            ("FLYNN_PROCESS_TYPE".to_owned(), process_type.to_owned()),
            ("FLYNN_JOB_ID".to_owned(), id.to_string()),
        ]
    }
}

/// Limits of jobs that state none.
const FILLED_IN_MEMORY: i64 = 1 << 30;
const FILLED_IN_CPU: i64 = 1000;
/// What a job holds of its host unless it states a request below its limit: 96 MiB and 50 m of a processor.
const RESERVED_MEMORY: u64 = 96 << 20;
const RESERVED_CPU: u64 = 50;

/// Bytes of memory and thousandths of a processor that a job holds of its host, by the host's own rule: a limit
/// reserves nothing, and a request that equals it was filled in by a client. The processor's part keeps no
/// job away; it only tells busy hosts from others.
pub fn reserved(resources: &Resources) -> (u64, u64) {
    let of = |kind, limit: i64, default: u64| {
        let stated = resources.get(kind);
        let number = |value: Option<i64>| value.and_then(|value| u64::try_from(value).ok());
        let limit = number(stated.limit).unwrap_or(limit.unsigned_abs());
        number(stated.request).filter(|request| *request < limit).unwrap_or(default.min(limit))
    };
    (
        of(ResourceKind::Memory, FILLED_IN_MEMORY, RESERVED_MEMORY),
        of(ResourceKind::Cpu, FILLED_IN_CPU, RESERVED_CPU),
    )
}

/// Fills in what nobody stated: memory 1 GiB, one processor, 100 MiB of scratch, 10,000 files; a
/// missing request equals its limit.
pub fn with_defaults(mut resources: Resources) -> Resources {
    let defaults = [
        (ResourceKind::Memory, FILLED_IN_MEMORY),
        (ResourceKind::Cpu, FILLED_IN_CPU),
        (ResourceKind::TempDisk, 100 << 20),
        (ResourceKind::MaxFd, 10_000),
    ];
    for (kind, default) in defaults {
        let stated = resources.get(kind);
        let limit = stated.limit.unwrap_or(default);
        resources.set(kind, stated.request.or(Some(limit)), Some(limit));
    }
    resources
}

fn read_image(artifact: &Artifact) -> Result<(&Artifact, ImageManifest), BuildJobError> {
    let uri = artifact.uri.clone();
    let image = match &artifact.manifest {
        Some(raw) => serde::Deserialize::deserialize(raw)
            .map_err(|source| BuildJobError::Manifest { uri, source })?,
        None => ImageManifest::default(),
    };
    Ok((artifact, image))
}

fn layers(artifact: &Artifact, image: &ImageManifest) -> Vec<Mountspec> {
    let spec = |layer: &Layer| Mountspec {
        kind: "squashfs".to_owned(),
        id: layer.id.to_string(),
        url: artifact.layer_url_template.replace("{id}", layer.id.as_str()),
        size: i64::try_from(layer.length).unwrap_or(i64::MAX),
        hashes: layer.hashes.clone().into(),
        meta: artifact.meta.clone(),
    };
    image.layers().map(spec).collect()
}

fn process_config(process: &ProcessType, entrypoint: &Entrypoint) -> ContainerConfig {
    let capabilities = process.linux_capabilities.clone();
    ContainerConfig {
        args: args_or_default(&process.args, entrypoint),
        mounts: process.mounts.clone(),
        ports: process.ports.iter().cloned().map(Into::into).collect(),
        working_dir: entrypoint.cwd.clone(),
        uid: entrypoint.uid,
        gid: entrypoint.gid,
        user: entrypoint.user.clone(),
        stop_signal: entrypoint.stop_signal.clone(),
        host_network: process.host_network,
        host_pid_namespace: process.host_pid_namespace,
        linux_capabilities: if capabilities.is_empty() { None } else { Some(capabilities) },
        allowed_devices: process.allowed_devices.clone(),
        writeable_cgroups: process.writeable_cgroups,
        register: process.register,
        stop_timeout: process.stop_timeout,
        ..ContainerConfig::default()
    }
}

/// The command in `args`, or else the image's.
fn args_or_default(args: &[String], entrypoint: &Entrypoint) -> Vec<String> {
    if args.is_empty() { entrypoint.args.clone() } else { args.to_vec() }
}

fn profiles(names: &[String]) -> Result<Vec<Profile>, BuildJobError> {
    let parse = |name: &String| match name.as_str() {
        "zfs" => Ok(Profile::Zfs),
        "kvm" => Ok(Profile::Kvm),
        "loop" => Ok(Profile::Loop),
        _ => Err(BuildJobError::UnknownProfile(name.clone())),
    };
    names.iter().map(parse).collect()
}
