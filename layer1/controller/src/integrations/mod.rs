//! What acts on apps without a user's request: builds, compose projects, Git hosting services, previews, schedules and backups.
//! Identity providers are here too, because requests to them need the egress policy.

pub(crate) mod backup;
pub(crate) mod backup_setup;
pub(crate) mod builds;
pub(crate) mod compose;
pub(crate) mod deploy_hooks;
pub(crate) mod forges;
pub(crate) mod oidc;
pub(crate) mod operations;
pub(crate) mod previews;
pub(crate) mod schedules;
