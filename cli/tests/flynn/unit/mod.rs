//! Tests of single modules, through `cli::internals`.

mod account_link;
mod archive;
mod archive_lossless;
mod archive_routes;
mod arguments;
mod arguments_app_option;
mod arguments_usage_error;
mod attached_output;
mod cluster_add;
mod cluster_backup;
mod cluster_backup_encryption;
mod cluster_backup_place;
mod compose_git;
mod database_servers;
mod deploy_command;
mod env_listing;
mod error;
mod export_image;
mod git;
mod image_archive;
mod image_layout;
mod image_login;
mod image_registry_challenge;
mod install_ssh;
mod key;
mod limit;
mod limit_value;
mod log_printed;
mod pg_names;
mod progress;
mod prompt_secret;
mod ps;
mod quota;
mod rc;
mod rc_file;
mod release_history;
mod release_merge;
mod render_exit;
mod render_time;
mod route_domain;
mod route_key_pair;
mod route_managed;
mod route_settings;
mod route_validity;
mod run;
mod scale_progress;
mod scale_request;
mod similar;
mod target;
mod time;

/// Parses the arguments of one subcommand.
fn parse_args<T: clap::Args>(words: &[&str]) -> T {
    let command = T::augment_args(clap::Command::new("test").no_binary_name(true));
    T::from_arg_matches(&command.try_get_matches_from(words).unwrap()).unwrap()
}
