//! What happens on one team's database server stays there.

mod mistakes;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::several::in_namespace;
use cluster_tests::{Cluster, Platform, TIMEOUT, controller_client, on_cluster, until};
use discoverd_api::{Instance, Servers};
use host_api::HostStatus;
use serde_json::json;

use crate::team_networks::dial;

/// Addresses, and whether a connection to each succeeds.
type Reachable = BTreeMap<String, bool>;

fn controller(platform: &Platform) -> anyhow::Result<controller_api::Client> {
    controller_client(&platform.key()?)
}

fn discoverd() -> anyhow::Result<discoverd_api::Client> {
    Ok(discoverd_api::Client::new(&Servers::parse("http://127.0.0.1:1111"))?)
}

fn variable(platform: &Platform, app: &str, name: &str) -> anyhow::Result<String> {
    Ok(platform.flynn(&["-a", app, "env", "get", name])?.trim().to_owned())
}

/// Creates a team and an app that both have this name, and adds a database with the arguments of `resource add`.
async fn team_with_database(
    platform: &Platform,
    name: &str,
    arguments: &[&str],
) -> anyhow::Result<()> {
    let api = controller(platform)?;
    let service = json!({"name": format!("{name}-web"), "create": true, "check": {"type": "tcp"}});
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    api.create_team(name).await?;
    platform
        .app(name, &json!({"web": {"args": ["/bin/test-apps", "hello"], "ports": [port]}}))
        .await?;
    api.move_app(name, name).await?;
    platform.flynn(&[&["-a", name, "resource", "add"], arguments].concat()).map(drop)
}

/// All privileges in MariaDB can amount to running code in its job, so the test connects from the replica's network.
#[test]
fn a_replica_reaches_nothing_of_another_team_or_of_the_platform() {
    on_cluster("teamserv", 3, async |cluster| {
        let platform = &cluster.platform;
        team_with_database(platform, "red", &["mysql"]).await?;
        team_with_database(platform, "blue", &["mysql", "--replicas", "1"]).await?;
        platform.flynn(&["-a", "blue", "scale", "web=1"])?;
        let red = variable(platform, "red", "FLYNN_MYSQL")?;
        let blue = variable(platform, "blue", "FLYNN_MYSQL")?;
        let (primary, replica, bridge) = find_replica(&cluster, &red).await?;

        let mut expected = Reachable::from([(primary.clone(), true)]);
        let registry = discoverd()?;
        let provider = format!("{blue}-api");
        let others =
            [blue.as_str(), &provider, "blue-web", "controller", "postgres-api", "blobstore"];
        for service in others {
            for instance in registry.instances_wait(service, TIMEOUT).await? {
                expected.insert(instance.addr, false);
            }
        }
        for service in [blue.as_str(), "postgres"] {
            for instance in registry.instances(service).await? {
                let port = instance.port().context("no port")? + 1;
                expected.insert(format!("{}:{port}", instance.host().context("no host")?), false);
            }
        }
        for node in cluster.nodes() {
            expected.extend([1111, 1113].map(|port| (format!("{}:{port}", node.host.ip), false)));
        }
        expected.insert(format!("{bridge}:1113"), false);
        let found = connect_from(&replica, &expected)?;
        ensure!(found == expected, "expected {expected:#?}\nfound {found:#?}");

        let proxy: SocketAddr = format!("{bridge}:1111").parse()?;
        let alias = variable(platform, "red", "MYSQL_HOST")?;
        ensure!(request_from(&replica, proxy, "GET", &format!("{red}/meta"), "")? == 200);
        let own_alias = alias.split('.').nth(1).context("no alias")?;
        for service in [
            blue.as_str(),
            own_alias,
            "blue-web",
            "new-service",
            "controller",
            host_api::DATABASES_SERVICE,
        ] {
            let instance = Instance::new("tcp", &primary);
            for (method, path, body) in [
                ("GET", "/instances".to_owned(), json!({})),
                ("PUT", String::new(), json!({})),
                ("PUT", "/meta".to_owned(), json!({"data": {}})),
                ("PUT", format!("/instances/{}", instance.id), json!(instance)),
            ] {
                let status = request_from(
                    &replica,
                    proxy,
                    method,
                    &format!("{service}{path}"),
                    &body.to_string(),
                )?;
                ensure!(status == 401, "{method} {service}{path}: {status}");
            }
        }

        let api = controller(platform)?;
        let (own, other) = (api.app_release(&red).await?, api.app_release(&blue).await?);
        let text = serde_json::to_string(&own)?;
        ensure!(
            !text.contains(&other.env["MYSQL_PWD"]) && !text.contains(&platform.key()?),
            "shared credentials"
        );

        let (database, driver) = (format!("{alias}:3306"), format!("{alias}:3307"));
        let access =
            |is_open| Reachable::from([(database.clone(), is_open), (driver.clone(), false)]);
        for (app, is_open) in [("red", true), ("blue", false)] {
            let found = dial(platform, app, &access(is_open))?;
            ensure!(found == access(is_open), "{app}: {found:?}");
        }
        let resource = api.app_resources("red").await?.remove(0).id.context("no ID")?;
        platform.flynn(&[
            "-a",
            "blue",
            "resource",
            "attach",
            "mysql",
            resource.as_str(),
            "--as",
            "RED",
        ])?;
        let found = dial(platform, "blue", &access(true))?;
        ensure!(found == access(true), "attached in another team: {found:?}");
        Ok(())
    });
}

/// Waits until a server is replicated. Returns its primary's address, a replica's network namespace, and the address
/// of that replica's bridge.
async fn find_replica(cluster: &Cluster, service: &str) -> anyhow::Result<(String, File, String)> {
    let api = controller(&cluster.platform)?;
    let is_replicated = async || {
        let found = api.database_cluster(service).await;
        found.is_ok_and(|it| {
            it.spans_three_hosts() && it.servers.iter().all(|one| one.problem.is_none())
        })
    };
    let log = || cluster.platform.flynn(&["-a", service, "log", "-n", "60"]);
    until("the server is replicated", is_replicated)
        .await
        .with_context(|| format!("{:?}", log()))?;
    let servers = api.database_cluster(service).await?.servers;
    let node = cluster.nodes().find(|node| node.host.id == servers[1].host).context("no host")?;
    let is_in_job = |pid: &i32| {
        let read =
            |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
        read("comm").trim() == "mariadbd" && read("cgroup").contains(&servers[1].job)
    };
    let pid =
        node.host.everything().into_iter().find(is_in_job).context("no process of the replica")?;
    let network =
        node.get_json::<HostStatus>(1113, "/host/status")?.network.context("no network")?;
    let bridge = network.subnet.split('/').next().unwrap_or_default().to_owned();
    Ok((servers[0].addr.clone(), File::open(format!("/proc/{pid}/ns/net"))?, bridge))
}

fn connect_from(namespace: &File, addresses: &Reachable) -> anyhow::Result<Reachable> {
    let mut attempts = Vec::new();
    for address in addresses.keys() {
        let to: SocketAddr = address.parse()?;
        let connect = move || TcpStream::connect_timeout(&to, Duration::from_secs(3)).is_ok();
        attempts.push((address.clone(), in_namespace(namespace.try_clone()?, connect)?));
    }
    Ok(attempts.into_iter().map(|(address, thread)| (address, thread.join().unwrap())).collect())
}

/// The status of a request for a path below `/services`.
fn request_from(
    namespace: &File,
    to: SocketAddr,
    method: &str,
    path: &str,
    body: &str,
) -> anyhow::Result<u16> {
    let request = format!(
        "{method} /services/{path} HTTP/1.1\r\nhost: proxy\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    let exchange = move || {
        let (mut stream, mut start) = (TcpStream::connect_timeout(&to, TIMEOUT)?, [0; 12]);
        stream.write_all(request.as_bytes())?;
        stream.read_exact(&mut start)?;
        anyhow::Ok(std::str::from_utf8(&start[9..])?.parse::<u16>()?)
    };
    in_namespace(namespace.try_clone()?, exchange)?.join().unwrap()
}
