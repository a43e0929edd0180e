//! The provider: one database and one user for each resource, on the replica set of the provider's app.
//!
//! MongoDB does not keep a database without collections, so each resource also has a record in `flynn.resources`.

mod archive;
mod directory;
mod dump;
mod load;
mod moves;
mod reader;
mod reset;
mod restore;
mod rotation;
mod sessions;
mod slow_queries;
mod source;
mod stream;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use appliance_api::Timestamp;
use appliance_driver::disk;
use appliance_provider::{
    ApiError, Connections, CopyMode, Creation, Database, DatabaseLogin, DatabaseSession,
    Description, DirectoryFormat, Input, Inventory, LoginRequest, MoveStep, Output, Progress,
    Provider, Provisioned, RemovedResource, ResourceUsage, Result, Secret, SlowQuery, failure,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kit_tasks::{Running, Tasks};
use serde_json::{Value, json};
use tokio::sync::{Mutex, RwLock};

use crate::extjson::{integer, text};
use crate::member::REPLICA_SET;
use crate::packages::{SERVER, SHELL, Store, check_cpu};
use crate::users::{self, ADMIN, CONSOLE_COLLECTION, CONSOLE_DATABASE};
use crate::wire::{self, Connection, Login, code, ignore};

const PASSWORD_VARIABLE: &str = "MONGO_PWD";
const RECORDS_DATABASE: &str = "flynn";
const RECORDS: &str = "resources";
/// Longer than an election.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The time limit of a command that reads or writes much, such as an index build.
const LONG_COMMAND: Duration = Duration::from_secs(12 * 3600);

#[derive(Clone, Debug)]
pub struct Config {
    /// The servers' app and service.
    pub service: String,
    /// The host and port at which clients find the replica set.
    pub host: String,
    pub port: u16,
    /// The password of the user `flynn`.
    pub password: Secret,
    pub store: Store,
    /// Whether the servers belong to a team, so that their limits follow their memory.
    pub is_team_server: bool,
}

#[derive(Clone, Debug)]
pub struct MongoDb {
    config: Config,
    /// Shared by running dumps and restores. Whoever holds it exclusively may clean up after them.
    transfers: Arc<RwLock<()>>,
    /// Held while a restore replaces collections, and while a dump lists them.
    swapping: Arc<Mutex<()>>,
    tasks: Tasks,
}

impl From<wire::Error> for ApiError {
    fn from(error: wire::Error) -> Self {
        failure("MongoDB request failed", &error)
    }
}

fn unavailable(error: &wire::Error) -> ApiError {
    ApiError::service_unavailable(match error.code() {
        Some(code::AUTHENTICATION_FAILED) => {
            "MongoDB does not accept the credentials yet".to_owned()
        }
        _ => format!("MongoDB is unavailable: {error}"),
    })
}

impl MongoDb {
    /// Starts the provider's API, and the task that finishes interrupted restores.
    pub async fn start(
        config: Config,
        common: appliance_provider::Config,
        tasks: &Tasks,
    ) -> std::io::Result<Running> {
        let provider = Self {
            config,
            transfers: Arc::default(),
            swapping: Arc::default(),
            tasks: tasks.clone(),
        };
        let watcher = provider.clone();
        tasks.spawn_until_stop(
            "interrupted restores",
            async move { restore::watch(&watcher).await },
        );
        appliance_provider::start(provider, common, tasks).await
    }

    fn seed(&self) -> String {
        format!("{}:{}", self.config.host, self.config.port)
    }

    fn admin_login(&self) -> Login {
        Login {
            database: "admin".to_owned(),
            user: ADMIN.to_owned(),
            password: self.config.password.clone(),
        }
    }

    /// Connects to the primary, and waits for an election if there is none.
    async fn connect(&self, login: &Login) -> Result<Connection> {
        let started = Instant::now();
        loop {
            match Connection::open_primary(&self.seed(), login).await {
                Ok(connection) => return Ok(connection),
                Err(error) if started.elapsed() > PRIMARY_TIMEOUT => {
                    return Err(unavailable(&error));
                }
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn admin(&self) -> Result<Connection> {
        self.connect(&self.admin_login()).await
    }

    /// Connects as the administrator, and checks that the resource exists.
    async fn open(&self, resource: &Provisioned) -> Result<(Connection, Database)> {
        let database = Database::from_resource(resource, PASSWORD_VARIABLE)?;
        let mut admin = self.admin().await?;
        let filter = json!({"_id": database.name, "user": database.user, "removed_at": null});
        if records(&mut admin, filter).await?.is_empty() {
            return Err(ApiError::not_found(
                "the MongoDB database of this resource does not exist",
            ));
        }
        Ok((admin, database))
    }

    /// Creates a database's record and user, or gives the existing user this password.
    async fn provision(&self, database: &Database) -> Result<Provisioned> {
        let Database { user, password, name } = database;
        let mut admin = self.admin().await?;
        let record = json!({"_id": name, "user": user});
        let upsert =
            json!({"q": record, "u": {"$setOnInsert": {"removed_at": null}}, "upsert": true});
        admin.run(RECORDS_DATABASE, json!({"update": RECORDS, "updates": [upsert]})).await?;
        // The user of a removed database is created again, and is then not locked out.
        if !records(&mut admin, json!({"_id": name, "swap": {"$ne": null}})).await?.is_empty() {
            let _swapping = self.swapping.lock().await;
            restore::settle(&mut admin, name).await?;
        }
        match admin.run(name, json!({"updateUser": user, "pwd": password.0})).await {
            Err(error) if error.code() == Some(code::USER_NOT_FOUND) => {
                admin
                    .run(
                        name,
                        json!({"createUser": user, "pwd": password.0, "roles": users::roles()}),
                    )
                    .await?
            }
            updated => updated?,
        };
        if let Some(salt) = reader::salt(&mut admin, database).await? {
            reader::add(&mut admin, database, salt).await?;
        }
        if self.config.store.path(SHELL).exists() {
            self.store_shell(&mut admin).await?;
        }
        update_record(&mut admin, record, json!({"removed_at": null})).await?;
        Ok(self.resource(database))
    }

    fn resource(&self, database: &Database) -> Provisioned {
        let Database { user, password: Secret(password), name } = database;
        let url = format!("mongodb://{user}:{password}@{}/{name}", self.seed());
        // Without the option, some drivers stay with the server that they reached first.
        let set_url = format!("{url}?replicaSet={REPLICA_SET}");
        let env = [
            ("FLYNN_MONGO", &self.config.service),
            ("MONGO_HOST", &self.config.host),
            ("MONGO_USER", user),
            (PASSWORD_VARIABLE, password),
            ("MONGO_DATABASE", name),
            ("DATABASE_URL", &url),
            ("MONGO_URL", &set_url),
            ("MONGODB_URI", &set_url),
        ];
        Provisioned {
            id: database.id(),
            env: env.map(|(name, value)| (name.to_owned(), value.clone())).into(),
        }
    }

    /// Puts the shell where consoles load it from, unless it is there.
    async fn store_shell(&self, admin: &mut Connection) -> Result<()> {
        let counted = admin.run(CONSOLE_DATABASE, json!({"count": CONSOLE_COLLECTION})).await?;
        if integer(&counted["n"]) != Some(0) {
            return Ok(());
        }
        let store = &self.config.store;
        store.fetch(SHELL, &[]).await.map_err(|error| ApiError::conflict(format!("{error:#}")))?;
        let package = tokio::fs::read(store.path(SHELL)).await;
        let package = package.map_err(|error| failure("cannot read the shell", &error))?;
        let data = json!({"$binary": {"base64": STANDARD.encode(package), "subType": "00"}});
        let upsert = json!({"q": {"_id": "shell"}, "u": {"data": data}, "upsert": true});
        admin
            .run(CONSOLE_DATABASE, json!({"update": CONSOLE_COLLECTION, "updates": [upsert]}))
            .await?;
        Ok(())
    }
}

async fn records(admin: &mut Connection, filter: Value) -> Result<Vec<Value>> {
    Ok(admin.query(RECORDS_DATABASE, json!({"find": RECORDS, "filter": filter})).await?)
}

/// Sets fields of a record, and returns whether one matched.
async fn update_record(admin: &mut Connection, filter: Value, fields: Value) -> Result<bool> {
    let update = json!({"update": RECORDS, "updates": [{"q": filter, "u": {"$set": fields}}]});
    Ok(integer(&admin.run(RECORDS_DATABASE, update).await?["n"]) == Some(1))
}

async fn size(admin: &mut Connection, database: &str) -> Result<i64> {
    Ok(integer(&admin.run(database, json!({"dbStats": 1})).await?["totalSize"]).unwrap_or(0))
}

async fn server_version(connection: &mut Connection) -> Result<String> {
    Ok(text(&connection.admin(json!({"buildInfo": 1})).await?["version"]).to_owned())
}

/// MongoDB limits only the connections of all users together. Also returns how many of those are open.
async fn connections(admin: &mut Connection, database: &Database) -> Result<(Connections, u64)> {
    let pipeline = json!([
        {"$currentOp": {"allUsers": true, "idleConnections": true}},
        {"$match": {"effectiveUsers.user": database.user}},
        {"$count": "open"},
    ]);
    let counted =
        admin.query("admin", json!({"aggregate": 1, "pipeline": pipeline, "cursor": {}})).await?;
    let status = admin.admin(json!({"serverStatus": 1})).await?;
    let number = |value: &Value| integer(value).unwrap_or(0).unsigned_abs();
    let all = &status["connections"];
    let connections = Connections {
        open: counted.first().map_or(0, |row| number(&row["open"])),
        limit: Some(number(&all["current"]) + number(&all["available"])),
        is_limit_shared: true,
    };
    Ok((connections, number(&all["current"])))
}

/// Why the servers' guard or a restore has restricted a database.
async fn restriction(admin: &mut Connection, database: &Database) -> Result<Option<String>> {
    Ok(users::current_restriction(admin, &database.name, &database.user).await?)
}

/// The restriction of a database, and the next steps if the disk is its cause.
async fn problem(admin: &mut Connection, database: &Database) -> Result<Option<String>> {
    let reason = restriction(admin, database).await?;
    if reason.as_deref() != Some(users::DISK_FULL) {
        return Ok(reason);
    }
    let missing = free_and_size(admin).await.map_or(0, |(free, size)| disk::missing(free, size));
    let delete = "drop collections in `flynn mongodb console`";
    let steps = appliance_provider::space::next_steps(missing, "mongodb", delete);
    Ok(Some(format!("{}. {steps}", users::DISK_FULL)))
}

/// The free and the total bytes of the primary's disk. A database without collections has no such statistics.
async fn free_and_size(admin: &mut Connection) -> Option<(u64, u64)> {
    let stats = admin.admin(json!({"dbStats": 1})).await.ok()?;
    let bytes = |name| integer(&stats[name]).map(i64::cast_unsigned);
    let size = bytes("fsTotalSize")?;
    Some((size.saturating_sub(bytes("fsUsedSize")?), size))
}

impl Provider for MongoDb {
    const PATH: &'static str = "/databases";
    const DIRECTORY_FORMAT: DirectoryFormat = directory::FORMAT;

    fn stream_format(&self) -> u32 {
        1
    }

    fn describe(&self) -> Description {
        Description::mongodb()
    }

    async fn prepare(&self) -> Result<()> {
        check_cpu().map_err(|error| ApiError::conflict(error.to_string()))?;
        let fetched = self.config.store.fetch(SERVER, &[]).await;
        fetched.map_err(|error| {
            ApiError::conflict(format!(
                "{error:#}; to use a local copy, a cluster admin runs `flynn -a {} run -- /bin/flynn-core mongodb \
                 import < FILE`",
                self.config.service
            ))
        })?;
        // Databases work without a console. Maintenance tries again, and the console says what is missing.
        if let Err(error) = self.config.store.fetch(SHELL, &[]).await {
            tracing::warn!("{error:#}");
        }
        Ok(())
    }

    async fn ready(&self) -> Result<()> {
        let connected = Connection::open_primary(&self.seed(), &self.admin_login()).await;
        connected.map(drop).map_err(|error| unavailable(&error))
    }

    async fn create(&self, creation: &Creation) -> Result<Provisioned> {
        self.provision(&creation.database).await
    }

    async fn recreate(&self, resource: &Provisioned, _servers: u32) -> Result<()> {
        self.provision(&Database::from_resource(resource, PASSWORD_VARIABLE)?).await.map(drop)
    }

    async fn usage(&self, resource: &Provisioned) -> Result<ResourceUsage> {
        let (mut admin, database) = self.open(resource).await?;
        let (connections, open) = connections(&mut admin, &database).await?;
        // At the limit, the server refuses the provider too, so the problem is reported before that.
        let limit = connections.limit.filter(|limit| open >= limit / 10 * 9);
        let shortage = limit.filter(|_| self.config.is_team_server).map(|limit| {
            use appliance_api::limits::{mongodb_connections, server_is_full};
            server_is_full(open, limit, mongodb_connections, &self.config.service)
        });
        Ok(ResourceUsage {
            bytes: size(&mut admin, &database.name).await?,
            problem: problem(&mut admin, &database).await?.or(shortage),
            version: server_version(&mut admin).await?,
            connections: Some(connections),
            ..ResourceUsage::default()
        })
    }

    async fn usable_space(&self) -> Option<u64> {
        let (free, size) = free_and_size(&mut self.admin().await.ok()?).await?;
        Some(disk::usable(free, size))
    }

    async fn sessions(&self, resource: &Provisioned) -> Result<Vec<DatabaseSession>> {
        self.list_operations(resource).await
    }

    async fn close_sessions(&self, resource: &Provisioned, session: Option<&str>) -> Result<usize> {
        self.kill_operations(resource, session).await
    }

    async fn slow_queries(&self, resource: &Provisioned) -> Result<Vec<SlowQuery>> {
        self.list_slow_queries(resource).await
    }

    async fn login(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        self.run_login_request(resource, request).await
    }

    async fn rotate(&self, resource: &Provisioned, password: Secret) -> Result<Provisioned> {
        self.replace_user(resource, password).await
    }

    async fn remove(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        let mut admin = self.admin().await?;
        // The user goes first, so that a database that is still in use never expires. Open connections lose access too.
        ignore(code::USER_NOT_FOUND, admin.run(&name, json!({"dropUser": user})).await)?;
        reader::remove(&mut admin, &name, &user).await?;
        let filter = json!({"_id": name, "user": user, "removed_at": null});
        update_record(&mut admin, filter, json!({"removed_at": chrono::Utc::now().to_rfc3339()}))
            .await?;
        Ok(())
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        let (mut admin, mut all) = (self.admin().await?, Vec::new());
        for record in records(&mut admin, json!({"removed_at": {"$ne": null}})).await? {
            let (name, user) = (text(&record["_id"]).to_owned(), text(&record["user"]).to_owned());
            all.push(RemovedResource {
                bytes: size(&mut admin, &name).await?,
                id: Database { user, name, password: Secret(String::new()) }.id(),
                removed_at: text(&record["removed_at"]).parse::<Timestamp>().ok(),
                ..RemovedResource::default()
            });
        }
        Ok(all)
    }

    async fn undo_removal(&self, id: &str, password: Secret) -> Result<Provisioned> {
        let (user, name) = Database::parse_id(id)?;
        self.provision(&Database { user, password, name }).await
    }

    async fn destroy(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        let (mut admin, record) = (self.admin().await?, json!({"_id": name, "user": user}));
        if records(&mut admin, record.clone()).await?.is_empty() {
            return Ok(());
        }
        admin.timeout = LONG_COMMAND;
        for command in ["dropAllUsersFromDatabase", "dropAllRolesFromDatabase", "dropDatabase"] {
            admin.run(&name, json!({command: 1})).await?;
        }
        admin
            .run(
                RECORDS_DATABASE,
                json!({"delete": RECORDS, "deletes": [{"q": record, "limit": 1}]}),
            )
            .await?;
        Ok(())
    }

    async fn dump(&self, resource: &Provisioned, output: &mut Output) -> Result<()> {
        self.export(resource, CopyMode::Locked, output).await
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let (mut admin, database) = self.open(resource).await?;
        let _running = self.transfers.read().await;
        restore::run(self, &mut admin, &database, dump, progress).await
    }

    async fn export(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        output: &mut Output,
    ) -> Result<()> {
        let (mut admin, database) = self.open(resource).await?;
        let _running = self.transfers.read().await;
        dump::write(self, &mut admin, &database.name, mode, output).await
    }

    async fn import(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        input: &mut Input,
    ) -> Result<Vec<String>> {
        self.import_stream(resource, mode, input).await
    }

    async fn move_step(&self, resource: &Provisioned, step: &MoveStep) -> Result<Inventory> {
        self.run_move_step(resource, step).await
    }

    async fn reset(&self, resource: &Provisioned) -> Result<Vec<String>> {
        self.delete_data(resource).await.map(|()| Vec::new())
    }

    async fn maintain(&self) -> Result<()> {
        let mut admin = self.admin().await?;
        if let Ok(_idle) = self.transfers.try_write() {
            dump::keep_history(&mut admin, Duration::ZERO).await?;
            let interrupted = json!({"$or": [{"loading": {"$ne": null}}, {"swap": {"$ne": null}}]});
            for record in records(&mut admin, interrupted).await? {
                let _swapping = self.swapping.lock().await;
                restore::settle(&mut admin, text(&record["_id"])).await?;
            }
        }
        self.store_shell(&mut admin).await
    }
}
