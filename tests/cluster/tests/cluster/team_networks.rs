//! Apps of different teams reach each other only through the router.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::several::{Several, in_job, on, start_server};
use cluster_tests::{DOMAIN, Node, Platform, TIMEOUT, controller_client, on_platform, until};
use discoverd_api::Servers;
use host_api::META_TEAM;
use serde_json::json;

const PROGRAM: &str = "/bin/test-apps";

#[test]
fn apps_connect_only_within_their_team() {
    on_platform("teamnetw1", async |platform| {
        let api = controller_client(&platform.key()?)?;
        let registry = discoverd_api::Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
        let address = async |service: &str| {
            let instances = registry.instances_wait(service, TIMEOUT).await?;
            anyhow::Ok(instances.first().context("no instance")?.addr.clone())
        };
        for team in ["net-red", "net-blue"] {
            api.create_team(team).await?;
        }
        let apps = [("cherry", "net-red"), ("rose", "net-red"), ("sky", "net-blue"), ("plain", "")];
        for (app, team) in apps {
            let service =
                json!({"name": format!("{app}-web"), "create": true, "check": {"type": "tcp"}});
            let port = json!({"port": 8080, "proto": "tcp", "service": service});
            platform
                .app(app, &json!({"web": {"args": [PROGRAM, "hello"], "ports": [port]}}))
                .await?;
            if !team.is_empty() {
                api.move_app(app, team).await?;
            }
        }
        for app in ["cherry", "plain"] {
            platform.flynn(&["-a", app, "scale", "web=1"])?;
        }
        let (cherry, plain) = (address("cherry-web").await?, address("plain-web").await?);
        let database = "leader.postgres.discoverd:5432";
        for (app, team) in &apps[1..] {
            let (is_red, is_default) = (*team == "net-red", team.is_empty());
            let expected = BTreeMap::from([
                (cherry.clone(), is_red),
                ("cherry-web.discoverd:8080".to_owned(), is_red),
                (plain.clone(), is_default),
                ("plain-web.discoverd:8080".to_owned(), is_default),
                (database.to_owned(), true),
                (format!("{}:80", platform.node.host.ip), true),
            ]);
            let found = dial(&platform, app, &expected)?;
            ensure!(found == expected, "{app}: expected {expected:#?}\nfound {found:#?}");
        }
        let url = format!("http://cherry.{DOMAIN}/");
        until("the router serves the team's app", async || platform.fetch(&url).is_ok()).await?;

        platform.flynn(&["-a", "cherry", "team", "move", "net-blue"])?;
        for (app, is_open) in [("sky", true), ("rose", false)] {
            let expected = BTreeMap::from([(address("cherry-web").await?, is_open)]);
            ensure!(dial(&platform, app, &expected)? == expected, "{app} after the move");
        }
        for app in ["cherry", "plain"] {
            platform.flynn(&["-a", app, "scale", "web=0"])?;
        }
        Ok(())
    });
}

/// Which of the addresses a one-off job of the app can connect to.
pub(crate) fn dial(
    platform: &Platform,
    app: &str,
    addresses: &BTreeMap<String, bool>,
) -> anyhow::Result<BTreeMap<String, bool>> {
    let mut args = vec!["-a", app, "run", PROGRAM, "dial"];
    args.extend(addresses.keys().map(String::as_str));
    let text = platform.flynn(&args)?;
    let lines = text.lines().filter_map(|line| line.split_once(' '));
    Ok(lines.map(|(address, word)| (address.to_owned(), word == "open")).collect())
}

/// The daemons of two hosts exchange the teams of their jobs, also after a restart.
pub(crate) fn check_across_hosts(several: &mut Several) -> anyhow::Result<()> {
    let server = on(&mut several.nodes[2], async |node| start_job(node, "hello", "red").await)?;
    let node = &mut several.nodes[0];
    on(node, async |node| start_job(node, "hello", "red").await)?;
    on(node, async |node| start_job(node, "webapp", "blue").await)?;
    for is_restarted in [false, true] {
        if is_restarted {
            on(node, async |node| {
                node.kill_daemon()?;
                node.start_daemon().await
            })?;
        }
        ensure!(connects(node, "hello", server, TIMEOUT)?, "a team's jobs cannot connect");
        ensure!(!connects(node, "webapp", server, Duration::ZERO)?, "another team's job connects");
    }
    Ok(())
}

/// Starts a job of a team, and returns the address that it listens on.
async fn start_job(node: &Node, program: &str, team: &str) -> anyhow::Result<SocketAddr> {
    let mut job = node.job(&[program]).await?.job;
    job.metadata.insert(META_TEAM.to_owned(), team.to_owned());
    Ok(start_server(node, job).await?.parse()?)
}

/// Whether the job that runs `program` can connect to an address, after trying for at least a second.
fn connects(node: &Node, program: &str, to: SocketAddr, within: Duration) -> anyhow::Result<bool> {
    let tries = in_job(node, program, move || {
        let began = Instant::now();
        while TcpStream::connect_timeout(&to, Duration::from_secs(1)).is_err() {
            if began.elapsed() > within {
                return false;
            }
        }
        true
    })?;
    tries.join().map_err(|_| anyhow::anyhow!("the connecting thread panicked"))
}
