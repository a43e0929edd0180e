//! Everyday work on the app's database: its sessions, slow queries, log, URLs and further logins.

use std::collections::BTreeMap;

use controller_api::{DatabaseLogin, LoginUrls};

use super::{Attached, Engine, Selection};
use crate::arguments::options::Json;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// How many characters of a statement a table shows.
const MAX_QUERY: usize = 120;
/// With fewer free connections, the app may take the last one before a console's job has started.
const SPARE_CONNECTIONS: u64 = 3;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Activity {
    /// List the sessions on the database's primary
    Ps(Json),
    /// Close a session, which rolls its transaction back
    Kill {
        /// Close all sessions of the database
        #[arg(long, conflicts_with = "session")]
        all: bool,
        /// The ID of a session, as listed by ps
        #[arg(value_name = "id", required_unless_present = "all")]
        session: Option<String>,
    },
    /// List the statements that have taken the most time
    SlowQueries(Json),
    /// Print the last lines of the database server's log
    Log {
        /// How many lines (default: 100)
        #[arg(short, long, value_name = "lines")]
        number: Option<u32>,
        #[arg(long)]
        json: bool,
    },
    /// Print the database's URL, for use inside the cluster
    Url {
        /// Read from a replica, which may lag behind the primary
        #[arg(long)]
        replica: bool,
        /// Use the read-only login
        #[arg(long)]
        read_only: bool,
        /// Print all its URLs as JSON
        #[arg(long, conflicts_with_all = ["replica", "read_only"])]
        json: bool,
    },
    /// Manage a login that can only read
    #[command(subcommand)]
    ReadOnly(ReadOnly),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ReadOnly {
    /// Create the login, and print its URL
    Add,
    /// Remove the login, and close its sessions
    Remove,
}

impl Activity {
    pub(crate) async fn run(self, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
        let database = Attached::find(db, context).await?;
        let Attached { controller, app, id, .. } = &database;
        match self {
            Self::Ps(Json { json }) => sessions(&database, json, context).await,
            Self::Kill { all, session } => {
                let session = session.as_deref().filter(|_| !all);
                let closed = controller.close_resource_sessions(app, id, session).await;
                context.stdout(format!("Closed {} session(s).", closed?.count))
            }
            Self::SlowQueries(Json { json }) => slow_queries(&database, json, context).await,
            Self::Log { number, json } => {
                let lines = controller.resource_log(app, id, number.unwrap_or(100)).await?;
                if json {
                    return context.json(&lines);
                }
                lines.iter().try_for_each(|line| {
                    let time = line.timestamp.format("%Y-%m-%dT%H:%M:%S%.6fZ");
                    context.stdout(format!("{time} {}: {}", line.host_id, line.msg))
                })
            }
            Self::Url { json: true, .. } => {
                let urls = controller.resource_urls(app, id).await?;
                context.json(&urls)
            }
            Self::Url { replica, read_only, json: false } => {
                context.stdout(url(db.engine, &database, replica, read_only).await?)
            }
            Self::ReadOnly(ReadOnly::Add) => {
                controller.set_read_only_login(app, id, true).await?;
                context.stdout(url(db.engine, &database, false, true).await?)
            }
            Self::ReadOnly(ReadOnly::Remove) => {
                controller.set_read_only_login(app, id, false).await?;
                context.stdout("The database has no read-only login any more.")
            }
        }
    }
}

async fn sessions(database: &Attached, json: bool, context: &mut Context<'_>) -> Result<()> {
    let Attached { controller, app, id, .. } = database;
    let sessions = controller.resource_sessions(app, id).await?;
    let header = ["ID", "CLIENT", "APPLICATION", "STATE", "SECONDS", "BLOCKED BY", "QUERY"];
    context.list(json, sessions, header, |it| {
        let (seconds, query) = (it.seconds.to_string(), one_line(&it.query));
        [it.id, it.client, it.application, it.state, seconds, it.blocked_by.join(","), query]
    })
}

async fn slow_queries(database: &Attached, json: bool, context: &mut Context<'_>) -> Result<()> {
    let Attached { controller, app, id, .. } = database;
    let queries = controller.slow_queries(app, id).await?;
    context.list(json, queries, ["TOTAL MS", "CALLS", "MAX MS", "QUERY"], |it| {
        let [total, max] = [it.total_ms, it.max_ms].map(|time| format!("{time:.1}"));
        [total, it.calls.to_string(), max, one_line(&it.query)]
    })
}

fn one_line(query: &str) -> String {
    Vec::from_iter(query.split_whitespace()).join(" ").chars().take(MAX_QUERY).collect()
}

async fn url(
    engine: &Engine,
    database: &Attached,
    of_replica: bool,
    is_read_only: bool,
) -> Result<String> {
    let Attached { controller, app, id, .. } = database;
    let urls = controller.resource_urls(app, id).await?;
    let login = if is_read_only { urls.read_only } else { Some(urls.owner) };
    let LoginUrls { primary, replica } = login.ok_or_else(|| {
        Error::msg("the database has no read-only login")
            .hint(format!("run `flynn {} read-only add`", engine.command))
    })?;
    let url = if of_replica { replica } else { Some(primary) };
    url.ok_or_else(|| {
        Error::msg("the database has no replicas to read from")
            .hint("with three hosts, `flynn resource resize SERVER --replicas 3` adds them, except for Redis")
    })
}

/// Gives a client a separate login if the app has used up its connections. Whatever fails here, the client
/// can still try the app's own, and reports its refusal.
pub(crate) async fn avoid_connection_limit(
    engine: &Engine,
    controller: &Controller,
    app: &str,
    env: &mut BTreeMap<String, String>,
) {
    if let Some(DatabaseLogin { user, password }) =
        login_at_limit(engine, controller, app, env).await
    {
        env.extend([
            (engine.id_variable.to_owned(), user),
            (engine.password_variable.to_owned(), password),
        ]);
    }
}

async fn login_at_limit(
    engine: &Engine,
    controller: &Controller,
    app: &str,
    env: &BTreeMap<String, String>,
) -> Option<DatabaseLogin> {
    let is_same = |it: &&controller_api::Resource| {
        [engine.id_variable, engine.password_variable]
            .iter()
            .all(|name| it.env.get(*name) == env.get(*name))
    };
    let all = controller.app_resources(app).await.ok()?;
    let resource = all.iter().find(is_same)?;
    let (provider, id) = (resource.provider.as_ref()?, resource.id.as_ref()?);
    let connections = controller.resource_usage(provider.as_str(), id).await.ok()?.connections?;
    // MySQL's login has fewer privileges than the app, so it is only for a console that could not connect otherwise.
    let needed = if engine.names == super::MYSQL.names { 1 } else { SPARE_CONNECTIONS };
    if connections.open + needed <= connections.limit? {
        return None;
    }
    controller.console_login(app, id).await.ok()
}
