//! Each process of a platform is killed in turn, under load: the platform recovers by itself, and
//! where neither router nor app was touched no request fails.

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Load, LoadReport, Platform, on_default_platform, until};
use discoverd_api::{Client, Servers};
use serde_json::json;

#[derive(Clone, Copy, Debug)]
enum Victim {
    /// Every process of this program with this argument.
    Process(&'static str, &'static str),
    /// The supervisor of one job that runs this program with this argument.
    Supervisor(&'static str, &'static str),
    Daemon,
}

/// Whether requests to apps may fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Apps {
    Untouched,
    Touched,
}

const VICTIMS: [(Victim, Apps); 16] = [
    (Victim::Process("flynn-component", "controller"), Apps::Untouched),
    (Victim::Process("flynn-component", "worker"), Apps::Untouched),
    (Victim::Process("flynn-component", "scheduler"), Apps::Untouched),
    (Victim::Process("flynn-component", "logaggregator"), Apps::Untouched),
    (Victim::Process("flynn-component", "blobstore"), Apps::Untouched),
    (Victim::Process("flynn-component", "gitreceive"), Apps::Untouched),
    (Victim::Process("flynn-core", "discoverd"), Apps::Untouched),
    (Victim::Process("flynn-core", "overlay"), Apps::Untouched),
    // The server itself, its driver, and what makes databases for apps.
    (Victim::Process("postgres", "-D"), Apps::Untouched),
    (Victim::Process("flynn-core", "postgres"), Apps::Untouched),
    (Victim::Process("flynn-core", "postgres-api"), Apps::Untouched),
    (Victim::Supervisor("flynn-component", "blobstore"), Apps::Untouched),
    (Victim::Daemon, Apps::Untouched),
    (Victim::Process("flynn-core", "router"), Apps::Touched),
    (Victim::Supervisor("flynn-core", "router"), Apps::Touched),
    (Victim::Supervisor("test-apps", "hello"), Apps::Touched),
];

/// Services, and the port of their status page where it is not the registered one.
const SERVICES: [(&str, Option<u16>); 8] = [
    ("controller-worker", None),
    ("controller-scheduler", None),
    ("logaggregator", Some(80)),
    ("blobstore", None),
    ("gitreceive", None),
    ("postgres", Some(5433)),
    ("postgres-api", None),
    ("router-api", None),
];

#[test]
fn killed_processes_recover_without_downtime() {
    on_default_platform("kills", async |mut platform| {
        let port = json!({"port": 8080, "proto": "tcp", "service": {
            "name": "hello-web", "create": true, "check": {"type": "tcp"}}});
        let web = json!({"args": ["/bin/test-apps", "hello"], "ports": [port]});
        platform.app("hello", &json!({ "web": web })).await?;
        platform.flynn(&["-a", "hello", "scale", "web=3"])?;
        let registry = Client::new(&Servers::parse("http://127.0.0.1:1111"))?;
        until_recovered(&platform, &registry, "the start").await?;
        for (victim, apps) in VICTIMS {
            let name = format!("kill -9 of {victim:?}");
            let load = Load::start(&format!("hello.{DOMAIN}"));
            kill(&mut platform, victim).await?;
            until_recovered(&platform, &registry, &name).await?;
            let counted = load.stop()?;
            if apps == Apps::Untouched {
                none_failed(&counted, &name)?;
            }
        }

        // Killing a supervisor kills its job, so this kills every job at once.
        let killed = platform.node.host.kill("flynn-init", "supervise");
        ensure!(killed > SERVICES.len(), "there were {killed} supervisors");
        until_recovered(&platform, &registry, "kill -9 of every supervisor").await
    });
}

async fn kill(platform: &mut Platform, victim: Victim) -> anyhow::Result<()> {
    match victim {
        Victim::Process(program, word) => {
            let killed = platform.node.host.kill_in_jobs(program, word);
            ensure!(killed > 0, "there was no {program} {word} to kill");
        }
        Victim::Supervisor(program, word) => {
            let killed = platform.node.host.kill_supervisor_of(program, word);
            ensure!(killed, "{program} {word} had no supervisor to kill");
        }
        Victim::Daemon => {
            platform.node.kill_daemon()?;
            platform.node.start_daemon().await?;
        }
    }
    Ok(())
}

async fn until_recovered(
    platform: &Platform,
    registry: &Client,
    after: &str,
) -> anyhow::Result<()> {
    let mut last = None;
    let recovered = until("the platform has recovered", async || {
        last = is_recovered(platform, registry).await.err();
        last.is_none()
    });
    let recovered = recovered.await;
    recovered.with_context(|| format!("after {after}: {last:?}\n{}", diagnosis(platform)))
}

/// The findings of `doctor`, the end of each running job's output, and the daemon's log.
fn diagnosis(platform: &Platform) -> String {
    let run = |args: &[&str]| match platform.node.operator(args).and_then(|mut it| Ok(it.output()?))
    {
        Ok(done) => String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned(),
        Err(error) => error.to_string(),
    };
    let mut text = run(&["doctor"]);
    for job in run(&["ps"]).lines().skip(1) {
        let output = run(&["log", job.split(' ').next().unwrap_or_default()]);
        let lines: Vec<_> = output.lines().collect();
        text += &format!("\n{job}\n{}\n", lines[lines.len().saturating_sub(10)..].join("\n"));
    }
    text + &platform.node.log()
}

async fn is_recovered(platform: &Platform, registry: &Client) -> anyhow::Result<()> {
    for (service, port) in SERVICES {
        let instances = registry.instances(service).await?;
        let instance = instances.first().with_context(|| format!("no instance of {service}"))?;
        let host = instance.host().with_context(|| instance.addr.clone())?;
        let port = port.or(instance.port()).with_context(|| instance.addr.clone())?;
        platform.fetch(&format!("http://{host}:{port}/.well-known/status"))?;
    }
    ensure!(platform.flynn(&["apps"])?.contains("hello"), "the app is not listed");
    let listed = platform.flynn(&["-a", "hello", "ps"])?;
    let up = listed.lines().filter(|line| line.split_whitespace().any(|word| word == "up")).count();
    ensure!(up == 3, "not three jobs: {listed}");
    platform.fetch(&format!("http://hello.{DOMAIN}/")).map(drop)
}

fn none_failed(counted: &LoadReport, during: &str) -> anyhow::Result<()> {
    ensure!(counted.succeeded > 0, "no request succeeded during {during}");
    ensure!(counted.failed.is_empty(), "{during}: {counted:?}");
    Ok(())
}
