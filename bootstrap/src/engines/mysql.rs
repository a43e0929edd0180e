//! The app of the provider `mysql`.

use controller_api::ProcessType;

use super::{provider, with_servers};
use crate::platform::{CORE, database_server, made, random};
use crate::reservations::MARIADB;
use crate::steps::{Action, Encoding, Step, args};
use crate::values::Value;

pub(super) fn steps() -> Vec<Step> {
    let mut app = provider("mariadb", "mysql", "http://mariadb-api.discoverd/databases");
    app.env = vec![
        ("FLYNN_MYSQL", Value::text("mariadb")),
        ("MYSQL_HOST", Value::text("leader.mariadb.discoverd")),
        ("MYSQL_USER", Value::text("flynn")),
        ("MYSQL_PWD", made("mariadb-password", "Data")),
    ];
    vec![
        random("mariadb-password", 16, Encoding::Hex, "MARIADB_PASSWORD"),
        Step { id: "mariadb", action: Action::DeployApp(Box::new(with_servers(app, servers()))) },
    ]
}

pub(super) fn servers() -> ProcessType {
    ProcessType { args: args(&[CORE, "mysql", "server"]), ..database_server(3306, MARIADB) }
}
