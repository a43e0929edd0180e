//! The mistakes with which one app used to stop all databases and the controller.

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_platform, until};
use kit_tasks::Tasks;
use tokio_postgres::{Client, Config, NoTls};

use super::{controller, discoverd, team_with_database, variable};

/// More than any server accepts.
const MAX_SESSIONS: usize = 1000;

/// Logs in with the variables of an app, or with those of a server's app as its superuser.
async fn login(platform: &Platform, app: &str) -> anyhow::Result<Config> {
    let env = controller(platform)?.app_release(app).await?.env;
    let leader = discoverd()?.leader(&env["FLYNN_POSTGRES"]).await?.context("no primary")?;
    let mut config = Config::new();
    config.user(&env["PGUSER"]).password(&env["PGPASSWORD"]).dbname(&env["PGDATABASE"]);
    config.host(leader.host().context("no address")?);
    Ok(config)
}

async fn connect(config: &Config, tasks: &Tasks) -> anyhow::Result<Client> {
    let (client, connection) = config.connect(NoTls).await?;
    tasks.spawn_until_stop("connection", async move { drop(connection.await) });
    Ok(client)
}

/// The team that makes no mistake.
struct Bystander<'a> {
    platform: &'a Platform,
    tasks: &'a Tasks,
    config: Config,
    /// Sessions in its database and in the controller's, which must stay open.
    sessions: [Client; 2],
}

impl Bystander<'_> {
    async fn check(&self, mistake: &str) -> anyhow::Result<()> {
        let check = async {
            for session in &self.sessions {
                session.batch_execute("SELECT 1").await?;
            }
            let client = connect(&self.config, self.tasks).await?;
            client
                .batch_execute(
                    "INSERT INTO items SELECT generate_series(1, 6000); DELETE FROM items",
                )
                .await?;
            until("dead rows are removed", async || {
                let is_empty = "SELECT 1 WHERE pg_relation_size('items') = 0";
                client.batch_execute("VACUUM items").await.is_ok()
                    && client.query_one(is_empty, &[]).await.is_ok()
            })
            .await?;
            self.platform
                .flynn(&["-a", "calm", "meta", "set", &format!("survived={mistake}")])
                .map(drop)
        };
        check.await.with_context(|| format!("after: {mistake}"))
    }
}

#[test]
fn one_teams_mistakes_harm_neither_another_team_nor_the_controller() {
    on_platform("teamserv1", async |platform| {
        let tasks = &Tasks::root("test");
        team_with_database(&platform, "calm", &["postgres"]).await?;
        team_with_database(&platform, "rash", &["postgres", "--memory", "256MB", "--disk", "2GB"])
            .await?;
        let config = login(&platform, "calm").await?;
        let sessions = [
            connect(&config, tasks).await?,
            connect(&login(&platform, "controller").await?, tasks).await?,
        ];
        sessions[0].batch_execute("CREATE TABLE items (n int)").await?;
        let bystander = Bystander { platform: &platform, tasks, config, sessions };
        let server = variable(&platform, "rash", "FLYNN_POSTGRES")?;
        // The server may be recovering from the previous mistake, at a new address.
        let session = async |app: &str| {
            let mut found = Err(anyhow::anyhow!("no attempt"));
            let waited = until("the server accepts a connection", async || {
                found = async { connect(&login(&platform, app).await?, tasks).await }.await;
                found.is_ok()
            });
            let log = || platform.flynn(&["-a", &server, "log", "-n", "40"]);
            waited.await.with_context(|| format!("{:?}", log()))?;
            found
        };

        let client = session("rash").await?;
        client.batch_execute("BEGIN; CREATE TABLE unfinished AS SELECT 1").await?;
        bystander.check("open-transaction").await?;
        drop(client);

        // No limit for one role applies to the superuser, which stands for several apps.
        let (superuser, mut open) = (login(&platform, &server).await?, Vec::new());
        while let Ok(client) = connect(&superuser, tasks).await {
            open.push(client);
            ensure!(open.len() < MAX_SESSIONS, "the server refuses no connection");
        }
        ensure!(!open.is_empty(), "the superuser cannot connect");
        bystander.check("connections").await?;
        drop(open);

        for (mistake, sql) in [
            (
                "advisory-locks",
                "SELECT count(pg_advisory_lock(n)) FROM generate_series(1, 1000000) n",
            ),
            (
                "memory",
                "SELECT length(string_agg(repeat('x', 1000000), '')) FROM generate_series(1, 900)",
            ),
            (
                "disk",
                "CREATE TABLE filler AS SELECT repeat('x', 1900) FROM generate_series(1, 2000000)",
            ),
        ] {
            let client = session("rash").await?;
            ensure!(
                client.batch_execute(sql).await.is_err(),
                "nothing limits the mistake {mistake}"
            );
            bystander.check(mistake).await?;
        }
        tasks.stop();
        Ok(())
    });
}
