//! The configuration of a build job, read from its environment, and all defaults.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use controller_api::BuildContext;
use kit_artifact::Layer;
use kit_ids::ArtifactId;

use crate::dockerfile::Dockerfile;

/// The default build timeout. The build token expires after an hour.
const TIMEOUT: Duration = Duration::from_secs(1800);
/// Stack names as buildpacks expect them.
const STACK: &str = "heroku-24";
const CF_STACK: &str = "cflinuxfs3";
const BLOBSTORE: &str = "http://blobstore.discoverd";
const CONTROLLER: &str = "http://controller.discoverd";
const SYSTEM_CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const JOB_LIBRARIES: &str = "/builder/run/ld.so.cache";

/// Registry and proxy variables of the job that are passed to build code, in addition to `BUILD_ENV_*`.
const PASSED_VARIABLES: [&str; 17] = [
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "PIP_INDEX_URL",
    "PIP_EXTRA_INDEX_URL",
    "npm_config_registry",
    "NPM_CONFIG_REGISTRY",
    "GOPROXY",
    "GOSUMDB",
    "GOFLAGS",
    "UV_INDEX_URL",
    "UV_DEFAULT_INDEX",
    "MAVEN_OPTS",
    "BUNDLE_MIRROR__ALL",
];

/// The configuration of one build.
#[derive(Clone)]
pub struct Config {
    /// The ID of the artifact to create.
    pub slug: ArtifactId,
    /// The build token or the cluster key. Never passed to buildpacks.
    pub key: String,
    /// The URL of the build cache. `None` disables caching.
    pub cache_url: Option<String>,
    pub blobstore_url: String,
    pub controller_url: String,
    /// The commit that is built.
    pub source_version: String,
    /// Stack names for buildpacks.
    pub stack: String,
    /// The stack name for Cloud Foundry buildpacks.
    pub cf_stack: String,
    /// Overrides buildpack detection: a git URL, optionally with `#BRANCH`.
    pub buildpack_url: Option<String>,
    /// Whether `environments.review` of `app.json` applies.
    pub is_preview: bool,
    /// Set to build the source's Dockerfile instead of a slug.
    pub dockerfile: Option<Dockerfile>,
    /// With `dockerfile`: the image to pull instead of building one.
    pub image: Option<String>,
    /// With `dockerfile`: images in the platform's registry, by the words that name them in the Dockerfile.
    pub base_images: BTreeMap<String, String>,
    /// Whether the job only fetches a commit.
    pub is_fetch: bool,
    pub ssh: Option<Ssh>,
    /// The submodules to fetch before building.
    pub submodules: slug::Submodules,
    /// The IDs of the runtime and dependency layers that are mounted in this job.
    pub mounted_layers: Vec<String>,
    /// The [`slug::META_DATE`] values of the current slug's layers.
    pub layer_dates: Vec<String>,
    /// The ID of the job's image.
    pub build_image: String,
    /// The mounted runtimes that the platform has installed for all apps.
    pub shared_runtimes: Vec<slug::SharedRuntime<Layer>>,
    /// Set to install a runtime for all apps instead of building one app.
    pub install: Option<slug::RuntimeRequest>,
    /// Certificates (PEM) to trust in addition to the system's.
    pub extra_ca: Option<String>,
    /// The cluster's own CA. Unlike `extra_ca`, it does not replace the certificates of a Dockerfile's commands.
    pub cluster_ca: Option<String>,
    /// Variables that the operator sets for all builds, such as a registry URL.
    pub build_env: BTreeMap<String, String>,
    pub timeout: Duration,
    pub directories: Directories,
    /// The user that buildpacks run as. `None` keeps the builder's user.
    pub user: Option<User>,
    /// Whether all processes of `user` belong to this build, as in a job. They are killed before packing.
    pub is_user_exclusive: bool,
}

/// The paths that the builder uses.
#[derive(Clone, Debug)]
pub struct Directories {
    /// The cache and other temporary files. Files are renamed between it, `app` and `runtimes`, so the three must be on
    /// one file system. In a job, that is the root, whose changes are stored on the scratch disk.
    pub tmp: PathBuf,
    /// The path at which the app is built and later runs.
    pub app: PathBuf,
    /// The path at which runtimes are installed and later run.
    pub runtimes: PathBuf,
    pub buildpacks: PathBuf,
    /// The directory with `passwd` and `group`, to which the build user is added. `None` skips this.
    pub accounts: Option<PathBuf>,
    /// The system's CA bundle.
    pub ca_bundle: PathBuf,
    /// The run image's `ld.so.cache`. `None` disables the check for missing libraries.
    pub job_libraries: Option<PathBuf>,
}

/// A numeric user and group ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
}

impl User {
    /// The user that owns slugs and runs them.
    pub const FLYNN: Self = Self { uid: 5000, gid: 5000 };
}

/// The private key and known hosts for git over ssh.
#[derive(Clone)]
pub struct Ssh {
    pub key: String,
    /// Lines of a known_hosts file.
    pub hosts: String,
}

/// An invalid or missing environment variable.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{0} is not set: is this a build job?")]
    Missing(&'static str),
    #[error("invalid SLUG_IMAGE_ID")]
    Slug(#[source] kit_ids::ParseIdError),
    #[error("invalid BUILD_TIMEOUT {0:?}: expected a positive number of seconds")]
    Timeout(String),
    #[error("GIT_SUBMODULES is not a valid list of submodules")]
    Submodules(#[source] serde_json::Error),
    #[error("INSTALL_RUNTIME or SHARED_RUNTIMES is not valid")]
    Runtimes(#[source] serde_json::Error),
    #[error("BASE_IMAGES is not valid")]
    BaseImages(#[source] serde_json::Error),
}

impl Config {
    /// Reads the variables of a build job. `SLUG_IMAGE_ID` and `CONTROLLER_KEY` are required.
    pub fn from_env(
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut all: BTreeMap<String, String> = variables.into_iter().collect();
        all.retain(|_, value| !value.is_empty());
        let get = |name: &str| all.get(name).cloned();
        let need = |name: &'static str| get(name).ok_or(ConfigError::Missing(name));
        let timeout = match get("BUILD_TIMEOUT") {
            None => TIMEOUT,
            Some(text) => match text.parse() {
                Ok(seconds) if seconds > 0 => Duration::from_secs(seconds),
                Ok(_) | Err(_) => return Err(ConfigError::Timeout(text)),
            },
        };
        let submodules = get(slug::SUBMODULES_VARIABLE).map(|json| serde_json::from_str(&json));
        let mounted = get(slug::MOUNTED_LAYERS_VARIABLE).unwrap_or_default();
        let dates = get(slug::DATES_VARIABLE).unwrap_or_default();
        let shared = get(slug::SHARED_VARIABLE).map(|json| serde_json::from_str(&json));
        let install = get(slug::INSTALL_VARIABLE).map(|json| serde_json::from_str(&json));
        let bases = get(BuildContext::BASE_IMAGES_VARIABLE).map(|json| serde_json::from_str(&json));
        let dockerfile = get("DOCKERFILE_PATH").zip(get("IMAGE_DESTINATION"));
        let dockerfile = dockerfile.map(|(path, to)| Dockerfile::for_job(path, to));
        let is_fetch = get(slug::FETCH_VARIABLE).is_some();
        Ok(Self {
            image: get("IMAGE_SOURCE"),
            base_images: bases.transpose().map_err(ConfigError::BaseImages)?.unwrap_or_default(),
            is_fetch,
            slug: need("SLUG_IMAGE_ID")?.parse().map_err(ConfigError::Slug)?,
            key: if is_fetch { String::new() } else { need("CONTROLLER_KEY")? },
            cache_url: get("BUILD_CACHE_URL"),
            blobstore_url: get("BLOBSTORE_URL").unwrap_or_else(|| BLOBSTORE.to_owned()),
            controller_url: get("CONTROLLER_URL").unwrap_or_else(|| CONTROLLER.to_owned()),
            source_version: get("SOURCE_VERSION").unwrap_or_default(),
            stack: get("STACK").unwrap_or_else(|| STACK.to_owned()),
            cf_stack: get("CF_STACK").unwrap_or_else(|| CF_STACK.to_owned()),
            buildpack_url: get("BUILDPACK_URL"),
            is_preview: get(slug::PREVIEW_VARIABLE).is_some(),
            ssh: get("SSH_CLIENT_KEY")
                .map(|key| Ssh { key, hosts: get("SSH_CLIENT_HOSTS").unwrap_or_default() }),
            submodules: submodules
                .transpose()
                .map_err(ConfigError::Submodules)?
                .unwrap_or_default(),
            mounted_layers: mounted.split_terminator(',').map(str::to_owned).collect(),
            layer_dates: dates.split_terminator(',').map(str::to_owned).collect(),
            build_image: get(slug::BUILD_IMAGE_VARIABLE).unwrap_or_default(),
            shared_runtimes: shared.transpose().map_err(ConfigError::Runtimes)?.unwrap_or_default(),
            install: install.transpose().map_err(ConfigError::Runtimes)?,
            extra_ca: get("BUILD_CA_BUNDLE"),
            cluster_ca: get(slug::CLUSTER_CA_VARIABLE),
            build_env: build_env(&all),
            timeout,
            directories: Directories::for_job(get("TMPDIR")),
            // Files in an image keep the owners that its Dockerfile sets.
            user: if dockerfile.is_none() { Some(User::FLYNN) } else { None },
            is_user_exclusive: true,
            dockerfile,
        })
    }
}

/// The variables of `PASSED_VARIABLES`, and those with the prefix `BUILD_ENV_`, which take precedence.
fn build_env(all: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let known = all.iter().filter(|(name, _)| PASSED_VARIABLES.contains(&name.as_str()));
    let known = known.map(|(name, value)| (name.clone(), value.clone()));
    let prefixed = all.iter().filter_map(|(name, value)| {
        let name = name.strip_prefix("BUILD_ENV_").filter(|name| !name.is_empty())?;
        Some((name.to_owned(), value.clone()))
    });
    known.chain(prefixed).collect()
}

impl Directories {
    fn for_job(tmp: Option<String>) -> Self {
        Self {
            tmp: PathBuf::from(tmp.unwrap_or_else(|| "/tmp".to_owned())),
            app: PathBuf::from("/app"),
            runtimes: PathBuf::from("/runtimes"),
            buildpacks: PathBuf::from("/builder/buildpacks"),
            accounts: Some(PathBuf::from("/etc")),
            ca_bundle: PathBuf::from(SYSTEM_CA_BUNDLE),
            job_libraries: Some(PathBuf::from(JOB_LIBRARIES)).filter(|file| file.exists()),
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("slug", &self.slug).finish_non_exhaustive()
    }
}

impl fmt::Debug for Ssh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ssh").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLUG: &str = "0f0e0d0c-2222-4222-8333-abcdefabcdef";

    fn config(extra: &[(&str, &str)]) -> Result<Config, String> {
        let base = [("SLUG_IMAGE_ID", SLUG), ("CONTROLLER_KEY", "secret")];
        let all = base.iter().chain(extra).map(|(a, b)| ((*a).to_owned(), (*b).to_owned()));
        Config::from_env(all).map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_apply_and_debug_hides_the_key() {
        let config = config(&[("BUILDPACK_URL", "")]).unwrap();
        assert_eq!(config.stack, "heroku-24");
        assert_eq!(config.timeout, Duration::from_secs(1800));
        assert_eq!(config.buildpack_url, None);
        assert!(!format!("{config:?}").contains("secret"));
    }

    #[test]
    fn only_build_variables_reach_buildpacks() {
        let config = config(&[
            ("BUILD_ENV_npm_config_registry", "https://mirror"),
            ("npm_config_registry", "plain"),
            ("HTTPS_PROXY", "http://proxy"),
            ("BUILD_ENV_", "x"),
            ("FLYNN_APP_ID", "app"),
            ("SSH_CLIENT_KEY", "ssh"),
        ])
        .unwrap();
        let passed: Vec<_> =
            config.build_env.iter().map(|(a, b)| (a.as_str(), b.as_str())).collect();
        assert_eq!(
            passed,
            [("HTTPS_PROXY", "http://proxy"), ("npm_config_registry", "https://mirror")]
        );
    }

    #[test]
    fn a_dockerfile_is_built_as_root_of_the_job() {
        let both = [("DOCKERFILE_PATH", "Dockerfile"), ("IMAGE_DESTINATION", "r/app:1")];
        let dockerfile = config(&both).unwrap();
        assert_eq!(dockerfile.user, None);
        assert_eq!(dockerfile.dockerfile.unwrap().destination, "r/app:1");
        assert_eq!(config(&both[..1]).unwrap().user, Some(User::FLYNN));
    }

    #[test]
    fn missing_and_invalid_variables_are_errors() {
        let error = Config::from_env([]).unwrap_err();
        assert_eq!(error.to_string(), "SLUG_IMAGE_ID is not set: is this a build job?");
        for bad in ["0", "-1", "soon"] {
            assert!(config(&[("BUILD_TIMEOUT", bad)]).is_err());
        }
    }
}
