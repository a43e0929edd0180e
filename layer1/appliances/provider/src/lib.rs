//! Serves the provider API for any database engine.
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod accounts;
mod checksum;
mod config;
pub mod conformance;
mod database;
mod env;
mod input;
mod server;
pub mod space;
mod spool;
pub mod tool;
mod transfer;
mod unpack;

use std::path::Path;

pub use accounts::{Account, AccountError};
pub use appliance_api::provider::{
    Connections, CopyMode, DatabaseLogin, DatabaseSession, Description, Inventory, LoginRequest,
    MoveStep, Provisioned, RemovedResource, ResourceUsage, SlowQuery, Source, SourceCopy,
    SourceInfo, TunnelClient,
};
pub use checksum::Checksum;
pub use config::Config;
pub use database::{Creation, Database, Secret, random_salt, variable};
pub use env::{ConfigError, ENV, Env};
pub use input::Input;
pub use kit_http::ApiError;
pub use server::start;
pub use transfer::{Output, Progress};
pub use unpack::DirectoryFormat;

/// Users see the message of an error, so it is one sentence with the cause and no secret.
pub type Result<T, E = ApiError> = std::result::Result<T, E>;

const NO_SOURCES: &str = "this engine cannot restore from a URL";

/// What an engine does for its resources.
///
/// A resource is passed with the variables that the controller has for it. Its id comes from the request and must be
/// validated. Calls that change a resource are not cancelled when their client disconnects, but the process may be
/// killed at any point: the repeated call must then succeed.
pub trait Provider: Send + Sync + 'static {
    /// The path of the provider's URL, such as `/databases`.
    const PATH: &'static str;
    /// How to recognize a dump of several files in an uploaded archive. By default, a dump is one file.
    const DIRECTORY_FORMAT: DirectoryFormat = DirectoryFormat { suffixes: &[], is_tree: false };
    /// Whether a new database can be given a locale.
    const HAS_LOCALES: bool = false;

    fn describe(&self) -> Description;

    /// Checks and fetches what the servers need. It is called before they are first started, possibly several times.
    fn prepare(&self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    /// Succeeds if [`create`](Self::create) can work now.
    fn ready(&self) -> impl Future<Output = Result<()>> + Send;

    /// Creates a resource and returns when it accepts connections. If an earlier call with the same `database` names
    /// created it, it gets the new password.
    fn create(&self, creation: &Creation) -> impl Future<Output = Result<Provisioned>> + Send;

    /// Creates an empty resource with this id and these variables, for a cluster restore. If it exists, it keeps its
    /// data and gets this password.
    fn recreate(
        &self,
        resource: &Provisioned,
        servers: u32,
    ) -> impl Future<Output = Result<()>> + Send;

    /// The resource's size, connections, problem and server version.
    fn usage(&self, resource: &Provisioned) -> impl Future<Output = Result<ResourceUsage>> + Send;

    /// The bytes that a load may add to the server. `None` if that is unknown, or if resources share no server.
    fn usable_space(&self) -> impl Future<Output = Option<u64>> + Send {
        async { None }
    }

    /// The sessions of the resource's clients on the primary, the longest in their state first.
    fn sessions(
        &self,
        _resource: &Provisioned,
    ) -> impl Future<Output = Result<Vec<DatabaseSession>>> + Send {
        async { Err(ApiError::validation_plain("this engine does not list its sessions")) }
    }

    /// Closes the one of its [`sessions`](Self::sessions) with this ID, or all, and returns how many there were.
    fn close_sessions(
        &self,
        _resource: &Provisioned,
        _session: Option<&str>,
    ) -> impl Future<Output = Result<usize>> + Send {
        async { Err(ApiError::validation_plain("this engine cannot close sessions")) }
    }

    /// The resource's statements that have taken the most time.
    fn slow_queries(
        &self,
        _resource: &Provisioned,
    ) -> impl Future<Output = Result<Vec<SlowQuery>>> + Send {
        async { Err(ApiError::validation_plain("this engine has no statistics of queries")) }
    }

    /// Gets, creates or removes a login besides that of the owner.
    fn login(
        &self,
        _resource: &Provisioned,
        _request: LoginRequest,
    ) -> impl Future<Output = Result<Option<DatabaseLogin>>> + Send {
        async { Err(ApiError::validation_plain("this engine has only one login per database")) }
    }

    /// Sets a new password, and returns the resource with the same id.
    fn rotate(
        &self,
        resource: &Provisioned,
        password: Secret,
    ) -> impl Future<Output = Result<Provisioned>> + Send;

    /// Closes the resource to clients and records the time, but keeps its data. Succeeds if it is removed or missing.
    fn remove(&self, id: &str) -> impl Future<Output = Result<()>> + Send;

    /// The removed resources, each with `id`, `removed_at` and `bytes`.
    fn removed(&self) -> impl Future<Output = Result<Vec<RemovedResource>>> + Send;

    /// Opens a resource that [`removed`](Self::removed) lists, with a new password.
    fn undo_removal(
        &self,
        id: &str,
        password: Secret,
    ) -> impl Future<Output = Result<Provisioned>> + Send;

    /// Deletes a resource and its data, whether it is removed or not. Succeeds if it is missing.
    fn destroy(&self, id: &str) -> impl Future<Output = Result<()>> + Send;

    /// Writes a consistent dump in the engine's usual format. The call is cancelled if the client disconnects.
    fn dump(
        &self,
        resource: &Provisioned,
        output: &mut Output,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Replaces all data with that of `dump`, and returns warnings. It is a file that is neither empty nor packed, or a
    /// directory in the [`DIRECTORY_FORMAT`](Self::DIRECTORY_FORMAT).
    ///
    /// After an error the data is unchanged. A file that is truncated or not a dump of this engine is an error. The
    /// engine's own dump of an empty resource is valid only if this one is empty too: see [`empty_dump`]. A validation
    /// error means that the file can never be loaded: failures that may pass need another code.
    ///
    /// An engine that has [`usable_space`](Self::usable_space) writes the data inside [`Progress::abortable`]. One that
    /// skips objects which it cannot create reports them to [`Progress::check_omissions`].
    fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> impl Future<Output = Result<Vec<String>>> + Send;

    /// Like [`restore`](Self::restore), but in place and with no more rights than the resource's own credentials have.
    /// The objects that are not in the dump stay, unless `clean` is set. The future is dropped if the client disconnects,
    /// which must roll the restore back.
    fn load(
        &self,
        _resource: &Provisioned,
        _dump: &Path,
        _clean: bool,
        _progress: &Progress,
    ) -> impl Future<Output = Result<Vec<String>>> + Send {
        async { Err(ApiError::validation_plain("this engine cannot restore a dump in place")) }
    }

    /// Fails unless a database outside the cluster accepts its credentials, and has a version that can be copied.
    fn inspect_source(&self, _source: &Source) -> impl Future<Output = Result<SourceInfo>> + Send {
        async { Err(ApiError::validation_plain(NO_SOURCES)) }
    }

    /// Like [`restore`](Self::restore), with a copy of such a database that is compared with it first.
    fn copy_source(
        &self,
        _resource: &Provisioned,
        _copy: &SourceCopy,
        _progress: &Progress,
    ) -> impl Future<Output = Result<Vec<String>>> + Send {
        async { Err(ApiError::validation_plain(NO_SOURCES)) }
    }

    /// Whether the resource has the copy with this key. It waits for a running one, or fails with a conflict.
    fn is_source_copied(
        &self,
        _resource: &Provisioned,
        _key: &str,
    ) -> impl Future<Output = Result<bool>> + Send {
        async { Ok(false) }
    }

    /// Deletes all data, keeps the credentials and limits, and returns warnings. It may close open connections.
    ///
    /// It must work for a resource that is read-only because of a full disk. After an error, a part of the data may be
    /// left.
    fn reset(&self, resource: &Provisioned) -> impl Future<Output = Result<Vec<String>>> + Send;

    /// Carries out one step of a move between servers. Except for `Lock` and `Unlock`, the future is dropped if the
    /// client disconnects, which must stop its statements.
    fn move_step(
        &self,
        _resource: &Provisioned,
        _step: &MoveStep,
    ) -> impl Future<Output = Result<Inventory>> + Send {
        async { Err(ApiError::validation_plain("this engine cannot move a database")) }
    }

    /// The version of the stream of [`export`](Self::export) and [`import`](Self::import), or 0 without them. A move
    /// between providers with different versions is refused.
    fn stream_format(&self) -> u32 {
        0
    }

    /// Writes the stream of a move, without compression. Any warning fails the move. The future is dropped if the client
    /// disconnects, which must stop its statements.
    fn export(
        &self,
        _resource: &Provisioned,
        _mode: CopyMode,
        _output: &mut Output,
    ) -> impl Future<Output = Result<()>> + Send {
        async { Err(ApiError::validation_plain("this engine cannot stream a database")) }
    }

    /// Loads an export as it arrives, with no more rights than a restore, and returns the same kind of warnings. It must
    /// refuse a resource that has data, and may leave a part of the stream behind after an error.
    ///
    /// The future is dropped if the client disconnects, another worker takes over the move, or the server runs out of
    /// space. That must stop its statements.
    fn import(
        &self,
        _resource: &Provisioned,
        _mode: CopyMode,
        _input: &mut Input,
    ) -> impl Future<Output = Result<Vec<String>>> + Send {
        async { Err(ApiError::validation_plain("this engine cannot stream a database")) }
    }

    /// Periodic work, such as deleting what an interrupted restore left. It runs at the start and every hour.
    fn maintain(&self) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }
}

/// Refuses a dump without data, which would erase the database. `command` is the engine's command in `flynn`.
pub fn empty_dump(command: &str) -> ApiError {
    ApiError::validation_plain(format!(
        "the dump has no data, so it would erase the database: if you want that, run `flynn {command} reset`"
    ))
}

/// An error for users, from what failed and its causes.
pub fn failure(what: &str, error: &(dyn std::error::Error + 'static)) -> ApiError {
    let message = format!("{what}: {}", kit_diagnostics::with_causes(error));
    ApiError::new(kit_http::ErrorCode::Unknown, message)
}
