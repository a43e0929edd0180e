//! The provider `mysql`: each resource is a database and its user on the servers of the provider's app.
//!
//! The table `flynn.resources` lists them. Their names are hexadecimal and need no escaping inside quotes.

mod connections;
mod console;
mod dump;
mod events;
mod load;
mod moves;
mod objects;
mod reader;
mod reset;
mod rewrite;
mod rotation;
mod script;
mod sessions;
mod stream;
mod swap;
mod tables;
mod warnings;

use std::path::Path;
use std::time::Duration;

use appliance_api::Timestamp;
use appliance_provider::{
    ApiError, CopyMode, Creation, Database, DatabaseLogin, DatabaseSession, Description, Input,
    Inventory, LoginRequest, MoveStep, Output, Progress, Provider, Provisioned, RemovedResource,
    ResourceUsage, Result, Secret, SlowQuery, failure, space,
};
use kit_tasks::{Running, Tasks};

use crate::accounts::{ADMIN, DUMPER};
use crate::wire::{Connection, Row, SqlError, password_hash, quoted};

/// The time limit of statements whose duration depends on the amount of data.
const SLOW: Duration = Duration::from_secs(24 * 3600);
/// The size of the database whose name is in the column `r.name`.
const SIZE: &str = "(SELECT SUM(file_size) FROM information_schema.innodb_sys_tablespaces t \
                    WHERE BINARY t.name LIKE CONCAT(r.name, '/%'))";

/// The databases on one cluster of servers.
#[derive(Clone, Debug)]
pub struct Databases {
    /// The servers' service in discoverd.
    pub service: String,
    /// The name of the primary.
    pub host: String,
    pub port: u16,
    /// The password of the platform's account.
    pub password: Secret,
    /// The owner of the tasks that stop abandoned statements.
    pub tasks: Tasks,
    /// How many connections each new resource may have, unless that follows the server's memory.
    pub app_connections: Option<u16>,
}

impl From<SqlError> for ApiError {
    fn from(error: SqlError) -> Self {
        failure("a request to MariaDB failed", &error)
    }
}

impl Databases {
    /// Starts the provider's API, and the tasks that finish interrupted restores and start events.
    pub async fn start(
        self,
        config: appliance_provider::Config,
        tasks: &Tasks,
    ) -> std::io::Result<Running> {
        tasks.spawn_until_stop("interrupted restores", self.clone().watch_restores());
        tasks.spawn_until_stop("events", self.clone().watch_events());
        if self.app_connections.is_none() {
            tasks.spawn_until_stop("connection limits", self.clone().remove_fixed_limits());
        }
        appliance_provider::start(self, config, tasks).await
    }

    async fn connect(&self) -> Result<Connection> {
        let connection = Connection::open(&self.host, self.port, ADMIN, &self.password.0).await;
        let mut connection = connection.map_err(|error| {
            ApiError::service_unavailable(format!("MariaDB is unavailable: {error}"))
        })?;
        // Otherwise a database cannot be dropped if its tables refer to each other, or a parent sorts before its child.
        connection.execute("SET foreign_key_checks = 0").await?;
        Ok(connection)
    }

    /// Opens a session in the user's database.
    async fn log_in(&self, Database { user, password, name }: &Database) -> Result<Connection> {
        let mut session = Connection::open(&self.host, self.port, user, &password.0).await?;
        session.execute(format!("USE `{name}`")).await?;
        session.timeout = SLOW;
        Ok(session)
    }

    /// Connects in order to change a resource, after any restore of it has finished.
    async fn connect_for_change(&self, name: &str) -> Result<Connection> {
        let mut server = self.connect_and_lock(name).await?;
        self.finish_swap(&mut server, name).await?;
        Ok(server)
    }

    async fn connect_and_lock(&self, name: &str) -> Result<Connection> {
        let mut server = self.connect().await?;
        if !swap::lock(&mut server, name, 30).await? {
            return Err(ApiError::conflict(
                "a restore of this database is running: try again later",
            ));
        }
        Ok(server)
    }

    /// Creates what is missing of a database and its user, and sets the password.
    async fn ensure(&self, database: &Database) -> Result<Provisioned> {
        let Database { user, name, .. } = database;
        let mut server = self.connect_for_change(name).await?;
        let register =
            format!("INSERT IGNORE INTO flynn.resources (name, owner) VALUES ('{name}', '{user}')");
        server.execute(register).await?;
        let limit = self.owner_limit(&mut server).await?;
        create_database(&mut server, database, limit).await?;
        create_user(&mut server, &self.dumper(name), 0).await?;
        reader::refresh(&mut server, database).await?;
        server
            .execute(format!("UPDATE flynn.resources SET removed_at = NULL WHERE name = '{name}'"))
            .await?;
        Ok(self.provisioned(database))
    }

    fn provisioned(&self, database: &Database) -> Provisioned {
        let (Database { user, password: Secret(password), name }, Self { host, port, .. }) =
            (database, self);
        let url = format!("mysql://{user}:{password}@{host}:{port}/{name}");
        let env = [
            ("FLYNN_MYSQL", &self.service),
            ("MYSQL_HOST", host),
            ("MYSQL_PORT", &port.to_string()),
            ("MYSQL_USER", user),
            ("MYSQL_PWD", password),
            ("MYSQL_PASSWORD", password),
            ("MYSQL_DATABASE", name),
            ("MYSQL_URL", &url),
            ("DATABASE_URL", &url),
        ];
        let env = env.map(|(variable, value)| (variable.to_owned(), value.clone()));
        Provisioned { id: database.id(), env: env.into() }
    }
}

async fn create_database(
    server: &mut Connection,
    database: &Database,
    connections: u16,
) -> Result<()> {
    server.execute(format!("CREATE DATABASE IF NOT EXISTS `{}`", database.name)).await?;
    create_user(server, database, connections).await
}

/// Gives a user all privileges on one database. A limit of 0 connections is the server's default.
async fn create_user(server: &mut Connection, database: &Database, connections: u16) -> Result<()> {
    let Database { user, password, name } = database;
    create_account(server, user, &password.0, connections).await?;
    Ok(server.execute(format!("GRANT ALL ON `{name}`.* TO `{user}`")).await?)
}

/// An account that exists is unlocked, and gets this password and limit.
async fn create_account(
    server: &mut Connection,
    user: &str,
    password: &str,
    connections: u16,
) -> Result<()> {
    let account = format!(
        "`{user}` IDENTIFIED BY PASSWORD '{}' WITH MAX_USER_CONNECTIONS {connections} ACCOUNT UNLOCK",
        password_hash(password)
    );
    server.execute(format!("CREATE USER IF NOT EXISTS {account}")).await?;
    Ok(server.execute(format!("ALTER USER {account}")).await?)
}

async fn drop_database(server: &mut Connection, user: &str, name: &str) -> Result<()> {
    server.execute(format!("DROP USER IF EXISTS `{user}`")).await?;
    server.execute(format!("KILL USER `{user}`")).await?;
    let timeout = std::mem::replace(&mut server.timeout, SLOW);
    let dropped = server.execute(format!("DROP DATABASE IF EXISTS `{name}`")).await;
    server.timeout = timeout;
    Ok(dropped?)
}

/// Columns of a resource that has not been removed.
async fn find(server: &mut Connection, id: &str, columns: &str) -> Result<Row> {
    let (user, name) = Database::parse_id(id)?;
    let query = format!(
        "SELECT {columns} FROM flynn.resources r WHERE name = '{name}' AND owner = '{user}' AND removed_at IS NULL"
    );
    let row = server.query(&query).await?.pop();
    row.ok_or_else(|| ApiError::object_not_found("the resource's database does not exist"))
}

/// The settings of a database.
#[derive(Debug)]
struct Defaults {
    /// It implies the character set.
    collation: String,
    comment: String,
}

impl Defaults {
    async fn read(server: &mut Connection, name: &str) -> Result<Self> {
        let query = format!(
            "SELECT default_collation_name, schema_comment FROM information_schema.schemata WHERE schema_name = '{name}'"
        );
        let row = server.query(&query).await?.pop();
        row.map(|row| Self { collation: row.at(0).to_owned(), comment: row.at(1).to_owned() })
            .ok_or_else(|| {
                ApiError::conflict(format!("the database {name} is missing on the server"))
            })
    }

    /// The options of CREATE DATABASE and ALTER DATABASE.
    fn options(&self) -> String {
        format!("COLLATE {} COMMENT {}", self.collation, quoted(&self.comment))
    }
}

/// Whether the disk guard has restricted a database.
async fn is_restricted(server: &mut Connection, name: &str) -> Result<bool> {
    let query = format!(
        "SELECT MAX(Insert_priv = 'N' AND Delete_priv = 'Y') FROM mysql.db WHERE Db = '{name}'"
    );
    Ok(server.row(&query).await?.at(0) == "1")
}

impl Provider for Databases {
    const PATH: &'static str = "/databases";

    fn stream_format(&self) -> u32 {
        1
    }

    fn describe(&self) -> Description {
        Description::mysql()
    }

    async fn ready(&self) -> Result<()> {
        match self.connect().await?.row("SELECT NOT @@read_only").await?.at(0) {
            "1" => Ok(()),
            _ => Err(ApiError::service_unavailable("MariaDB is read-only")),
        }
    }

    async fn create(&self, creation: &Creation) -> Result<Provisioned> {
        self.ensure(&creation.database).await
    }

    async fn recreate(&self, resource: &Provisioned, _servers: u32) -> Result<()> {
        self.ensure(&Database::from_resource(resource, "MYSQL_PWD")?).await.map(drop)
    }

    async fn usage(&self, resource: &Provisioned) -> Result<ResourceUsage> {
        let mut server = self.connect().await?;
        let columns = format!("r.name, {SIZE}, @@version, pending_swap IS NOT NULL");
        let row = find(&mut server, &resource.id, &columns).await?;
        let problem = if is_restricted(&mut server, row.at(0)).await? {
            let missing = space::query_missing(&self.host, self.port).await;
            let delete = "drop or truncate tables in `flynn mysql console`";
            let steps = space::next_steps(missing, "mysql", delete);
            Some(format!("the disk is nearly full, so data can only be read and deleted. {steps}"))
        } else {
            (row.at(3) == "1")
                .then(|| format!("a restore is replacing the tables; {}", swap::WAY_OUT))
        };
        let (connections, shortage) = self.connections(&mut server, row.at(0)).await?;
        Ok(ResourceUsage {
            bytes: row.at(1).parse().unwrap_or(0),
            problem: problem.or(shortage),
            version: row.at(2).split('-').next().unwrap_or_default().to_owned(),
            connections: Some(connections),
            ..ResourceUsage::default()
        })
    }

    async fn usable_space(&self) -> Option<u64> {
        space::query_driver(&self.host, self.port).await
    }

    async fn sessions(&self, resource: &Provisioned) -> Result<Vec<DatabaseSession>> {
        self.list_sessions(&resource.id).await
    }

    async fn close_sessions(&self, resource: &Provisioned, session: Option<&str>) -> Result<usize> {
        self.kill_sessions(&resource.id, session).await
    }

    async fn slow_queries(&self, resource: &Provisioned) -> Result<Vec<SlowQuery>> {
        self.list_slow_queries(&resource.id).await
    }

    async fn login(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        self.run_login_request(resource, request).await
    }

    async fn rotate(&self, resource: &Provisioned, password: Secret) -> Result<Provisioned> {
        self.replace_password(&resource.id, password).await
    }

    async fn remove(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        // An unfinished restore must not prevent this, and leaves the account locked when it finishes.
        let mut server = self.connect_and_lock(&name).await?;
        server.execute(format!("ALTER USER IF EXISTS `{user}` ACCOUNT LOCK")).await?;
        events::suspend(&mut server, &name).await?;
        server.execute(format!("KILL USER `{user}`")).await?;
        console::remove(&mut server, &user).await?;
        reader::remove(&mut server, &user).await?;
        let mark = "UPDATE flynn.resources SET removed_at = COALESCE(removed_at, UNIX_TIMESTAMP())";
        Ok(server.execute(format!("{mark} WHERE name = '{name}'")).await?)
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        let query = format!(
            "SELECT owner, r.name, removed_at, {SIZE} FROM flynn.resources r WHERE removed_at IS NOT NULL"
        );
        let rows = self.connect().await?.query(&query).await?;
        let time = |seconds: &str| chrono::DateTime::from_timestamp(seconds.parse().ok()?, 0);
        let removed = rows.iter().map(|row| RemovedResource {
            id: format!("{}/{}:{}", Self::PATH, row.at(0), row.at(1)),
            removed_at: time(row.at(2)).map(Timestamp),
            bytes: row.at(3).parse().unwrap_or(0),
            ..RemovedResource::default()
        });
        Ok(removed.collect())
    }

    async fn undo_removal(&self, id: &str, password: Secret) -> Result<Provisioned> {
        let (user, name) = Database::parse_id(id)?;
        let mut server = self.connect_and_lock(&name).await?;
        if swap::pending(&mut server, &name).await?.is_none() {
            drop(server);
            return self.ensure(&Database { user, password, name }).await;
        }
        // An unfinished restore must not prevent this, because only a resource that is not removed can be reset.
        swap::set_password(&mut server, &user, &name, &password).await?;
        server
            .execute(format!("UPDATE flynn.resources SET removed_at = NULL WHERE name = '{name}'"))
            .await?;
        Ok(self.provisioned(&Database { user, password, name }))
    }

    async fn destroy(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        // An unfinished restore must not prevent this. Its staging database is removed like any other.
        let mut server = self.connect_and_lock(&name).await?;
        server.execute(format!("DROP USER IF EXISTS `{DUMPER}{name}`")).await?;
        console::remove(&mut server, &user).await?;
        reader::remove(&mut server, &user).await?;
        drop_database(&mut server, &user, &name).await?;
        Ok(server.execute(format!("DELETE FROM flynn.resources WHERE name = '{name}'")).await?)
    }

    async fn dump(&self, resource: &Provisioned, output: &mut Output) -> Result<()> {
        self.write_dump(&resource.id, CopyMode::Locked, output).await
    }

    async fn export(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        output: &mut Output,
    ) -> Result<()> {
        self.export_stream(&resource.id, mode, output).await
    }

    async fn import(
        &self,
        resource: &Provisioned,
        _mode: CopyMode,
        input: &mut Input,
    ) -> Result<Vec<String>> {
        self.import_stream(resource, input).await
    }

    async fn move_step(&self, resource: &Provisioned, step: &MoveStep) -> Result<Inventory> {
        self.run_move_step(resource, step).await
    }

    async fn maintain(&self) -> Result<()> {
        self.reset_full_statistics().await
    }

    async fn reset(&self, resource: &Provisioned) -> Result<Vec<String>> {
        self.delete_data(&resource.id).await.map(|()| Vec::new())
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        self.replace_data(&resource.id, dump, progress).await
    }
}
