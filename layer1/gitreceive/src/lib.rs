//! `git push` for the platform: smart HTTP over the git program, a pre-receive
//! hook that builds and deploys, repositories kept in the blob store.
//!
//! A push is a chain of processes: this server starts `git receive-pack`, git starts the hook, the hook
//! (this same program under another name) checks the revision out, sends it to a build job and deploys
//! the slug. All that can be wrong with a push is found before its build, and the repository is stored right
//! before the deployment, with a record by which a later push learns whether the deployment succeeded. So
//! whatever is killed at whatever time, the app runs the old release or the new one, the branch is that of
//! the release, and the same push can be made again.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod archive;
mod blobs;
mod builds;
mod config;
mod directories;
mod git;
mod hook;
mod lfs;
mod orphans;
mod outage;
mod packs;
mod pipe;
mod push_context;
mod push_queue;
mod receiver;
mod record;
mod repository;
mod request;
mod role;
mod server;
mod session;
mod settings;
mod source;
mod ssh;
mod staged;
mod submodules;
mod terminal;
mod tree;
mod updates;

pub use config::{Config, ConfigError, Limits};
pub use role::{Role, play, role};
pub use server::{StartError, start};
pub use settings::{Settings, SettingsError};
