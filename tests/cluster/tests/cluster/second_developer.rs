//! A second developer is invited to one app, works on it through every way in, and loses access again.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, TIMEOUT, binaries, on_platform, until};
use kit_oci::Digest;

use crate::images::{Docker, archive};

const APP: &str = "bakery";
const OTHER: &str = "payroll";
const TEAM: &str = "bakers";
const EMAIL: &str = "baker@example.com";
/// The goal is one second on an idle machine.
const REVOCATION_BOUND: Duration = Duration::from_secs(20);

/// Runs commands in a repository, with a home directory that has never seen the cluster key.
pub(crate) struct Developer<'a> {
    pub(crate) platform: &'a Platform,
    pub(crate) home: PathBuf,
}

impl Developer<'_> {
    /// The words of `line` are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> anyhow::Result<Command> {
        let (program, args) = line.split_once(' ').context("no arguments")?;
        let program = if program == "flynn" { binaries()?.join(program) } else { program.into() };
        let mut command = self.platform.node.host.command("env");
        command.arg("-C").arg(self.home.join("work")).args(["timeout", "--foreground", "300"]);
        command.arg(program).args(args.split(' '));
        command.env("HOME", &self.home).env("FLYNNRC", self.home.join("flynnrc"));
        command.env("GIT_TERMINAL_PROMPT", "0").stdin(Stdio::null());
        Ok(command)
    }

    /// Returns the output of a command that must succeed.
    pub(crate) fn run(&self, line: &str) -> anyhow::Result<String> {
        let output = self.command(line)?.output()?;
        let text =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{line}: {text}");
        Ok(text.into_owned())
    }

    pub(crate) fn is_refused(&self, line: &str, want: &str) -> anyhow::Result<()> {
        let output = self.command(line)?.output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && error.contains(want), "{line}: {error}");
        Ok(())
    }

    /// Starts a command, and returns it with its first line of output.
    fn start(&self, line: &str) -> anyhow::Result<(Child, String)> {
        let mut child = self.command(line)?.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut first = String::new();
        BufReader::new(child.stdout.as_mut().context("no pipe")?).read_line(&mut first)?;
        ensure!(!first.is_empty(), "{line}: {:?}", child.wait());
        Ok((child, first))
    }
}

fn admin(platform: &Platform, line: &str) -> anyhow::Result<String> {
    platform.flynn(&line.split(' ').collect::<Vec<_>>())
}

async fn wait_for_page(platform: &Platform, text: &str) -> anyhow::Result<()> {
    let url = format!("http://{APP}.{DOMAIN}/");
    until(text, async || platform.fetch(&url).is_ok_and(|page| page.contains(text))).await
}

#[test]
fn a_second_developer_gets_one_app() {
    on_platform("secondde1", async |platform| {
        admin(&platform, &format!("team create {TEAM}"))?;
        for app in [APP, OTHER] {
            platform.flynn(&["create", "--remote", "", "--team", TEAM, app])?;
        }
        admin(&platform, &format!("-a {APP} resource add postgres"))?;
        let developer = log_in(&platform)?;
        use_git(&developer).await?;
        use_registry(&developer).await?;
        check_limits(&developer).await?;
        remove(&developer).await?;
        for app in [APP, OTHER] {
            admin(&platform, &format!("-a {app} delete -y"))?;
        }
        admin(&platform, &format!("user remove -y {EMAIL}"))?;
        admin(&platform, &format!("team delete {TEAM}")).map(drop)
    });
}

fn log_in(platform: &Platform) -> anyhow::Result<Developer<'_>> {
    let link = admin(platform, &format!("user invite {EMAIL} --app {APP} --role deployer"))?;
    let developer = Developer { platform, home: platform.home().join("baker") };
    std::fs::create_dir_all(developer.home.join("work"))?;
    developer.run("git init --quiet --initial-branch=main")?;
    let password = developer.home.join("password");
    std::fs::write(&password, "flour, water and salt\n")?;
    let mut login = developer.command(&format!("flynn login --password-stdin {}", link.trim()))?;
    let output = login.stdin(File::open(password)?).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(developer)
}

/// Pushes with the remote that the login has added, and works with the result.
async fn use_git(developer: &Developer<'_>) -> anyhow::Result<()> {
    std::fs::write(developer.home.join("work/index.html"), "fresh bread")?;
    let settings =
        r#"{"deployment_strategy": "one-by-one", "scripts": {"release": "echo oven $((6*7))"}}"#;
    std::fs::write(developer.home.join("work/app.json"), settings)?;
    developer.run("git add --all")?;
    developer.run("git -c user.name=Someone -c user.email=someone@example.com commit -m first")?;
    let pushed = developer.run("git push flynn main")?;
    ensure!(pushed.contains("oven 42"), "{pushed}");
    wait_for_page(developer.platform, "fresh bread").await?;
    let releases = developer.run("flynn release")?;
    ensure!(releases.contains(EMAIL), "{releases}");
    let audit = admin(developer.platform, &format!("audit --app {APP}"))?;
    ensure!(audit.lines().any(|line| line.contains(EMAIL) && line.contains("Deploy")), "{audit}");
    developer.run(&format!("git clone --branch main https://git.{DOMAIN}/{APP}.git ../copy"))?;
    ensure!(developer.home.join("copy/index.html").exists());

    let has_log = async || developer.run("flynn log").is_ok_and(|log| log.contains("web"));
    until("the log has lines", has_log).await?;
    let answer = developer.run("flynn pg psql -- -Atc VALUES(6*7)")?;
    ensure!(answer.contains("42"), "{answer}");
    developer.run("flynn export -q -f ../export.tar")?;
    let parts = developer.run("tar -tf ../export.tar")?;
    ensure!(parts.contains("postgres.dump") && parts.contains(".layer"), "{parts}");
    Ok(())
}

async fn use_registry(developer: &Developer<'_>) -> anyhow::Result<()> {
    let token = developer.run(&format!("flynn token create ci --app {APP} --role deployer"))?;
    let token = token.lines().next().context("no token")?;
    let docker = Docker::new(token, APP)?;
    let layer = archive(&[("bin/test-apps", &std::fs::read(binaries()?.join("test-apps"))?)])?;
    docker.push("v1", std::slice::from_ref(&layer), "hello").await?.checked().await?;
    wait_for_page(developer.platform, "Hello from Flynn").await?;
    let digest = Digest::sha256(&layer);
    ensure!(docker.pull(&digest).await? == layer);
    let hidden = Docker::new(token, OTHER)?.pull(&digest).await.err();
    ensure!(hidden.is_some_and(|error| error.is_not_found()));
    Ok(())
}

async fn check_limits(developer: &Developer<'_>) -> anyhow::Result<()> {
    let apps = developer.run("flynn apps")?;
    ensure!(apps.contains(APP) && apps.lines().count() == 2, "{apps}");
    for app in [OTHER, "controller", "missing"] {
        developer.is_refused(&format!("flynn -a {app} env"), "not found")?;
        developer
            .is_refused(&format!("git push https://git.{DOMAIN}/{app}.git main"), "unknown app")?;
    }
    developer.is_refused("flynn resource add postgres", "role admin")?;
    developer.is_refused("flynn route add http bread.example.com", "role admin")?;

    // The team's database server counts with 1 GB.
    admin(developer.platform, &format!("quota set --team {TEAM} memory=3GB"))?;
    developer.is_refused("flynn scale web=3", "memory quota")?;
    developer.run("flynn run read /proc/self/status")?;
    let is_freed = async || {
        let quota = admin(developer.platform, &format!("-a {APP} quota")).unwrap_or_default();
        quota.lines().any(|line| line.split_whitespace().eq(["memory", "2GB", "3GB"]))
    };
    until("the exited job no longer counts", is_freed).await
}

/// Removes the developer's role while a log, a job and a tunnel are open.
#[expect(clippy::print_stdout, reason = "the test reports its measurements")]
async fn remove(developer: &Developer<'_>) -> anyhow::Result<()> {
    let (mut log, _) = developer.start("flynn log -f -n 1")?;
    let (mut run, _) = developer.start("flynn run signal")?;
    let (mut tunnel, url) = developer.start("flynn pg tunnel")?;
    let address = url.split_once('@').and_then(|(_, rest)| rest.split('/').next());
    let address = address.context("no address")?;
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    // PostgreSQL responds to a request for GSSAPI encryption with one byte.
    connection.write_all(&[0, 0, 0, 8, 4, 210, 22, 48])?;
    connection.read_exact(&mut [0])?;

    let began = Instant::now();
    let (ended, ends) = std::sync::mpsc::sync_channel(3);
    let streams: [(&str, Box<dyn Read + Send>); 3] = [
        ("log -f", Box::new(log.stdout.take().context("no pipe")?)),
        ("run", Box::new(run.stdout.take().context("no pipe")?)),
        ("tunnel", Box::new(connection)),
    ];
    for (name, mut stream) in streams {
        let ended = ended.clone();
        std::thread::spawn(move || {
            drop(std::io::copy(&mut stream, &mut std::io::sink()));
            ended.send((name, began.elapsed()))
        });
    }
    ensure!(ends.try_recv().is_err(), "a stream has ended before the removal");
    admin(developer.platform, &format!("-a {APP} access remove {EMAIL}"))?;
    println!("`flynn access remove` took {:?}", began.elapsed());
    for _ in 0..3 {
        let (name, after) =
            ends.recv_timeout(REVOCATION_BOUND).context("a stream is still open")?;
        println!("{name} ended {after:?} after the start of that command");
    }
    ensure!(!log.wait()?.success() && !run.wait()?.success());
    // The tunnel exits when its next connection is refused.
    let _next = TcpStream::connect(address);
    until("the tunnel exits", async || tunnel.try_wait().is_ok_and(|status| status.is_some()))
        .await?;
    developer.is_refused("git fetch flynn", "unknown app")?;
    developer.is_refused("flynn ps", "not found")
}
