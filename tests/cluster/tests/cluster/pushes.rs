//! `git push` through the router, with the certificate and key that `flynn cluster add` configured.

mod cuts;
mod rename;

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, bail, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};

/// A developer with a repository on the host.
struct Developer {
    dir: PathBuf,
    home: PathBuf,
}

impl Developer {
    /// Configures flynn and git for the cluster, and creates an app with a remote.
    fn new(platform: &Platform, app: &str) -> anyhow::Result<Self> {
        let line =
            platform.bootstrap_output.lines().find(|line| line.starts_with("flynn cluster add"));
        let line =
            line.with_context(|| format!("no cluster add in {}", platform.bootstrap_output))?;
        let words: Vec<_> = line.split(' ').skip(3).collect();
        platform.flynn(&[&["cluster", "add", "--force"], &words[..]].concat())?;
        let home = platform.home().to_owned();
        let developer = Self { dir: home.join(format!("work-{app}")), home };
        std::fs::create_dir_all(&developer.dir)?;
        developer.git(platform, &["init", "--quiet", "--initial-branch=master"])?;
        developer.git(platform, &["config", "user.name", "Person"])?;
        developer.git(platform, &["config", "user.email", "person@example.test"])?;
        developer.flynn(platform, &["create", app])?;
        Ok(developer)
    }

    fn command(&self, platform: &Platform, program: &str, args: &[&str]) -> std::process::Command {
        let mut command = platform.node.host.command("env");
        command.arg("-C").arg(&self.dir).arg(program).args(args).env("HOME", &self.home);
        command.env("FLYNNRC", self.home.join("flynnrc")).env("GIT_TERMINAL_PROMPT", "0");
        command.stdin(Stdio::null());
        command
    }

    fn flynn(&self, platform: &Platform, args: &[&str]) -> anyhow::Result<String> {
        let program = cluster_tests::binaries()?.join("flynn");
        let done = self.command(platform, &program.to_string_lossy(), args).output()?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    }

    fn git(&self, platform: &Platform, args: &[&str]) -> anyhow::Result<String> {
        let done = self.command(platform, "git", args).output()?;
        let output = String::from_utf8_lossy(&done.stdout) + String::from_utf8_lossy(&done.stderr);
        if !done.status.success() {
            bail!("git {args:?}: {output}");
        }
        Ok(output.into_owned())
    }

    /// A commit whose page says `text`.
    fn commit(&self, platform: &Platform, text: &str) -> anyhow::Result<()> {
        std::fs::write(self.dir.join("index.html"), format!("<p>{text}</p>\n"))?;
        self.git(platform, &["add", "--all"])?;
        self.git(platform, &["commit", "--quiet", "-m", text]).map(drop)
    }

    /// Pushes until it works: whatever was killed takes a moment to come back.
    async fn push_again(&self, platform: &Platform) -> anyhow::Result<String> {
        let mut last = Err(anyhow::anyhow!("not tried"));
        let pushed = until("a push works", async || {
            last = self.git(platform, &["push", "flynn", "master"]);
            last.is_ok()
        });
        let pushed = pushed.await;
        pushed.with_context(|| format!("{last:?}\n{}", platform.node.log()))?;
        last
    }
}

async fn until_page(platform: &Platform, url: &str, text: &str) -> anyhow::Result<()> {
    let mut last = String::new();
    let shown = until("the page shows what was pushed", async || {
        last = platform.fetch(url).unwrap_or_else(|error| error.to_string());
        last.contains(text)
    });
    let shown = shown.await;
    shown.with_context(|| format!("{text} is not in {last}\n{}", platform.node.log()))
}

#[test]
fn git_push_deploys() {
    on_platform("pushes1", async |platform| {
        let developer = Developer::new(&platform, "pushed")?;
        let remotes = developer.git(&platform, &["remote", "-v"])?;
        ensure!(remotes.contains(&format!("https://git.{DOMAIN}/pushed.git (push)")), "{remotes}");
        developer.commit(&platform, "first")?;
        let output = developer.git(&platform, &["push", "flynn", "master"]);
        let output = output.with_context(|| platform.node.log())?;
        for text in [
            "-----> Building pushed...",
            "-----> Static site app detected",
            "-----> Creating release...",
            "=====> Scaling initial release to web=1",
            "=====> Initial web job started",
            "=====> Application deployed",
            "* [new branch]      master -> master",
        ] {
            ensure!(output.contains(text), "{text} is not in {output}");
        }
        let page = format!("http://pushed.{DOMAIN}/");
        until_page(&platform, &page, "first").await?;

        developer.commit(&platform, "second")?;
        let output = developer.git(&platform, &["push", "flynn", "master"]);
        let output = output.with_context(|| platform.node.log())?;
        ensure!(output.contains("=====> Application deployed"), "{output}");
        until_page(&platform, &page, "second").await?;

        let refused = developer.git(&platform, &["push", "flynn", "master:other"]);
        let refused = format!("{:?}", refused.err().context("another branch was deployed")?);
        ensure!(refused.contains("must include a change to the master branch"), "{refused}");
        std::fs::remove_dir_all(developer.dir.join(".git/refs/remotes")).ok();
        let url = format!("https://git.{DOMAIN}/pushed.git");
        let stranger = ["-c", "credential.helper=", "ls-remote", &url];
        ensure!(developer.git(&platform, &stranger).is_err(), "no key was needed");
        keeps_and_rebuilds(&platform).await
    });
}

/// A first push whose release command lacks a variable starts when that is set, and can be built again.
async fn keeps_and_rebuilds(platform: &Platform) -> anyhow::Result<()> {
    let developer = Developer::new(platform, "retried")?;
    let settings = r#"{"scripts": {"release": "test -n \"$NEEDED\""}}"#;
    std::fs::write(developer.dir.join("app.json"), settings)?;
    developer.commit(platform, "kept page")?;
    let failed = format!("{:?}", developer.git(platform, &["push", "flynn", "master"]));
    ensure!(failed.contains("the build is kept"), "{failed}");
    developer.flynn(platform, &["env", "set", "NEEDED=1"])?;
    until_page(platform, &format!("http://retried.{DOMAIN}/"), "kept page").await?;
    let output = platform.flynn(&["-a", "pushed", "redeploy", "--rebuild"])?;
    ensure!(output.contains("=====> Application deployed"), "{output}");
    until_page(platform, &format!("http://pushed.{DOMAIN}/"), "second").await
}
