//! Private items that the integration tests use. This is not an API.
//!
//! The crate has no unit test program, because that would compile all of it a second time.

pub mod account {
    pub use crate::account::parse_lifetime;
}

pub mod account_link {
    pub use crate::account::link::{Link, format};
}

pub mod archive {
    pub use crate::archive::{APP, Parts, RELEASE};
}

pub mod archive_lossless {
    pub use crate::lossless::Lossless;
}

pub mod archive_routes {
    pub use crate::archive::routes::remove_shared_keys;
}

pub mod archive_store_jobs {
    pub use crate::archive::store_jobs::layer_name;
}

pub mod arguments {
    pub use crate::arguments::{EarlyExit, Invocation, USAGE, parse};
}

pub mod arguments_app_option {
    pub use crate::arguments::app_option::Scan;
}

pub mod attached_output {
    pub use crate::attached::output::{Output, fall_back_to_fsync};
}

pub mod cluster_add {
    pub use crate::commands::cluster::add::Args;
    pub use crate::git::setup::quoted;
}

pub mod cluster_backup {
    pub use crate::commands::cluster::backup::{Args, create, store};
}

pub mod cluster_backup_encryption {
    pub use crate::commands::cluster::backup::encryption::Encryption;
}

pub mod cluster_backup_place {
    pub use crate::commands::cluster::backup::place::{ABANDONED_AFTER, Place, remove_abandoned};
}

pub mod commands {
    pub use crate::commands::Command;
}

pub mod compose_git {
    pub use crate::commands::compose::git::repository_name;
}

pub mod connection {
    pub use crate::connection::connect;
}

pub mod database_servers {
    pub use crate::database::servers::{find, text};
}

pub mod deploy_command {
    pub use crate::commands::deploy_command::{platform, process};
}

pub mod env_listing {
    pub use crate::variables::line;
}

pub mod error {
    pub use crate::error::Error;
}

pub mod export_image {
    pub use crate::commands::export::image::{configure, pack_job, select_process, slug_config};
}

pub mod git {
    pub use crate::git::{Git, GitError};
}

pub mod image_archive {
    pub use crate::image::archive::{Archive, LAYOUT_INDEX, SAVED_IMAGES, normalize, parts};
}

pub mod image_layout {
    pub use crate::image::layout::{LayerFile, blob_name, write_archive};
}

pub mod image_login {
    pub use crate::image::login::{Login, find};
}

pub mod image_registry_challenge {
    pub use crate::image::registry::challenge::Challenge;
}

pub mod install_ssh {
    pub use crate::commands::install::ssh::{AS_ROOT, shell_command};
}

pub mod key {
    pub use crate::commands::key::require_public;
}

pub mod limit {
    pub use crate::commands::limit::row;
    pub use crate::limits::defaults;
}

pub mod limit_value {
    pub use crate::limits::parse;
}

pub mod log_printed {
    pub use crate::logs::printed::{MAX_STREAMS, PrintedLines, Time};
}

pub mod pg {
    pub use crate::database::postgres::DATABASE_APP;
}

pub mod pg_names {
    pub use crate::database::postgres::names::{additional, from_url, variables};
}

pub mod progress {
    pub use crate::progress::{Line, Progress};
}

pub mod prompt_secret {
    pub use crate::prompt::secret::{INTERRUPTED, read_keys};
}

pub mod ps {
    pub use crate::commands::ps::reason;
}

pub mod quota {
    pub use crate::commands::quota::parse;
}

pub mod rc {
    pub use crate::rc::{Cluster, Rc, RcError};
}

pub mod release_history {
    pub use crate::commands::release::history::History;
}

pub mod release_merge {
    pub use crate::commands::release::merge::merged;
}

pub mod render_exit {
    pub use crate::render::exit::describe_exit;
}

pub mod render_time {
    pub use crate::render::time::{ago, go_duration, go_time};
}

pub mod route_domain {
    pub use crate::commands::route::domain::parse;
}

pub mod route_key_pair {
    pub use crate::commands::route::key_pair::sections;
}

pub mod route_managed {
    pub use crate::commands::route::managed::{problem, result, shown};
}

pub mod route_settings {
    pub use crate::commands::route::settings::{networks, size};
}

pub mod route_validity {
    pub use crate::commands::route::validity::{shown, warnings};
}

pub mod run {
    pub use crate::job::run::{Args, explain_process_type, listed, new_job};
}

pub mod scale_progress {
    pub use crate::commands::scale::progress::Progress;
}

pub mod scale_request {
    pub use crate::commands::scale::request::Request;
}

pub mod similar {
    pub use crate::similar::nearest;
}

pub mod target {
    pub use crate::target::{Target, TargetArgs};
}

pub mod text {
    pub use crate::text::{DecodeError, decode};
}

pub mod time {
    pub use crate::time::parse_at;
}

pub mod volume {
    pub use crate::app::not_shared;
}
