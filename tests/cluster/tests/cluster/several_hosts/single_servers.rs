//! Redis and MySQL with one server each, on the second of two hosts, which loses power.

use anyhow::{Context as _, ensure};
use cluster_tests::{Cluster, until};
use serde_json::Value;

use super::note;

struct Database {
    /// Its provider and its command.
    engine: &'static str,
    /// The app of its servers, and their process type.
    app: String,
    process: &'static str,
    /// Arguments of its command that print 4711.
    read: &'static [&'static str],
}

pub(super) async fn keep_their_data(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.add().await?;
    let databases = &provision(cluster).await?;

    cluster.node_mut(1)?.turn_off()?;
    for database in databases {
        database.add_empty_server(cluster).await?;
    }
    cluster.node_mut(1)?.start_daemon().await?;
    for database in databases {
        database.until_readable(cluster).await.context("after the host has returned")?;
    }
    note("the servers with the data have replaced the empty ones");

    for database in databases {
        database.displace_primary(cluster).await?;
    }
    for database in databases {
        database.until_readable(cluster).await.context("after its server was displaced")?;
    }
    note("displaced servers have been started again");

    cluster.node_mut(1)?.turn_off()?;
    for database in databases {
        database.give_up(cluster).await?;
    }
    note("empty servers have taken over after the volumes were decommissioned");
    Ok(())
}

fn flynn(cluster: &Cluster, line: &str) -> anyhow::Result<String> {
    cluster.platform.flynn(&line.split(' ').collect::<Vec<_>>())
}

async fn until_output(cluster: &Cluster, line: &str, text: &str) -> anyhow::Result<()> {
    let shows = async || flynn(cluster, line).is_ok_and(|output| output.contains(text));
    until(text, shows).await.with_context(|| format!("{line}: {:?}", flynn(cluster, line)))
}

/// The servers start on the second host, because it is the less loaded one.
async fn provision(cluster: &Cluster) -> anyhow::Result<[Database; 2]> {
    until_output(cluster, "-a router ps", "single2").await?;
    flynn(cluster, "-a scheduler env set STAND_IN_AFTER=1")?;
    flynn(cluster, "create --remote= shop")?;
    for (engine, options) in [("redis", ""), ("mysql", " --server mariadb")] {
        flynn(cluster, &format!("-a shop resource add {engine}{options}"))?;
        until_output(cluster, &format!("-a shop {engine} status"), "single2").await?;
    }
    flynn(cluster, "-a shop redis redis-cli -- SET k 4711")?;
    cluster.platform.flynn(&[
        "-a",
        "shop",
        "mysql",
        "console",
        "--",
        "-e",
        "CREATE TABLE t AS SELECT 4711",
    ])?;
    // Valkey syncs its file once a second.
    flynn(cluster, "-a shop redis redis-cli -- WAITAOF 1 0 0")?;
    let redis = flynn(cluster, "-a shop env get FLYNN_REDIS")?.trim().to_owned();
    Ok([
        Database {
            engine: "redis",
            app: redis,
            process: "redis",
            read: &["redis-cli", "--", "GET", "k"],
        },
        Database {
            engine: "mysql",
            app: "mariadb".to_owned(),
            process: "mariadb",
            read: &["console", "--", "-e", "SELECT * FROM t"],
        },
    ])
}

impl Database {
    fn command(&self, line: &str) -> String {
        format!("-a shop {} {line}", self.engine)
    }

    fn servers(&self, cluster: &Cluster) -> anyhow::Result<Value> {
        let mut status: Value =
            serde_json::from_str(&flynn(cluster, &self.command("status --json"))?)?;
        Ok(status["servers"].take())
    }

    fn scale(&self, cluster: &Cluster, count: u32) -> anyhow::Result<()> {
        flynn(cluster, &format!("-a {} scale --no-wait {}={count}", self.app, self.process))
            .map(drop)
    }

    async fn until_pending(&self, cluster: &Cluster) -> anyhow::Result<()> {
        until_output(cluster, &format!("-a {} ps", self.app), "which is lost").await
    }

    /// The scheduler starts none by itself. Scaling up and down leaves one in the place of the lost server.
    async fn add_empty_server(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.until_pending(cluster).await?;
        ensure!(self.servers(cluster)?[1].is_null(), "a stand-in has started");
        self.scale(cluster, 2)?;
        until_output(cluster, &self.command("status"), "waiting for the primary").await?;
        self.scale(cluster, 1)?;
        let refused = flynn(cluster, &self.command("failover --alone --accept-loss"));
        let refused = format!("{:#}", refused.err().context("an empty server is the primary")?);
        ensure!(refused.contains("volume decommission"), "{refused}");
        Ok(())
    }

    async fn until_readable(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let is_alone = |servers: Value| servers[0]["read_write"] == true && servers[1].is_null();
        let restored =
            until("only the primary runs", async || self.servers(cluster).is_ok_and(is_alone));
        restored.await.with_context(|| format!("{:?}", self.servers(cluster)))?;
        let output = cluster.platform.flynn(&[&["-a", "shop", self.engine], self.read].concat())?;
        ensure!(output.contains("4711"), "{output}");
        Ok(())
    }

    /// Stops the primary as surplus, as older schedulers did. The scheduler ignores an app that is being updated.
    async fn displace_primary(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.scale(cluster, 2)?;
        until_output(cluster, &self.command("status"), "async").await?;
        flynn(cluster, &format!("-a {} meta set flynn-system-updating=true", self.app))?;
        cluster
            .operator(&["stop", self.servers(cluster)?[0]["job"].as_str().context("no job")?])?;
        until_output(cluster, &self.command("status"), "is not running").await?;
        // The controller refuses this while it knows of two running servers.
        until("the count is one", async || self.scale(cluster, 1).is_ok()).await?;
        flynn(cluster, &format!("-a {} meta unset flynn-system-updating", self.app)).map(drop)
    }

    async fn give_up(&self, cluster: &Cluster) -> anyhow::Result<()> {
        self.until_pending(cluster).await?;
        let volumes: Vec<Value> =
            serde_json::from_str(&flynn(cluster, &format!("-a {} volume --json", self.app))?)?;
        let (lost, others): (Vec<_>, Vec<_>) =
            volumes.iter().partition(|it| it["host_id"] == "single2");
        for volume in others.iter().chain(&lost).filter_map(|volume| volume["id"].as_str()) {
            flynn(cluster, &format!("-a {} volume decommission {volume}", self.app))?;
        }
        until_output(cluster, &self.command("status"), "waiting for the primary").await?;
        flynn(cluster, &self.command("failover --alone --accept-loss")).map(drop)
    }
}
