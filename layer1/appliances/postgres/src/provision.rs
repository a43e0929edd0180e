//! The provider of databases for apps, service `postgres-api`.

use std::path::Path;

use appliance_api::provider::LOCALE_VARIABLE;
pub use appliance_provider::Secret;
use appliance_provider::{
    CopyMode, Creation, Database, DatabaseLogin, DatabaseSession, Description, DirectoryFormat,
    Input, Inventory, LoginRequest, MoveStep, Output, Progress, Provider, Provisioned,
    RemovedResource, ResourceUsage, Result, SlowQuery, Source, SourceCopy, SourceInfo, space,
};
use kit_tasks::{Running, Tasks};
use tokio_postgres::Client;

pub use crate::databases::Connection;
use crate::databases::{self, ConnectionLimit};
use crate::dumps::Content;
use crate::load::Target;
use crate::locale::Locale;
use crate::logins::Change;
use crate::{activity, disk_guard, dumps, logins, moves, removed, retired, revocation, source};

const PASSWORD: &str = "PGPASSWORD";

/// The settings of the provider.
#[derive(Clone, Debug)]
pub struct Config {
    pub api: appliance_provider::Config,
    /// The service name that apps get as FLYNN_POSTGRES.
    pub service: String,
    /// How the provider reaches the server.
    pub connection: Connection,
    /// The connection limit of new databases, if an operator has replaced the server's default.
    pub app_connections: Option<u16>,
    /// Whether the server belongs to a team, and is not the platform's.
    pub is_team_server: bool,
}

#[derive(Debug)]
struct Provisioner {
    config: Config,
    tasks: Tasks,
}

/// Starts the API. It listens even if the server is not available.
pub async fn start(config: Config, tasks: &Tasks) -> std::io::Result<Running> {
    let (api, tasks) = (config.api.clone(), tasks.child("postgres-api"));
    appliance_provider::start(Provisioner { config, tasks: tasks.clone() }, api, &tasks).await
}

impl Provisioner {
    fn target(&self) -> Target<'_> {
        Target { tasks: &self.tasks, connection: &self.config.connection }
    }

    async fn connect(&self) -> Result<Client> {
        databases::connect(&self.tasks, &self.config.connection).await
    }

    async fn create_database(
        &self,
        database: &Database,
        platform: bool,
        locale: &Locale,
    ) -> Result<()> {
        let limit = match platform {
            true => ConnectionLimit::Platform,
            false => ConnectionLimit::App(self.config.app_connections),
        };
        databases::create(&self.tasks, &self.config.connection, database, limit, locale).await
    }

    fn resource(&self, database: &Database, locale: &Locale) -> Provisioned {
        let Connection { host, port, .. } = &self.config.connection;
        let Database { user, password, name } = database;
        let url = format!("postgres://{user}:{}@{host}:{port}/{name}", password.0);
        let env = [
            ("FLYNN_POSTGRES", self.config.service.clone()),
            ("PGHOST", host.clone()),
            ("PGUSER", user.clone()),
            (PASSWORD, password.0.clone()),
            ("PGDATABASE", name.clone()),
            ("DATABASE_URL", url),
        ];
        let locale = locale.variable().map(|name| (LOCALE_VARIABLE, name.to_owned()));
        let env = env.into_iter().chain(locale);
        let env = env.map(|(name, value)| (name.to_owned(), value)).collect();
        Provisioned { id: database.id(), env }
    }
}

impl Provider for Provisioner {
    const PATH: &'static str = "/databases";
    const DIRECTORY_FORMAT: DirectoryFormat =
        DirectoryFormat { suffixes: &["toc.dat"], is_tree: false };
    const HAS_LOCALES: bool = true;

    fn stream_format(&self) -> u32 {
        moves::STREAM_FORMAT
    }

    fn describe(&self) -> Description {
        Description::postgres()
    }

    async fn ready(&self) -> Result<()> {
        databases::ping(&self.tasks, &self.config.connection).await
    }

    async fn create(&self, creation: &Creation) -> Result<Provisioned> {
        // On the platform's server, new databases have the same locale as the existing ones.
        let default = self.config.is_team_server.then_some(Locale::TEAM_DEFAULT);
        let locale = Locale::parse(creation.locale.as_deref().or(default))?;
        self.create_database(&creation.database, creation.platform, &locale).await?;
        Ok(self.resource(&creation.database, &locale))
    }

    async fn recreate(&self, resource: &Provisioned, _servers: u32) -> Result<()> {
        let locale = Locale::parse(resource.env.get(LOCALE_VARIABLE).map(String::as_str))?;
        let database = Database::from_resource(resource, PASSWORD)?;
        self.create_database(&database, false, &locale).await?;
        logins::refresh_reader(self.target(), &database, Change::Password).await;
        Ok(())
    }

    async fn usage(&self, resource: &Provisioned) -> Result<ResourceUsage> {
        let (_, name) = Database::parse_id(&resource.id)?;
        let client = self.connect().await?;
        let usage = databases::usage(&client, &self.config.service, &name).await?;
        let problem = disk_guard::problem(&client, &self.config.connection, &name).await?;
        Ok(ResourceUsage { problem: problem.or(usage.problem), ..usage })
    }

    async fn usable_space(&self) -> Option<u64> {
        space::query_driver(&self.config.connection.host, self.config.connection.port).await
    }

    async fn sessions(&self, resource: &Provisioned) -> Result<Vec<DatabaseSession>> {
        let (_, name) = Database::parse_id(&resource.id)?;
        activity::sessions(&self.connect().await?, &name).await
    }

    async fn close_sessions(&self, resource: &Provisioned, session: Option<&str>) -> Result<usize> {
        let (_, name) = Database::parse_id(&resource.id)?;
        activity::close(&self.connect().await?, &name, session).await
    }

    async fn slow_queries(&self, resource: &Provisioned) -> Result<Vec<SlowQuery>> {
        let (_, name) = Database::parse_id(&resource.id)?;
        activity::slow_queries(&self.connect().await?, &name).await
    }

    async fn login(
        &self,
        resource: &Provisioned,
        request: LoginRequest,
    ) -> Result<Option<DatabaseLogin>> {
        logins::run(self.target(), &Database::from_resource(resource, PASSWORD)?, request).await
    }

    async fn rotate(&self, resource: &Provisioned, password: Secret) -> Result<Provisioned> {
        let (user, name) = Database::parse_id(&resource.id)?;
        let database = Database { user, password, name };
        let locale = Locale::read(&self.connect().await?, &database.name).await?;
        revocation::rotate(self.target(), &database).await?;
        logins::refresh_reader(self.target(), &database, Change::Rotation).await;
        Ok(self.resource(&database, &locale))
    }

    async fn remove(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        removed::remove(&self.connect().await?, &user, &name).await
    }

    async fn removed(&self) -> Result<Vec<RemovedResource>> {
        removed::list(&self.connect().await?).await
    }

    async fn undo_removal(&self, id: &str, password: Secret) -> Result<Provisioned> {
        let (user, name) = Database::parse_id(id)?;
        let database = Database { user, password, name };
        let client = self.connect().await?;
        let locale = Locale::read(&client, &database.name).await?;
        logins::close_console(self.target(), &client, &database.user).await?;
        removed::restore(&client, &database).await?;
        logins::refresh_reader(self.target(), &database, Change::Password).await;
        Ok(self.resource(&database, &locale))
    }

    async fn destroy(&self, id: &str) -> Result<()> {
        let (user, name) = Database::parse_id(id)?;
        let client = self.connect().await?;
        // The owner cannot be dropped while it has a second database.
        dumps::drop_leftovers(self.target(), &client).await?;
        databases::drop_database(self.target(), &client, &name).await?;
        logins::retire_all(self.target(), &client, &user).await?;
        retired::retire(self.target(), &client, &user).await
    }

    async fn dump(&self, resource: &Provisioned, output: &mut Output) -> Result<()> {
        let (_, name) = Database::parse_id(&resource.id)?;
        dumps::dump(&self.config.connection, &name, output).await
    }

    async fn restore(
        &self,
        resource: &Provisioned,
        dump: &Path,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        dumps::replace(
            self.target(),
            &Database::from_resource(resource, PASSWORD)?,
            Some((Content::Dump(dump), progress)),
        )
        .await
    }

    async fn load(
        &self,
        resource: &Provisioned,
        dump: &Path,
        clean: bool,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        dumps::load(
            self.target(),
            &Database::from_resource(resource, PASSWORD)?,
            dump,
            clean,
            progress,
        )
        .await
    }

    async fn inspect_source(&self, source: &Source) -> Result<SourceInfo> {
        source::inspect(self.target(), source).await
    }

    async fn copy_source(
        &self,
        resource: &Provisioned,
        copy: &SourceCopy,
        progress: &Progress,
    ) -> Result<Vec<String>> {
        let database = Database::from_resource(resource, PASSWORD)?;
        dumps::replace(self.target(), &database, Some((Content::Source(copy), progress))).await
    }

    async fn is_source_copied(&self, resource: &Provisioned, key: &str) -> Result<bool> {
        let (_, name) = Database::parse_id(&resource.id)?;
        source::is_copied(self.target(), &name, key).await
    }

    async fn move_step(&self, resource: &Provisioned, step: &MoveStep) -> Result<Inventory> {
        moves::run(self.target(), &Database::from_resource(resource, PASSWORD)?, step).await
    }

    async fn export(
        &self,
        resource: &Provisioned,
        mode: CopyMode,
        output: &mut Output,
    ) -> Result<()> {
        let database = Database::from_resource(resource, PASSWORD)?;
        moves::export(self.target(), &database, mode, output).await
    }

    async fn import(
        &self,
        resource: &Provisioned,
        _mode: CopyMode,
        input: &mut Input,
    ) -> Result<Vec<String>> {
        moves::import(self.target(), &Database::from_resource(resource, PASSWORD)?, input).await
    }

    async fn reset(&self, resource: &Provisioned) -> Result<Vec<String>> {
        dumps::replace(self.target(), &Database::from_resource(resource, PASSWORD)?, None).await
    }

    /// Also limits the connections of databases that were created without a limit.
    async fn maintain(&self) -> Result<()> {
        let client = self.connect().await?;
        let limit = self.config.app_connections.unwrap_or(appliance_api::limits::FIXED_CONNECTIONS);
        databases::limit_connections(&client, limit).await?;
        dumps::drop_leftovers(self.target(), &client).await?;
        activity::allow_untracked_sessions(&client).await?;
        logins::confine_readers(self.target(), &client).await?;
        retired::drop_unused(&client).await
    }
}
