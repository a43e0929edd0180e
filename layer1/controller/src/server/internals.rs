//! Private items that the tests in `tests/api/unit` use. This is not a stable API.
//!
//! The crate has no unit test program, because that would compile all of it a second time. The module is in the highest
//! layer, from which every other one may be used.

pub mod account_input {
    pub use crate::identity::accounts::input::{
        MAX_EMAIL, MAX_TEAM_NAME, email, expiry, team_name, token_name,
    };
}

pub mod ages {
    pub use crate::worker::ages::Ages;
}

pub mod alert_channels {
    pub use crate::store::alert_channels::{Destination, claim};
}

pub mod alert_format {
    pub use crate::observability::alerts::format::{discord, email, slack};
}

pub mod alerts {
    pub use crate::observability::alerts::test_message;
}

pub mod app_names {
    pub use crate::apps::names::random;
}

pub mod backup_budget {
    pub use crate::integrations::backup::budget::Budget;
}

pub mod backup_job {
    pub use crate::integrations::backup::job::{MAX_SCRATCH, MIN_SCRATCH, scratch_size};
}

pub mod backup_retention {
    pub use crate::integrations::backup::retention::{
        DELETED_AGE, MANUAL_AGE, MAX_MANUAL, Rules, Snapshot, expired, expired_sets,
    };
}

pub mod body_limit {
    pub use crate::request::body_limit::{Admission, BodyLimit, MAX_VALUES, Meter};
}

pub mod build_merge {
    pub use crate::apps::releases::kept::merge::apply;
}

pub mod certificate_orders {
    pub use crate::store::certificate_orders::claim;
}

pub mod certificate_settings {
    pub use crate::config::certificates::PREVIEW_BUDGET;
}

pub mod chain {
    pub use crate::worker::chain::in_order;
}

pub mod change {
    pub use crate::store::change::{Change, Op};
}

pub mod credentials {
    pub use crate::store::credentials::{KINDS, Kind, Lifetime};
}

pub mod database_names {
    pub use crate::apps::resources::servers::names::Verified;
}

pub mod due {
    pub use crate::store::due::{CONTROLLER_CHANNELS, WORKER_CHANNELS, Work, time_until};
}

pub mod fencing {
    pub use crate::store::jobs::lock_fencing_token;
}

pub mod grants {
    pub use crate::store::grants::lock;
}

pub mod check {
    pub use crate::request::check::{app_name, counts, is_app_name, is_uri};
}

pub mod check_body {
    pub use crate::request::check::body::{object, read};
}

pub mod cluster_key_rules {
    pub use crate::identity::cluster_key::rules::{accepted, digest, merge, retire};
}

pub mod cluster_keys {
    pub use crate::store::cluster_keys::{StoredKey, StoredKeys};
}

pub mod columns {
    pub use crate::store::encryption::columns::{
        ALL, BUILD_OUTPUT, DRAIN_SINK, DRAIN_URL, SSH_HOST_KEY,
    };
}

pub mod database_servers {
    pub use crate::apps::databases::servers::{META_JOB, persistent_id, servers};
}

pub mod deployment_messages {
    pub use crate::worker::messages::{JobExit, exit_reason, unmet_check};
}

pub mod deployment_requests {
    pub use crate::worker::requests::{Reading, difference};
}

pub mod domain_variables {
    pub use crate::apps::domain::variables::{Env, after};
}

pub mod drill {
    pub use crate::integrations::backup::drill::postgres::parse_result;
}

pub mod encryption {
    pub use crate::store::encryption::{disable, rotate};
}

pub mod encryption_keys {
    pub use crate::store::encryption::keys::ActiveKey;
}

pub mod error {
    pub use crate::error::Error;
}

pub mod exec {
    pub use crate::apps::jobs::exec::command;
}

pub mod fields {
    pub use crate::apps::fields::{
        check_port, restricted_in_job, restricted_in_process, restricted_in_release,
    };
}

pub mod forge_changes {
    pub use crate::integrations::forges::changes::descends_by_first_parents;
}

pub mod forges {
    pub use crate::store::forges::Repository;
}

pub mod former_domains {
    pub use crate::config::former_domains::former;
}

pub mod hosts {
    pub use crate::state::hosts::Hosts;
}

pub mod hub {
    pub use crate::state::hub::{Hub, LargeEvents, SubscriptionLost};
}

pub mod job_log {
    pub use crate::apps::jobs::log::{events, query};
}

pub mod json_body {
    pub use crate::request::json_body::{Decoding, MAX_QUOTED, decode};
}

pub mod login_attempts {
    pub use crate::identity::accounts::attempts::{forwarded_for, network};
}

pub mod master_keys {
    pub use crate::worker::master_keys::distribute;
}

pub mod oidc_profile {
    pub use crate::integrations::oidc::profile::{GOOGLE, merge, read};
}

pub mod oidc_token {
    pub use crate::integrations::oidc::token::Claims;
}

pub mod pages {
    pub use crate::request::pages::respond;
}

pub mod previews {
    pub use crate::store::previews::Request;
}

pub mod promotion {
    pub use crate::apps::releases::promotion::build::{first_counts, release};
}

pub mod protected_routes {
    pub use crate::apps::protection::routes::check_target;
}

pub mod queue {
    pub use crate::store::queue::claim;
}

pub mod release_command {
    pub use crate::apps::releases::promotion::command::{job, take_text};
}

pub mod release_description {
    pub use crate::apps::releases::description::describe;
}

pub mod releases {
    pub use crate::store::releases::of_app;
}

pub mod repository {
    pub use crate::integrations::forges::repository::ghe_com_host;
}

pub mod request_limit {
    pub use crate::server::request_limit::RequestLimit;
}

pub mod route_certificates {
    pub use crate::apps::routes::certificates::problems;
}

pub mod route_check {
    pub use crate::apps::routes::check::{CHECKS_PER_MINUTE, Counts};
}

pub mod route_verdict {
    pub use crate::apps::routes::check::verdict::{Facts, certificate_refusal, judge};
}

pub mod scheduled_job {
    pub use crate::integrations::schedules::job::set_command;
}

pub mod schemas {
    pub use crate::server::schemas::{Direction, Schemas};
}

pub mod service_namespace {
    pub use crate::apps::services::namespace::contains;
}

pub mod ssh_key_format {
    pub use crate::identity::ssh_keys::format::{generate, parse, public_part};
}

pub mod sweep {
    pub use crate::store::encryption::sweep::{Step, Sweep, switch_now};
}

pub mod team_slots {
    pub use crate::state::team_slots::TeamSlots;
}

pub mod token_lookups {
    pub use crate::identity::auth::lookups::Lookups;
}

pub mod totp {
    pub use crate::identity::accounts::totp::{STEP_SECONDS, enrollment, matching_step};
}

pub mod tunnel {
    pub use crate::apps::resources::tunnel::Slots;
}

pub mod watched_paths {
    pub use crate::integrations::forges::watch::{MAX_FILES, check, ignores};
}

pub mod webhook {
    pub use crate::integrations::forges::webhook::{
        Event, MAX_COMMITS, PullRequest, Push, Rejection, push, read, sign, verify,
    };
}

pub mod worker_config {
    pub use crate::worker::config::{MIN_UPTIME, min_uptime};
}
