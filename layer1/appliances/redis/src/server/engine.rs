//! Gives the driver access to a [`Node`], which it shares with restores.
//!
//! A restore holds the lock while it restarts Valkey. The driver keeps its last report in the meantime, so the restart
//! causes no failover.

use std::io;
use std::sync::Arc;

use appliance_driver::{Engine, Following, Leadership, Position, Report};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Mutex;

use super::data::Data;
use super::node::{Error, Node};

#[derive(Debug)]
pub(super) struct Valkey {
    node: Arc<Mutex<Node>>,
    data: Data,
    child_exits: Signal,
}

impl Valkey {
    pub(super) fn new(node: Arc<Mutex<Node>>, data: Data) -> io::Result<Self> {
        Ok(Self { node, data, child_exits: signal(SignalKind::child())? })
    }
}

impl Engine for Valkey {
    type Error = Error;

    const COMMAND: &'static str = "redis";

    fn has_data(&self) -> bool {
        self.data.copied_generation() > 0
    }

    async fn lead(&mut self, leadership: &Leadership) -> Result<(), Error> {
        self.node.lock().await.lead(leadership).await
    }

    async fn follow(&mut self, following: &Following) -> Result<(), Error> {
        self.node.lock().await.follow(following).await
    }

    async fn detach(&mut self) -> Result<(), Error> {
        self.node.lock().await.detach().await
    }

    async fn report(&mut self) -> Result<Report, Error> {
        self.node.lock().await.report().await
    }

    async fn ended(&mut self) -> Error {
        loop {
            if let Some(error) = self.node.lock().await.take_exit() {
                return error;
            }
            self.child_exits.recv().await;
        }
    }

    async fn stop(&mut self) {
        self.node.lock().await.stop().await;
    }

    fn position_text(position: Position) -> String {
        position.0.to_string()
    }

    /// This is the position that a sync needs to take over. Offsets restart with the primary, so any will do except 0,
    /// which a server reports until it has received the data.
    fn parse_position(text: &str) -> Option<Position> {
        text.parse::<u64>().ok().map(|_| Position(1))
    }
}
