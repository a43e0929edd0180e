//! The app of the provider `mongodb`.

use controller_api::ProcessType;
use host_api::ResourceKind;

use super::{provider, with_servers};
use crate::defaults::with_proxy;
use crate::platform::{CORE, database_server, made, random};
use crate::reservations::MONGODB;
use crate::steps::{Action, Encoding, Step, args};
use crate::values::Value;

/// The server keeps every collection and index open.
const FILES: i64 = 64_000;
/// It has a thread for each of its 3,000 connections.
const THREADS: i64 = 4096;

pub(super) fn steps() -> Vec<Step> {
    let mut app = provider("mongodb", "mongodb", "http://mongodb-api.discoverd/databases");
    app.env = with_proxy(vec![
        ("FLYNN_MONGO", Value::text("mongodb")),
        ("MONGO_HOST", Value::text("leader.mongodb.discoverd")),
        ("MONGO_USER", Value::text("flynn")),
        ("MONGO_PWD", made("mongodb-password", "Data")),
        ("MONGODB_MIRROR", Value::Env("MONGODB_MIRROR")),
    ]);
    vec![
        random("mongodb-password", 16, Encoding::Hex, "MONGODB_PASSWORD"),
        Step { id: "mongodb", action: Action::DeployApp(Box::new(with_servers(app, servers()))) },
    ]
}

pub(super) fn servers() -> ProcessType {
    let mut servers =
        ProcessType { args: args(&[CORE, "mongodb", "server"]), ..database_server(27017, MONGODB) };
    servers.resources.set(ResourceKind::MaxFd, Some(FILES), Some(FILES));
    servers.resources.set(ResourceKind::MaxProcs, Some(THREADS), Some(THREADS));
    servers
}
