//! Private items that the integration tests use. This is not an API.
//!
//! The crate has no unit test program, because that would compile all of it a second time.

macro_rules! modules {
    ($($name:ident: $items:tt)*) => { $(pub mod $name { pub use crate::$items; })* };
}

modules! {
    account_link: {account::link::{Link, format}}
    archive: {archive::Parts}
    archive_lossless: {lossless::Lossless}
    archive_routes: {archive::routes::remove_shared_keys}
    arguments: {arguments::{EarlyExit, Invocation, USAGE, parse}}
    arguments_app_option: {arguments::app_option::Scan}
    attached_output: {attached::output::{Output, fall_back_to_fsync}}
    cluster_add: {commands::cluster::add::Args, git::setup::quoted}
    cluster_backup: {commands::cluster::backup::{Args, create, store}}
    cluster_backup_encryption: {commands::cluster::backup::encryption::Encryption}
    cluster_backup_place: {commands::cluster::backup::place::{ABANDONED_AFTER, Place, remove_abandoned}}
    commands: {commands::Command}
    compose_docker: {commands::compose::docker::{DOCKER_COMPOSE, Flag, Support}}
    compose_git: {commands::compose::git::repository_name}
    connection: {connection::connect_to_any_version}
    database_servers: {database::servers::{find, text}}
    deploy_command: {commands::deploy::{platform, process}}
    env_listing: {variables::line}
    error: {error::Error}
    export_image: {commands::export::image::{configure, pack_job, select_process, slug_config}}
    git: {git::{Git, GitError}}
    image_archive: {image::archive::{Archive, LAYOUT_INDEX, SAVED_IMAGES, normalize, parts}}
    image_layout: {image::layout::{LayerFile, blob_name, write_archive}}
    image_login: {image::login::{Login, find}}
    image_registry_challenge: {image::registry::challenge::Challenge}
    install_ssh: {commands::install::ssh::{AS_ROOT, shell_command}}
    key: {commands::key::require_public}
    limit: {commands::limit::row, limits::defaults}
    limit_value: {limits::parse}
    log_printed: {logs::printed::{MAX_STREAMS, PrintedLines, Time}}
    pg: {database::postgres::DATABASE_APP}
    pg_names: {database::postgres::names::{additional, from_url, variables}}
    progress: {progress::{Line, Progress}}
    prompt_secret: {prompt::secret::{INTERRUPTED, read_keys}}
    ps: {commands::ps::reason}
    quota: {commands::quota::parse}
    rc: {rc::{Cluster, Rc, RcError}}
    release_history: {commands::release::history::History}
    release_merge: {commands::release::merge::merged}
    render_exit: {render::exit::describe_exit}
    render_time: {render::time::{ago, go_duration, go_time}}
    route_domain: {commands::route::domain::parse}
    route_key_pair: {commands::route::key_pair::sections}
    route_managed: {commands::route::managed::{problem, result, shown}}
    route_settings: {commands::route::settings::{networks, size}}
    route_validity: {commands::route::validity::{shown, warnings}}
    run: {job::run::{Args, explain_process_type, listed, new_job}}
    scale_progress: {commands::scale::progress::Progress}
    scale_request: {commands::scale::request::Request}
    similar: {similar::nearest}
    target: {target::{Target, TargetArgs}}
    time: {time::parse_at}
}
