//! What a database has to offer so that it can be run as a chain of peers.
//!
//! The driver calls one method at a time and may drop a call at any await, because the cluster has changed in
//! the meantime. The next call then has to cope with whatever state that left. The
//! [conformance test](crate::conformance) checks the promises made here.

use std::error::Error;
use std::future::Future;

use appliance_api::settings::Values;

/// A position in the database's log, in bytes or transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub u64);

/// Another peer of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbour {
    /// The persistent id of its data volume.
    pub id: String,
    /// The host or IP address of its database.
    pub host: String,
    pub port: u16,
}

/// How the server runs as the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// Counts the changes of primary or synchronous replica. Replicas that follow in another generation do not
    /// count: they may not know yet that the cluster has changed.
    pub generation: u64,
    /// The id of the replica that has to have a write on its disk before the write is acknowledged. `None` if
    /// nobody else has a copy.
    pub sync: Option<String>,
    /// Whether clients may write. If not, they get an error.
    pub writable: bool,
}

/// How the server runs as a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Following {
    /// The generation of the cluster, which the upstream has to be told.
    pub generation: u64,
    /// The server to replicate from.
    pub upstream: Neighbour,
}

/// The state of a running server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Whether the server answers. If not, it is starting, and the other fields mean nothing.
    pub is_answering: bool,
    /// What is on this server's disk.
    pub position: Position,
    /// For a replica: whether it receives the log of its upstream, and has no writes that the upstream lacks.
    pub is_following: bool,
    /// Whether clients may write.
    pub is_writable: bool,
    /// Whether the platform's account exists.
    pub has_account: bool,
    /// The ids of the replicas that follow this server in its generation, and what each has on its disk.
    pub replicas: Vec<(String, Position)>,
}

/// A database server on a data volume.
pub trait Engine: Send + 'static {
    /// Why an operation failed.
    type Error: Error + Send + Sync + 'static;

    /// What a [`Position`] counts, such as `transactions`. Empty for bytes.
    const POSITION_UNIT: &'static str = "";

    /// The subcommand of `flynn` for this database, which messages to operators suggest.
    const COMMAND: &'static str = "pg";

    /// Whether the volume has a complete copy of the data, however old. Such a server never follows a primary that
    /// started empty. The server need not be running.
    fn has_data(&self) -> bool;

    /// Runs the server as the primary: creates the data, starts the server, promotes a replica, or changes
    /// settings. Once this returns, no write is acknowledged that `leadership.sync` does not have. A promoted
    /// replica keeps everything that it had received.
    fn lead(
        &mut self,
        leadership: &Leadership,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs the server as a replica. Copies the data if there is none here, and undoes writes that the upstream does
    /// not have. The server may still be starting when this returns.
    fn follow(
        &mut self,
        following: &Following,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs the server as a replica that receives nothing. Once this returns, [`report`](Self::report) has a
    /// position that does not grow any more, and no upstream counts this server.
    fn detach(&mut self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The state of the running server. The driver calls this at least once a second, so a replica may also
    /// maintain its connection here. After an error, the driver repeats the last operation.
    fn report(&mut self) -> impl Future<Output = Result<Report, Self::Error>> + Send;

    /// What the server had for the settings that a team can change, at its latest [`report`](Self::report).
    fn settings(&self) -> Values {
        Values::new()
    }

    /// Waits until the server ends by itself. Never returns if none runs.
    fn ended(&mut self) -> impl Future<Output = Self::Error> + Send;

    /// Stops the server. Takes as long as a clean stop needs.
    fn stop(&mut self) -> impl Future<Output = ()> + Send;

    /// The form of a position in the cluster's state, such as `0/17BB660`.
    fn position_text(position: Position) -> String;

    /// Reads what [`position_text`](Self::position_text) wrote. `None` for other texts.
    fn parse_position(text: &str) -> Option<Position>;
}
