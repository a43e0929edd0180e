//! Runs PostgreSQL's client tools in jobs of the app.

pub(crate) mod names;

use std::path::PathBuf;

use controller_api::resource_variables::Vars;
use controller_api::{NewJob, Release};
use kit_ids::ResourceId;

use super::{POSTGRES, Resolved, activity, transfer};
use crate::attached::{self, Ends, Source};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// The app's variable that names the app of its database.
pub const DATABASE_APP: &str = "FLYNN_POSTGRES";

/// The provider of the databases, and the service of their servers.
pub(crate) const PROVIDER: &str = "postgres";

/// The variables that the client tools need.
const CONNECTION_VARS: [&str; 4] = ["PGHOST", "PGUSER", "PGPASSWORD", "PGDATABASE"];

/// Exits with [`HIDDEN_ROWS`] if row-level security applies to the app's role. Only the provider can dump such a database.
const CHECK_ROWS: &str = "[ \"$(psql -XAtc 'SELECT bool_or(row_security_active(oid)) FROM pg_class WHERE relrowsecurity' \
    2> /dev/null)\" != t ] || exit 77";

/// Keeps a dump out of the app's slow queries, unless the server refuses that.
const UNTRACKED: &str = "export PGOPTIONS='-c pg_stat_statements.track=none'; \
    psql -XAtc '' > /dev/null 2>&1 || unset PGOPTIONS";

const HIDDEN_ROWS: u8 = 77;

/// Makes a dump fail when the server's host loses power, which closes no connections.
const TCP_TIMEOUTS: &str =
    "--dbname=keepalives_idle=10 keepalives_interval=5 tcp_user_timeout=30000";

/// Dumps plain SQL without `transaction_timeout`, which older servers reject.
const PLAIN: &str =
    "set -o pipefail; pg_dump \"$@\" | sed '1,/^SET row_security/{/^SET transaction_timeout = /d}'";

/// The app's database, and the release whose image has its tools.
#[derive(Clone)]
pub(crate) struct Database {
    release: Release,
    pub(crate) env: Vars,
}

impl Database {
    pub(crate) async fn new(controller: &Controller, resolved: &Resolved) -> Result<Self> {
        let Resolved { app, env, name, .. } = resolved;
        match names::variables(env, name.as_deref()) {
            Some(vars) => Self::from_vars(controller, &app.name, &vars).await,
            None => Err(POSTGRES.not_found(&app.name, name.as_deref(), &names::additional(env))),
        }
    }

    /// The database that an app's variables name.
    pub(crate) async fn from_vars(controller: &Controller, app: &str, vars: &Vars) -> Result<Self> {
        let name = vars.get(DATABASE_APP).ok_or_else(|| POSTGRES.not_found(app, None, &[]))?;
        let mut env = Vars::new();
        for key in CONNECTION_VARS {
            let value = vars.get(key);
            let value =
                value.ok_or_else(|| Error::msg(format!("missing {key} in app environment")))?;
            env.insert(key.to_owned(), value.clone());
        }
        Ok(Self { release: POSTGRES.tools(controller, app, name).await?, env })
    }

    /// The ID of the resource, for a dump that the app's role cannot make.
    async fn id_for_provider(&self, controller: &Controller, app: &str) -> Result<ResourceId> {
        let all = controller.app_resources(app).await?;
        let own = all.into_iter().find(|it| it.env.get("PGDATABASE") == self.env.get("PGDATABASE"));
        own.and_then(|resource| resource.id).ok_or_else(|| {
            Error::msg(format!("row-level security hides rows from {app}, and the database is not one of its resources"))
                .hint("run this command for the app that owns the database")
        })
    }

    /// A job in the database's image with credentials for this database only.
    pub(crate) fn job<T: AsRef<str>>(&self, program: &str, arguments: &[T]) -> NewJob {
        let arguments = arguments.iter().map(|argument| argument.as_ref().to_owned());
        NewJob {
            release: self.release.id.clone(),
            env: self.env.clone(),
            disable_log: true,
            args: std::iter::once(program.to_owned()).chain(arguments).collect(),
            ..NewJob::default()
        }
    }
}

fn dump(database: &Database, format: &str) -> NewJob {
    let options = ["--no-owner", "--no-acl", "--encoding=UTF8", TCP_TIMEOUTS];
    if format == "plain" {
        let script = format!("{UNTRACKED}; {PLAIN}");
        let command = ["-c", &script, "dump", "--format=plain", "--clean", "--if-exists"];
        return database.job("bash", &[&command[..], &options].concat());
    }
    let script = format!("{UNTRACKED}; {CHECK_ROWS}; exec pg_dump \"$@\"");
    database.job("bash", &[&["-c", &script, "dump", "--format=custom"][..], &options].concat())
}

/// Dumps to a file or to standard output: in a job of the app, or through the provider if the app cannot read all rows.
pub(crate) async fn run_dump(
    (controller, app): (&Controller, &str),
    database: &Database,
    format: &str,
    output: Option<PathBuf>,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let database = &mut database.clone();
    activity::avoid_connection_limit(&POSTGRES, controller, app, &mut database.env).await;
    let progress = transfer::dump_progress(output.as_deref(), quiet);
    let (job, ends) =
        (dump(database, format), Ends { input: Source::Nothing, output: output.clone() });
    match attached::run_with_progress(controller, app, &job, ends, &progress, context).await {
        Err(Error::Status(HIDDEN_ROWS)) => {
            let id = database.id_for_provider(controller, app).await?;
            transfer::dump(controller, (PROVIDER, &id), output.as_deref(), quiet, context).await
        }
        done => done,
    }
}
