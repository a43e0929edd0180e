//! What an app says about itself: its Procfile, its `app.json`, its buildpack's release information, its
//! process types and their commands. No IO: the receiver of a push and the builder read the files, the runner
//! when it starts a slug.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod app_json;
mod info;
mod procfile;
mod release;
mod submodules;
mod text;

pub use app_json::{AppJson, AppJsonError, Variable};
pub use info::SlugInfo;
pub use procfile::{Procfile, is_process_type};
pub use release::{Release, ReleaseError};
pub use submodules::{SUBMODULES_VARIABLE, Submodule, Submodules};
pub use text::text;

/// Metadata of a slug's artifact: layers with what only builds need, such as compilers, for the app's next build. JSON.
pub const META_TOOLS: &str = "slugbuilder.tools";
