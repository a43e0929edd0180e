//! Three hosts of an earlier version get a release's packages, under writes. `script/test-update` runs these.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{
    Cluster, DOMAIN, Load, Node, Platform, binaries, on_packaged_cluster, start_packaged_daemon,
    until,
};

use super::apps::{self, App, Operation};
use super::{note, unsafe_apps};
use crate::compose::DOCKERFILE;
use crate::examples::Example;

const SECRET: &str = "a-secret-of-the-earlier-version";
/// The commands that the refusal prints.
const STEPS: [&str; 4] = [
    "kill -INT $(pidof flynn-host)",
    "apt install ./flynn*.deb",
    "flynn-host start",
    "flynn-host update --restart-database",
];
const PROJECT: &str = r#"
services:
  web:
    build: .
    command: webapp
    environment: {PORT: 8000}
    ports: ["8000:8000"]
    volumes: [files:/data]
volumes:
  files:
"#;

#[test]
fn a_release_updates_the_previous_one_under_load() {
    let current_programs = binaries().unwrap();
    on_packaged_cluster("engines", &path("FLYNN_TEST_OLD_BUILD"), async |cluster| {
        let (apps, project) = deploy(&cluster).await?;
        unsafe_apps::deploy(&cluster.platform).await?;
        let node = &cluster.platform.node;
        // As after an update that has stopped before the controller.
        let mut cli = node.host.flynn_host(&current_programs, &["cli", "apps"]);
        node.success(cli.env_remove("FLYNN_HOST_URL").env_remove("DISCOVERD"))?;
        let load = Load::at_rate(&format!("stack-web.{DOMAIN}"), 20);
        let since = Instant::now();

        ensure!(
            update_with_package(node)?.status()?.success(),
            "the update failed: {}",
            node.log()
        );

        verify(&cluster, &apps, "the update", since).await?;
        let report = load.stop()?;
        ensure!(report.failed.is_empty() && report.succeeded > 0, "{report:?}");
        unsafe_apps::check(&cluster.platform).await?;
        check_updated(&cluster, &apps, &project).await
    });
}

#[test]
fn an_older_cluster_is_refused_and_the_printed_steps_update_it() {
    on_packaged_cluster("engines", &path("FLYNN_TEST_OLD_BUILD"), async |cluster| {
        let (mut apps, project) = deploy(&cluster).await?;
        let since = Instant::now();
        let before = running_programs(&cluster).await?;

        let node = &cluster.platform.node;
        let mut dpkg = node.host.command("dpkg");
        dpkg.arg("--install").arg(path("FLYNN_TEST_NEW_PACKAGE"));
        for mut command in [update_with_package(node)?, dpkg] {
            let done = command.output()?;
            let errors = String::from_utf8_lossy(&done.stderr);
            note(&errors);
            let has_steps = STEPS.iter().all(|step| errors.contains(step));
            ensure!(!done.status.success() && has_steps, "{errors}");
        }
        let after = running_programs(&cluster).await?;
        ensure!(after == before, "{before:?}\n{after:?}");
        verify(&cluster, &apps, "the refusal", since).await?;

        let stopped = Instant::now();
        follow_steps(&cluster).await?;
        // Only Redis, which replicates asynchronously, may lose the writes of a primary that stops.
        for app in &mut apps {
            app.faults.push(stopped..Instant::now());
        }
        verify(&cluster, &apps, "the printed steps", since).await?;
        check_updated(&cluster, &apps, &project).await
    });
}

fn path(variable: &str) -> PathBuf {
    PathBuf::from(std::env::var_os(variable).expect("run script/test-update"))
}

async fn deploy(cluster: &Cluster) -> anyhow::Result<(Vec<App>, Example)> {
    let apps = apps::deploy(cluster).await?;
    cluster.platform.flynn(&["-a", apps[0].name, "env", "set", &format!("SECRET={SECRET}")])?;
    let project = create_project(&cluster.platform)?;
    // As in a cluster that was installed before the host credential existed.
    let node = &cluster.platform.node;
    node.success(&mut node.operator(&["credential", "relax"])?)?;
    note("the earlier version runs");
    Ok((apps, project))
}

fn update_with_package(node: &Node) -> anyhow::Result<Command> {
    let mut update = node.operator(&["update", "--data-dir"])?;
    update.arg(node.data_dir()).arg("--file").arg(path("FLYNN_TEST_NEW_PACKAGE"));
    update.env("FLYNN_HOST_CONFIG", node.host.config_path());
    Ok(update)
}

/// The package, the daemon's process and the platform's jobs of each host.
async fn running_programs(cluster: &Cluster) -> anyhow::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for node in cluster.nodes() {
        let query = ["--show", "--showformat=${db:Status-Status} ${Version}", "flynn"];
        let package =
            String::from_utf8(node.host.command("dpkg-query").args(query).output()?.stdout)?;
        found.insert(format!("{} {package} {}", node.host.id, daemon_pid(node)?));
        let jobs = node.client.active_jobs().await?.into_values().map(|active| active.job);
        found.extend(jobs.filter(|job| job.resurrect).map(|job| job.id.to_string()));
    }
    Ok(found)
}

fn daemon_pid(node: &Node) -> anyhow::Result<String> {
    let status: serde_json::Value = node.get_json(host_api::PORT, "/host/status")?;
    Ok(status["pid"].as_u64().context("the status has no pid")?.to_string())
}

/// Takes [`STEPS`], with dpkg instead of apt.
async fn follow_steps(cluster: &Cluster) -> anyhow::Result<()> {
    let pids = cluster.nodes().map(daemon_pid).collect::<anyhow::Result<Vec<_>>>()?;
    for (node, pid) in cluster.nodes().zip(&pids) {
        node.host.run(&["sh", "-c", r#"kill -INT "$0""#, pid])?;
    }
    for (node, pid) in cluster.nodes().zip(&pids) {
        let program = format!("/proc/{pid}/exe");
        until("the daemon has exited", async || node.host.run(&["test", "-e", &program]).is_err())
            .await?;
    }

    let packages = release_packages()?;
    for node in cluster.nodes() {
        node.success(node.host.command("dpkg").arg("--install").args(&packages))?;
    }
    for node in cluster.nodes() {
        start_packaged_daemon(&node.host)?;
    }

    // Three hosts import their images on one machine, which can take longer than one wait.
    let platform = &cluster.platform;
    for node in cluster.nodes() {
        for image in ["core", "postgres", "stack-run"] {
            let line = format!("imported {image} ");
            until(&line, async || !node.log_lines(&line).is_empty())
                .await
                .with_context(|| node.log())?;
        }
    }
    until("the controller responds", async || platform.flynn(&["apps"]).is_ok()).await?;
    for node in cluster.nodes() {
        check_current_programs(node).await?;
    }
    crate::update::update(platform, &["--restart-database"]).map(drop)
}

/// The new package, and the packages of layers beside it.
fn release_packages() -> anyhow::Result<Vec<PathBuf>> {
    let package = path("FLYNN_TEST_NEW_PACKAGE");
    let name = package.file_name().and_then(|name| name.to_str()?.strip_prefix("flynn"));
    let suffix = name.context("not a package of Flynn")?;
    let mut found = Vec::new();
    for entry in package.parent().context("no directory")?.read_dir()? {
        found.push(entry?.path());
    }
    found.retain(|file| file.to_string_lossy().ends_with(suffix));
    found.sort_by_key(|file| *file != package);
    Ok(found)
}

/// No running job has a layer with the earlier version's components, although the host still stores them.
async fn check_current_programs(node: &Node) -> anyhow::Result<()> {
    let images: serde_json::Value = node.get_json(host_api::PORT, "/host/images")?;
    let mut old = Vec::new();
    for name in ["core", "component", "postgres", "mariadb", "mongodb", "redis", "gitreceive"] {
        let layers =
            images[format!("{name}-previous")]["manifest"]["rootfs"][0]["layers"].as_array();
        old.push(layers.and_then(|layers| layers.last()?["id"].as_str()).context(name)?);
    }
    for active in node.client.active_jobs().await?.into_values() {
        let is_old = active.job.mountspecs.iter().any(|spec| old.contains(&spec.id.as_str()));
        let is_running = active.status == host_api::JobStatus::Running;
        ensure!(!(is_old && is_running), "job {} runs an old program", active.job.id);
    }
    Ok(())
}

async fn check_updated(cluster: &Cluster, apps: &[App], project: &Example) -> anyhow::Result<()> {
    let platform = &cluster.platform;
    for node in cluster.nodes() {
        let output = crate::update::update_on(node, &["--check", "--no-download"])?;
        ensure!(output.contains("all components are up to date"), "{output}");
        ensure!(!output.contains("keeps its previous layers"), "{output}");
        let credential: host_api::CredentialStatus =
            node.get_json(host_api::PORT, "/host/credential")?;
        ensure!(credential.required, "{} does not require the host credential", node.host.id);
    }
    check_secret(platform, apps[0].name).await?;
    check_project(platform, project)?;

    let since = Instant::now();
    // A new MongoDB server needs a download, and a release's images do not trust the CA of a private mirror.
    for (app, engine) in [("todo-mysql", "mysql"), ("todo-postgres", "pg")] {
        platform.flynn(&["-a", app, engine, "move", "--yes"])?;
    }
    apps[0].start(cluster, Operation::ClusterBackup)?.finish().await??;
    verify(cluster, apps, "the database moves", since).await
}

async fn verify(cluster: &Cluster, apps: &[App], step: &str, since: Instant) -> anyhow::Result<()> {
    note(&format!("after {step}:"));
    for app in apps {
        app.verify(cluster).await.with_context(|| format!("{} after {step}", app.name))?;
        note(&format!("  {}: {}", app.name, app.writers.summary(since, None)));
    }
    Ok(())
}

async fn check_secret(platform: &Platform, app: &str) -> anyhow::Result<()> {
    let query = format!("SELECT count(*) FROM releases r WHERE r::text LIKE '%{SECRET}%'");
    let is_encrypted = async || platform.sql("controller", &query).is_ok_and(|count| count == "0");
    until("the secret is encrypted", is_encrypted).await?;
    let value = platform.flynn(&["-a", app, "run", "printenv", "SECRET"])?;
    ensure!(value.trim() == SECRET, "{value}");
    Ok(())
}

fn create_project(platform: &Platform) -> anyhow::Result<Example> {
    let project = Example::with_app_name(platform, "dockerfile", "composed")?;
    std::fs::copy(binaries()?.join("test-apps"), project.dir().join("test-apps"))?;
    for (name, text) in [("Dockerfile", DOCKERFILE), (".dockerignore", "*\n!test-apps\n")] {
        std::fs::write(project.dir().join(name), text)?;
    }
    compose_up(platform, &project, PROJECT)?;
    exec(platform, &["write", "/data/kept", "the first revision"])?;
    Ok(project)
}

/// The project can be built and deployed again, and keeps its volume.
fn check_project(platform: &Platform, project: &Example) -> anyhow::Result<()> {
    std::fs::write(project.dir().join("Dockerfile"), format!("{DOCKERFILE}ENV REVISION=2\n"))?;
    compose_up(platform, project, &PROJECT.replace("8000", "8001"))?;
    ensure!(platform.fetch(&format!("http://stack-web.{DOMAIN}/"))?.contains("on port 8001"));
    ensure!(exec(platform, &["read", "/data/kept"])?.contains("the first revision"));
    Ok(())
}

fn compose_up(platform: &Platform, project: &Example, file: &str) -> anyhow::Result<()> {
    std::fs::write(project.dir().join("compose.yaml"), file)?;
    project.flynn(platform, &["compose", "-p", "stack", "up", "--yes"]).map(drop)
}

fn exec(platform: &Platform, args: &[&str]) -> anyhow::Result<String> {
    platform.flynn(&[&["-a", "stack-web", "exec", "web", "--", "/bin/test-apps"], args].concat())
}
