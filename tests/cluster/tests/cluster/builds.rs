//! Deploys without a push over HTTPS: a push over SSH, and builds from a git URL, an archive and an image.

use std::fs::{File, write};
use std::process::Child;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, binaries, on_platform, until};

use crate::images::{Docker, archive};
use crate::second_developer::Developer;

const APP: &str = "kiosk";
/// The app whose repository and registry the builds fetch from.
const SOURCE: &str = "kiosk-source";
const TEAM: &str = "kiosks";
const EMAIL: &str = "kiosk@example.com";
/// Builds can reach a host only at the ports of TCP routes.
const SSH_ROUTE_PORT: u16 = 3492;

#[test]
fn ssh_pushes_and_unattended_builds_deploy() {
    on_platform("builds1", async |platform| {
        admin(&platform, &format!("team create {TEAM}"))?;
        for app in [APP, SOURCE] {
            platform.flynn(&["create", "--remote", "", "--team", TEAM, app])?;
        }
        let developer = log_in(&platform)?;
        push_over_ssh(&developer).await?;
        fetch_from_a_git_server(&developer).await?;
        fetch_with_the_deploy_key(&developer).await?;
        write(developer.home.join("site.tar"), archive(&[("index.html", b"of the archive")])?)?;
        developer.run(&format!("flynn -a {APP} deploy --archive ../site.tar"))?;
        wait_for_page(&platform, APP, "of the archive").await?;
        pull_an_image(&developer).await?;
        // gitreceive has been replaced since the client learned the host key.
        let listed = async || developer.run(&format!("git ls-remote {}", ssh_url())).is_ok();
        until("the SSH server has the same key", listed).await?;
        let is_alone = async || {
            let jobs = platform.node.client.active_jobs().await.unwrap_or_default().into_values();
            let name = controller_api::META_APP_NAME;
            jobs.filter(|active| active.job.meta(name) == Some("gitreceive")).count() == 1
        };
        until("the old gitreceive has exited", is_alone).await?;
        for app in [APP, SOURCE] {
            admin(&platform, &format!("-a {app} delete -y"))?;
        }
        admin(&platform, &format!("user remove -y {EMAIL}"))?;
        admin(&platform, &format!("team delete {TEAM}")).map(drop)
    });
}

fn admin(platform: &Platform, line: &str) -> anyhow::Result<String> {
    platform.flynn(&line.split(' ').collect::<Vec<_>>())
}

fn ssh_url() -> String {
    format!("ssh://git@{DOMAIN}:2222/{SOURCE}.git")
}

async fn wait_for_page(platform: &Platform, app: &str, text: &str) -> anyhow::Result<()> {
    let url = format!("http://{app}.{DOMAIN}/");
    until(text, async || platform.fetch(&url).is_ok_and(|page| page.contains(text))).await
}

fn log_in(platform: &Platform) -> anyhow::Result<Developer<'_>> {
    let link = admin(platform, &format!("user invite {EMAIL} --team {TEAM} --role deployer"))?;
    let developer = Developer { platform, home: platform.home().join(APP) };
    std::fs::create_dir_all(developer.home.join("work"))?;
    developer.run("git init --quiet --initial-branch=main")?;
    let password = developer.home.join("password");
    write(&password, "newspapers and coffee\n")?;
    let mut login = developer.command(&format!("flynn login --password-stdin {}", link.trim()))?;
    let output = login.stdin(File::open(password)?).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(developer)
}

fn commit(developer: &Developer<'_>, page: &str) -> anyhow::Result<String> {
    write(developer.home.join("work/index.html"), page)?;
    developer.run("git add --all")?;
    developer
        .run(&format!("git -c user.name=Someone -c user.email=a@example.com commit -m {page}"))?;
    Ok(developer.run("git rev-parse HEAD")?.trim().to_owned())
}

async fn push_over_ssh(developer: &Developer<'_>) -> anyhow::Result<()> {
    let home = developer.home.display();
    let known_host = developer.run("flynn key host")?;
    write(developer.home.join("known_hosts"), known_host.lines().next().context("no host key")?)?;
    let ssh = format!(
        "ssh -F none -i {home}/key -o BatchMode=yes -o StrictHostKeyChecking=yes -o HostName=127.0.0.1 \
         -o 'HostKeyAlias=[{DOMAIN}]:2222' -o UserKnownHostsFile={home}/known_hosts"
    );
    ensure!(developer.command("git config core.sshCommand")?.arg(ssh).status()?.success());
    ensure!(
        developer.command("ssh-keygen -q -t ed25519 -f ../key -N")?.arg("").status()?.success()
    );
    commit(developer, "pushed")?;
    let push = format!("git push {} main", ssh_url());
    developer.is_refused(&push, "Permission denied (publickey)")?;
    developer.run("flynn key add ../key.pub")?;
    developer.run(&push)?;
    wait_for_page(developer.platform, SOURCE, "pushed").await?;
    let releases = developer.run(&format!("flynn -a {SOURCE} release"))?;
    ensure!(releases.contains(&format!("{EMAIL} (SSH)")), "{releases}");
    Ok(())
}

struct Daemon(Child);

impl Drop for Daemon {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn fetch_from_a_git_server(developer: &Developer<'_>) -> anyhow::Result<()> {
    let host = harness::hosts::Hosts::in_sandbox()?.add("gitserver")?;
    write(
        developer.home.join("work/app.json"),
        r#"{"scripts": {"release": "echo stock $((6*7))"}}"#,
    )?;
    let id = commit(developer, "fetched")?;
    let exec_path = developer.run("git --exec-path")?;
    let mut daemon = host.command(format!("{}/git-daemon", exec_path.trim()));
    daemon.arg("--export-all");
    let _daemon = Daemon(daemon.arg(format!("--base-path={}", developer.home.display())).spawn()?);
    let url = format!("git://{}/work", host.ip);
    until("git serves", async || developer.run(&format!("git ls-remote {url}")).is_ok()).await?;

    let deploy = format!("flynn -a {APP} deploy --git {url}");
    let unknown = format!(
        "build 1 failed: cannot fetch {url}: it has no branch, tag or full commit ID \"nope\"\n"
    );
    developer.is_refused(&format!("{deploy}#nope"), &unknown)?;
    let output = developer.run(&format!("{deploy}#main"))?;
    ensure!(output.contains("stock 42") && output.contains("Application deployed"), "{output}");
    wait_for_page(developer.platform, APP, "fetched").await?;
    ensure!(developer.run(&format!("flynn -a {APP} build 2"))?.contains("stock 42"));
    let release = developer.run(&format!("flynn -a {APP} release show --json"))?;
    let meta = &serde_json::from_str::<serde_json::Value>(&release)?["meta"];
    ensure!(
        meta["git.commit"] == id
            && meta["git.message"] == "fetched"
            && meta["git.author"] == "Someone",
        "{meta}"
    );
    Ok(())
}

/// The platform's own SSH server plays the other git server, and the deploy key is added to it as the user's.
async fn fetch_with_the_deploy_key(developer: &Developer<'_>) -> anyhow::Result<()> {
    let platform = developer.platform;
    let add = format!("-a gitreceive route add tcp -s gitreceive-ssh -p {SSH_ROUTE_PORT}");
    let route = admin(platform, &add)?;
    let address = (platform.node.host.ip, SSH_ROUTE_PORT);
    until("the router listens", async || std::net::TcpStream::connect(address).is_ok()).await?;
    let deploy =
        format!("flynn -a {APP} deploy --git ssh://git@{}:{}/{SOURCE}.git", address.0, address.1);
    developer.is_refused(&deploy, "give the app's deploy key access to it")?;
    write(developer.home.join("deploy.pub"), developer.run(&format!("flynn -a {APP} build key"))?)?;
    developer.run("flynn key add ../deploy.pub")?;
    let output = developer.run(&deploy)?;
    ensure!(output.contains("Trusting this host key from now on"), "{output}");
    wait_for_page(platform, APP, "pushed").await?;
    let route = route.split_whitespace().next().context("no route")?;
    admin(platform, &format!("-a gitreceive route remove {route}")).map(drop)
}

/// The platform's own registry plays Docker Hub.
async fn pull_an_image(developer: &Developer<'_>) -> anyhow::Result<()> {
    let (platform, registry) = (developer.platform, "registry.discoverd:80");
    let token =
        developer.run(&format!("flynn token create pull --app {SOURCE} --role deployer"))?;
    let token = token.lines().next().context("no token")?;
    let layer = archive(&[("bin/test-apps", &std::fs::read(binaries()?.join("test-apps"))?)])?;
    Docker::new(token, "kiosk-source/hello")?.push("1", &[layer], "hello").await?.checked().await?;
    admin(
        platform,
        &format!("-a gitreceive env set BUILD_ENV_DOCKER_HUB_MIRROR=http://{registry}"),
    )?;
    developer
        .run(&format!("flynn -a {APP} env set BUILD_REGISTRY_AUTH=user:{token}@{registry}"))?;
    developer.run(&format!("flynn -a {APP} deploy --pull {SOURCE}/hello:1 --port 4000"))?;
    wait_for_page(platform, APP, "Hello from Flynn on port 4000").await?;
    admin(platform, "-a gitreceive env unset BUILD_ENV_DOCKER_HUB_MIRROR").map(drop)
}
