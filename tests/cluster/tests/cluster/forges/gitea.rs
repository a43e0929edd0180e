//! A Gitea server on a host outside the cluster, with a working copy to push from.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::process::{Command, Stdio};

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, until};
use harness::hosts::{Host, Hosts};
use serde_json::Value;

/// A tmpfs in the host's mount namespace. Gitea does not run as root, and cannot enter the host's directory.
const HOME: &str = "/mnt";
const UNPRIVILEGED: [&str; 4] = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"];

pub(super) struct Gitea {
    pub(super) host: Host,
    pub(super) url: String,
    /// Of the user `dev`.
    pub(super) token: String,
}

impl Gitea {
    /// Its webhooks reach only the platform at this address.
    pub(super) async fn start(program: &str, platform: Ipv4Addr) -> anyhow::Result<Self> {
        let host = Hosts::in_sandbox()?.add("gitea")?;
        let (ip, hosts) = (host.ip, host.dir.join("hosts"));
        fs::write(&hosts, format!("127.0.0.1 localhost\n{platform} dashboard.{DOMAIN}\n"))?;
        output(host.command("mount").arg("--bind").arg(&hosts).arg("/etc/hosts"), "")?;
        output(
            host.command("mount").args(["-t", "tmpfs", "-o", "uid=65534,mode=755", "tmpfs", HOME]),
            "",
        )?;
        // The repository or the cache may be in a directory that only root can enter.
        let binary = format!("{HOME}/gitea");
        output(host.command("touch").arg(&binary), "")?;
        output(host.command("mount").args(["--bind", program, &binary]), "")?;
        let mut gitea = Self { host, url: format!("http://{ip}:3000"), token: String::new() };
        let config = format!(
            "RUN_USER = nobody\n\
             [server]\nHTTP_ADDR = {ip}\nDOMAIN = {ip}\nROOT_URL = http://{ip}:3000/\nOFFLINE_MODE = true\n\
             START_SSH_SERVER = true\nBUILTIN_SSH_SERVER_USER = git\nSSH_PORT = 2222\nSSH_SERVER_HOST_KEYS = {HOME}/host_key\n\
             [database]\nDB_TYPE = sqlite3\nSQLITE_JOURNAL_MODE = WAL\nSQLITE_TIMEOUT = 20000\n\
             [security]\nINSTALL_LOCK = true\n[oauth2]\nENABLED = false\n[actions]\nENABLED = false\n\
             [cron]\nENABLED = false\n[cron.update_checker]\nENABLED = false\n[log]\nLEVEL = Warn\n\
             [webhook]\nALLOWED_HOST_LIST = {platform}/32\nSKIP_TLS_VERIFY = true\nDELIVER_TIMEOUT = 60\n"
        );
        gitea.run(&["tee", "app.ini"], &config)?;
        gitea.run(&["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", "host_key"], "")?;
        let config = format!("{HOME}/app.ini");
        gitea.run(&[&binary, "-c", &config, "migrate"], "")?;
        let user = "admin user create --username dev --email dev@example.com --random-password --must-change-password=false --access-token";
        let created = gitea.run(
            &[&[binary.as_str(), "-c", &config], &user.split(' ').collect::<Vec<_>>()[..]].concat(),
            "",
        )?;
        let is_token =
            |word: &&str| word.len() == 40 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        gitea.token =
            created.split_whitespace().find(is_token).with_context(|| created.clone())?.to_owned();
        let log = File::create(gitea.host.dir.join("gitea.log"))?;
        let mut server = gitea.command(&["setsid", "--fork", &binary, "-c", &config, "web"]);
        ensure!(
            server.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).status()?.success()
        );
        let started =
            until("Gitea responds", async || gitea.call("GET", "/user", &Value::Null).is_ok())
                .await;
        started.with_context(|| gitea.log())?;
        gitea.git(&["init", "-q", "-b", "main", "work"], HOME)?;
        Ok(gitea)
    }

    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> anyhow::Result<Value> {
        let (url, token) =
            (format!("{}/api/v1{path}", self.url), format!("Authorization: token {}", self.token));
        let mut args =
            vec!["curl", "-sS", "--fail-with-body", "-m", "60", "-X", method, "-H", &token, &url];
        args.extend(if body.is_null() { &[][..] } else { &["--json", "@-"] });
        let input = if body.is_null() { String::new() } else { body.to_string() };
        Ok(serde_json::from_str(&self.run(&args, &input)?).unwrap_or_default())
    }

    /// Commits a file, pushes to a branch of `OWNER/site`, and returns the commit.
    pub(super) fn push(
        &self,
        owner: &str,
        branch: &str,
        (file, text): (&str, &str),
    ) -> anyhow::Result<String> {
        self.run(&["tee", &format!("work/{file}")], text)?;
        let url = self.url.replace("://", &format!("://dev:{}@", self.token));
        self.git(&["add", "."], "work")?;
        self.git(&["commit", "-qm", file], "work")?;
        self.git(
            &[
                "push",
                "-q",
                &format!("{url}/{owner}/site.git"),
                &format!("HEAD:refs/heads/{branch}"),
            ],
            "work",
        )?;
        Ok(self.git(&["rev-parse", "HEAD"], "work")?.trim().to_owned())
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.host.dir.join("gitea.log")).unwrap_or_default()
    }

    fn git(&self, args: &[&str], directory: &str) -> anyhow::Result<String> {
        self.run(
            &[
                &[
                    "git",
                    "-C",
                    directory,
                    "-c",
                    "user.name=dev",
                    "-c",
                    "user.email=dev@example.com",
                ],
                args,
            ]
            .concat(),
            "",
        )
    }

    fn run(&self, args: &[&str], input: &str) -> anyhow::Result<String> {
        output(&mut self.command(args), input)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.host.command("env");
        command.args([
            "-i",
            "-C",
            HOME,
            "PATH=/usr/bin:/bin",
            "USER=nobody",
            &format!("HOME={HOME}"),
        ]);
        command.args(UNPRIVILEGED).args(args);
        command
    }
}

/// Runs a command that must succeed, and returns its stdout.
pub(super) fn output(command: &mut Command, input: &str) -> anyhow::Result<String> {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    child.stdin.take().context("no stdin")?.write_all(input.as_bytes())?;
    let done = child.wait_with_output()?;
    let [out, err] =
        [done.stdout, done.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    ensure!(done.status.success(), "{command:?}: {out}{err}");
    Ok(out)
}
