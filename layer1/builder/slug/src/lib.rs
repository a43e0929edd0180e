//! Parsers for an app's Procfile, its `app.json` and its buildpack's release information. No I/O: gitreceive, the
//! builder and the runner read the files.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod app_json;
mod cron;
mod declarations;
mod document_root;
mod fetch;
mod healthchecks;
mod heroku_yml;
mod info;
mod procfile;
mod release;
mod shared;
mod submodules;
mod text;

pub use app_json::{Addon, AppJson, AppJsonError, Variable};
pub use cron::CronEntry;
pub use declarations::{FileEntry, RouteEntry, VolumeEntry};
pub use document_root::DocumentRoot;
pub use fetch::{FETCH_VARIABLE, FetchRequest, FetchResult};
pub use healthchecks::HttpCheck;
pub use heroku_yml::{HerokuYml, HerokuYmlError};
pub use info::SlugInfo;
pub use procfile::{Procfile, is_process_type};
pub use release::{Release, ReleaseError};
pub use shared::{INSTALL_VARIABLE, META_SHARED, RuntimeRequest, SHARED_VARIABLE, SharedRuntime};
pub use submodules::{SUBMODULES_VARIABLE, Submodule, Submodules};
pub use text::{decode, decode_lossy};

/// The names of Docker Compose files, which Flynn does not read.
pub const COMPOSE_FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml"];
/// Artifact metadata: a JSON list of layers with build-only tools such as compilers, for the app's next build.
pub const META_TOOLS: &str = "slugbuilder.tools";
/// Artifact metadata: a JSON list of layers with the app's installed dependencies, for its next build. As metadata of a
/// layer in the manifest, it marks dependencies and names their install.
pub const META_DEPENDENCIES: &str = "slugbuilder.dependencies";
/// Layer metadata: `DATE:FINGERPRINT`, the Unix time of the layer's files and a hash of everything else in it.
pub const META_DATE: &str = "slugbuilder.date";
/// The variable of a build job with the [`META_DATE`] values of the current slug's layers, separated by commas.
pub const DATES_VARIABLE: &str = "LAYER_DATES";
/// Artifact metadata: present if the builder ensured that each runtime and tool layer holds nothing but its runtime.
pub const META_RUNTIMES_VERIFIED: &str = "slugbuilder.runtimes_verified";
/// Its value if those layers were also compared with their files. Layers with the earlier value, `true`, may be corrupt.
pub const RUNTIMES_READ_BACK: &str = "read-back";
/// Artifact metadata: the value of [`DEFAULTS_VARIABLE`] in the slug's build, which the app's next build gets too.
pub const META_DEFAULTS: &str = "slugbuilder.defaults";
/// The buildpacks' variable with the month of the app's first build (`2027-01`).
pub const DEFAULTS_VARIABLE: &str = "FLYNN_DEFAULTS";
/// The variable of a build job that lists the IDs of its mounted runtime, tool and dependency layers, separated by commas.
pub const MOUNTED_LAYERS_VARIABLE: &str = "MOUNTED_RUNTIME_LAYERS";
/// The variable of a build job with the ID of its image. Dependencies are not reused across images.
pub const BUILD_IMAGE_VARIABLE: &str = "BUILD_IMAGE_ID";
/// What a buildpack's build writes to both output streams when only its caches remain to be saved. Terminals ignore it.
pub const PUBLISHED: &[u8] = b"\x1b]flynn-published\x07";

/// A build job has this variable if its app is a preview.
pub const PREVIEW_VARIABLE: &str = "IS_PREVIEW";
/// The build job's variable with the cluster's CA certificate.
pub const CLUSTER_CA_VARIABLE: &str = "CLUSTER_CA_CERT";
/// The buildpacks' variable with the paths of the app's volumes, one per line.
pub const VOLUMES_VARIABLE: &str = "FLYNN_VOLUMES";
/// The buildpacks' variable with the paths in `/app` that the app's files and process settings use, one per line.
pub const APP_PATHS_VARIABLE: &str = "FLYNN_APP_PATHS";
/// The prefix of an app variable that is only a Dockerfile's argument, and never a setting of the build.
pub const ARGUMENT_PREFIX: &str = "FLYNN_BUILD_ARG_";
