//! Redis, MySQL and MongoDB under their example apps: daily use on one host, then faults on three hosts.

mod apps;
mod commands;
mod drill;
mod endurance;
mod faults;
mod local_clients;
mod release_update;
mod unsafe_apps;
mod writers;

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    Cluster, DOMAIN, Node, Platform, on_cluster, on_host_with_disk_size, on_restored_cluster,
    on_wireguard_cluster, until,
};

use crate::encryption::{capture, ensure_encrypted};
use crate::examples::{Example, configure_git};
use crate::update::{import_with, update};

#[derive(Debug)]
struct Engine {
    /// The name of its provider, its command and its example.
    name: &'static str,
    app: &'static str,
    image: &'static str,
    /// The name of the server's process.
    process: &'static str,
    /// Whether a failover may lose the last acknowledged writes.
    is_asynchronous: bool,
}

/// Redis is first because it has servers on the fewest hosts.
static ENGINES: [Engine; 3] = [
    Engine {
        name: "redis",
        app: "todo-redis",
        image: "redis",
        process: "valkey-server",
        is_asynchronous: true,
    },
    Engine {
        name: "mysql",
        app: "todo-mysql",
        image: "mariadb",
        process: "mariadbd",
        is_asynchronous: false,
    },
    Engine {
        name: "mongodb",
        app: "todo-mongodb",
        image: "mongodb",
        process: "mongod",
        is_asynchronous: false,
    },
];

#[test]
fn database_engines_keep_their_data() {
    let engines: &[&'static Engine] = &ENGINES.each_ref();
    let items = ["pushed", "deployed", "restarted", "updated"];
    let directory = tempfile::tempdir().unwrap();
    let backup = &directory.path().join("backup.tar").to_string_lossy().into_owned();
    // The volumes of three servers and of those of a drill are reserved.
    on_host_with_disk_size("engines", "20G", async |node| {
        let mut platform = Platform::bootstrap(node).await?;
        push(&platform, engines).await?;
        in_parallel(engines, async |engine| commands::run(&platform, engine).await)?;
        local_clients::run_with_postgres(&platform).await.context("postgres")?;
        note("the commands work");

        platform.node.power_cut().await?;
        let check = |platform: &Platform, count: usize| {
            in_parallel(engines, async |engine| {
                until_items(platform, engine.app, &items[..count]).await?;
                add_item(platform, engine.app, items[count]).await
            })
        };
        check(&platform, 2).context("after a power cut")?;
        note("the data survived a power cut");
        platform.until_jobs_are_recorded(engines[0].app).await?;

        replace_servers(&platform, engines).await?;
        check(&platform, 3).context("after an update")?;
        note("the data survived an update");

        drill::run(&platform, engines).await?;
        platform.flynn(&["cluster", "backup", "-f", backup])?;
        for engine in engines {
            until_resource_shows(&platform, engine, " ago").await?;
        }
        Ok(())
    });
    on_restored_cluster("enginesr", 3, backup, async |mut cluster| {
        in_parallel(engines, async |engine| {
            until_items(&cluster.platform, engine.app, &items).await
        })
        .context("after a cluster restore")?;
        note("the data survived a cluster restore");
        faults::hosts_lose_power(&mut cluster, engines).await
    });
}

#[test]
fn redis_survives_faults_of_each_server() {
    survives_faults_of_each_server("redis");
}

#[test]
fn mysql_survives_faults_of_each_server() {
    survives_faults_of_each_server("mysql");
}

#[test]
fn mongodb_survives_faults_of_each_server() {
    survives_faults_of_each_server("mongodb");
}

fn survives_faults_of_each_server(name: &str) {
    let engine = ENGINES.iter().find(|engine| engine.name == name).unwrap();
    on_cluster("engines", 3, async |cluster| {
        push(&cluster.platform, &[engine]).await?;
        faults::each_server_fails(&cluster, engine).await
    });
}

#[test]
fn replication_of_database_engines_is_encrypted() {
    on_wireguard_cluster("engines", 3, async |cluster| {
        replication_is_encrypted(&cluster, &ENGINES.each_ref()).await
    });
}

/// What an app stores is readable between the hosts, until they encrypt.
async fn replication_is_encrypted(cluster: &Cluster, engines: &[&Engine]) -> anyhow::Result<()> {
    cluster.others.iter().try_for_each(Node::import_platform)?;
    push(&cluster.platform, engines).await?;
    let store = async |marker: &str| {
        let capture = capture(cluster)?;
        for engine in engines {
            faults::until_replicated(cluster, engine).await?;
            add_item(&cluster.platform, engine.app, &format!("{marker}-{}", engine.name)).await?;
            faults::until_replicated(cluster, engine).await?;
        }
        anyhow::Ok(capture)
    };
    let mut control = store("readable").await?;
    control.stop()?;
    ensure!(control.contains("readable-")?, "the capture misses the items");
    drop(control);
    cluster.operator(&["encryption", "enable"])?;
    ensure_encrypted(&mut store("concealed").await?, "concealed")
}

/// Pushes each example, whose `app.json` adds its database.
async fn push(platform: &Platform, engines: &[&Engine]) -> anyhow::Result<Vec<Example>> {
    configure_git(platform)?;
    let mut examples = Vec::new();
    for engine in engines {
        let example = Example::with_app_name(platform, engine.name, engine.app)?;
        // The first use of an engine may download its server.
        let push = || example.git(platform, &["push", "flynn", "main"]);
        let output = push().or_else(|error| {
            note(&format!("repeating the push of {}: {}", engine.app, error.root_cause()));
            push()
        })?;
        ensure!(output.contains("=====> Application deployed"), "{output}");
        until_resource_shows(platform, engine, "engines").await.context("its hosts")?;
        note(&format!("{} is deployed", engine.app));
        examples.push(example);
    }
    Ok(examples)
}

/// Waits until `flynn resource` lists one resource, with this text. A slow provider's columns are empty.
async fn until_resource_shows(
    platform: &Platform,
    engine: &Engine,
    text: &str,
) -> anyhow::Result<()> {
    let list = || platform.flynn(&["-a", engine.app, "resource"]);
    let is_shown =
        async || list().is_ok_and(|list| list.lines().count() == 2 && list.contains(text));
    until("the resource is listed", is_shown)
        .await
        .with_context(|| format!("no {text:?} in {:?}", list()))
}

/// Updates the platform to new images of the engines.
async fn replace_servers(platform: &Platform, engines: &[&Engine]) -> anyhow::Result<()> {
    until("the controller responds", async || platform.flynn(&["apps"]).is_ok()).await?;
    let servers = |engine: &&Engine| faults::server_pids(&platform.node, engine);
    let old: BTreeSet<_> = engines.iter().flat_map(servers).collect();
    for engine in engines {
        import_with(platform, engine.image, "etc/next-version")?;
    }
    let output = update(platform, &["--restart-database"])?;
    let is_old = engines.iter().flat_map(servers).any(|pid| old.contains(&pid));
    ensure!(!old.is_empty() && !is_old, "a server was not replaced: {output}");
    Ok(())
}

/// Runs `work` for each engine in a thread of its own, because most of it is waiting for commands.
fn in_parallel(
    engines: &[&'static Engine],
    work: impl AsyncFn(&'static Engine) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let run = |engine: &'static Engine| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(work(engine)).context(engine.name)
    };
    let errors: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = engines.iter().map(|engine| scope.spawn(|| run(engine))).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap().err()).collect()
    });
    ensure!(errors.is_empty(), "{errors:?}");
    Ok(())
}

/// Stores an item, which may be stored twice if a response is lost.
async fn add_item(platform: &Platform, app: &str, item: &str) -> anyhow::Result<()> {
    let added = until("the app stores an item", async || writers::post(app, item).is_ok()).await;
    added.with_context(|| format!("{:?}\n{}", writers::post(app, item), log(platform, app)))?;
    // A queue's worker may list it later.
    let is_listed = async || list_items(platform, app).is_ok_and(|items| items.contains(item));
    until("the app lists the new item", is_listed).await.with_context(|| log(platform, app))
}

fn list_items(platform: &Platform, app: &str) -> anyhow::Result<BTreeSet<String>> {
    let page = platform.fetch(&format!("http://{app}.{DOMAIN}/items"))?;
    Ok(page.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

/// Waits until the app lists exactly these items.
async fn until_items(platform: &Platform, app: &str, items: &[&str]) -> anyhow::Result<()> {
    let expected: BTreeSet<_> = items.iter().map(|item| (*item).to_owned()).collect();
    let is_listed = async || list_items(platform, app).is_ok_and(|items| items == expected);
    until("the app lists its items", is_listed).await.with_context(|| {
        format!(
            "{app}: {:?} instead of {items:?}\n{}",
            list_items(platform, app),
            log(platform, app)
        )
    })
}

/// The last lines of an app and of its database servers.
fn log(platform: &Platform, app: &str) -> String {
    let env = platform.flynn(&["-a", app, "env"]).unwrap_or_default();
    let servers =
        env.lines().filter_map(|line| Some(line.strip_prefix("FLYNN_")?.split_once('=')?.1));
    let lines = |app| platform.flynn(&["-a", app, "log", "-n", "40"]).unwrap_or_default();
    servers.chain([app]).map(lines).collect()
}

/// Progress, and the figures for docs/reliability.md.
#[expect(clippy::print_stdout, reason = "the log reports the figures")]
fn note(text: &str) {
    static START: std::sync::OnceLock<std::time::Instant> = std::sync::OnceLock::new();
    println!("{:4} s  {text}", START.get_or_init(std::time::Instant::now).elapsed().as_secs());
}
