//! Deployments and previews from a private repository on a real Gitea.

mod gitea;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform, on_platform, until};
use serde_json::{Value, json};

use self::gitea::{Gitea, output};

const APP: &str = "forged";
const REPOSITORY: &str = "/repos/dev/site";
const PAGE: &str = "index.html";

#[test]
fn gitea_deploys_pushes_and_previews_pull_requests() {
    let Ok(program) = std::env::var("FLYNN_TEST_GITEA") else {
        // Written past the test harness, which captures `eprintln!`.
        let line = "\nskipped: FLYNN_TEST_GITEA is not set; script/fetch/gitea prints its value\n";
        return std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap();
    };
    on_platform("forges1", async |platform| {
        let gitea = Gitea::start(&program, platform.node.host.ip).await?;
        let network = gitea.host.ip.to_string();
        platform.flynn(&["cluster", "egress", "allow", &network])?;
        let test = Test { platform: &platform, gitea: &gitea };
        let done = async {
            test.connect_and_push().await?;
            test.pull_request().await?;
            test.fork().await
        };
        done.await.with_context(|| {
            let state = [&["forge"][..], &["preview"], &["build"]]
                .map(|args| test.flynn(APP, args).unwrap_or_default());
            let previews = test.flynn(APP, &["preview", "--json"]).unwrap_or_default();
            format!("{}\n{previews}\n{}", state.join("\n"), gitea.log())
        })?;
        platform.flynn(&["cluster", "egress", "remove", &network]).map(drop)
    });
}

struct Test<'a> {
    platform: &'a Platform,
    gitea: &'a Gitea,
}

impl Test<'_> {
    async fn connect_and_push(&self) -> anyhow::Result<()> {
        self.gitea.call("POST", "/user/repos", &json!({"name": "site", "private": true}))?;
        self.gitea.push("dev", "main", (PAGE, "first"))?;
        self.platform.flynn(&["create", "--remote", "", APP])?;
        self.flynn(APP, &["env", "set", "LIVE_KEY=secret"])?;
        self.flynn(APP, &["preview", "env", "set", "TEST_KEY=secret"])?;
        let url = format!("{}/dev/site", self.gitea.url);
        let connect = [
            "-a",
            APP,
            "forge",
            "connect",
            &url,
            "--branch",
            "main",
            "--type",
            "gitea",
            "--token-stdin",
        ];
        // Gitea records a pushed branch in the background.
        until("Gitea has the branch", async || self.get("/branches/main").is_ok()).await?;
        output(&mut self.platform.flynn_command(&connect)?, &self.gitea.token)?;

        let commit = self.gitea.push("dev", "main", (PAGE, "live"))?;
        let status = self.deployed(APP, &commit, "live").await?;
        let builds: Value = serde_json::from_str(&self.flynn(APP, &["build", "--json"])?)?;
        let link = format!(
            "https://dashboard.{DOMAIN}/apps/{APP}/builds/{}",
            builds[0]["id"].as_str().unwrap_or_default()
        );
        ensure!(
            status["target_url"] == link && status["context"] == "flynn/forged",
            "{status} {link}"
        );
        Ok(())
    }

    async fn pull_request(&self) -> anyhow::Result<()> {
        let preview = "forged-pr-1";
        let commit = self.gitea.push("dev", "fix", ("app.json", r#"{"addons": ["postgres"]}"#))?;
        self.open("fix").await?;
        self.deployed(preview, &commit, "live").await?;
        let commit = self.gitea.push("dev", "fix", (PAGE, "fixed"))?;
        self.deployed(preview, &commit, "fixed").await?;
        ensure!(self.page(APP) == "live");
        let env = self.flynn(preview, &["env"])?;
        ensure!(
            env.contains("TEST_KEY=") && env.contains("DATABASE_URL=") && !env.contains("LIVE_KEY"),
            "{env}"
        );

        // The preview reaches its database, but not the job that the app itself reaches.
        let find = "ip=$(getent hosts forged-web.discoverd | cut -d' ' -f1) && : </dev/tcp/$ip/8080 && echo $ip";
        let job = self.flynn(APP, &["run", "bash", "-c", find])?;
        let probe = format!(
            ": </dev/tcp/$PGHOST/5432 && echo database; timeout 2 bash -c ': </dev/tcp/{}/8080' || echo isolated",
            job.trim().parse::<std::net::Ipv4Addr>()?
        );
        let reached = self.flynn(preview, &["run", "bash", "-c", &probe])?;
        ensure!(reached == "database\nisolated\n", "{reached}");

        self.gitea.call("PATCH", &format!("{REPOSITORY}/pulls/1"), &json!({"state": "closed"}))?;
        until("the preview is deleted", async || !self.has_app(preview)).await
    }

    async fn fork(&self) -> anyhow::Result<()> {
        let preview = "forged-pr-2";
        self.gitea.call("POST", "/orgs", &json!({"username": "guest"}))?;
        self.gitea.call(
            "POST",
            &format!("{REPOSITORY}/forks"),
            &json!({"organization": "guest"}),
        )?;
        let commit = self.gitea.push("guest", "idea", (PAGE, "reviewed"))?;
        self.open("guest:idea").await?;
        self.awaits_approval(&commit).await?;
        ensure!(!self.has_app(preview));
        self.flynn(APP, &["preview", "approve", "2", &commit])?;
        // This races with the build, which must fetch the approved commit in either case.
        let unreviewed = self.gitea.push("guest", "idea", (PAGE, "unreviewed"))?;
        self.deployed(preview, &commit, "reviewed").await?;
        self.awaits_approval(&unreviewed).await?;
        let env = self.flynn(preview, &["env"])?;
        ensure!(!env.contains("_KEY") && self.page(preview) == "reviewed", "{env}");

        self.flynn(APP, &["delete", "--yes"])?;
        until("the preview is deleted with its app", async || !self.has_app(preview)).await?;
        let left = [self.get("/hooks")?, self.get("/keys")?];
        ensure!(left == [json!([]), json!([])], "{left:?}");
        Ok(())
    }

    async fn open(&self, head: &str) -> anyhow::Result<()> {
        let (path, body) = (
            format!("{REPOSITORY}/pulls"),
            json!({"head": head, "base": "main", "title": "<b>$(id)"}),
        );
        until("Gitea opens the pull request", async || {
            self.gitea.call("POST", &path, &body).is_ok()
        })
        .await
    }

    /// Waits for the commit's final status, and returns it.
    async fn deployed(&self, app: &str, commit: &str, page: &str) -> anyhow::Result<Value> {
        let mut status = Value::Null;
        let finished = until("the commit has a final status", async || {
            status = self.status(commit);
            status["status"].as_str().is_some_and(|state| state != "pending")
        });
        finished.await?;
        ensure!(
            status["status"] == "success",
            "{status}\n{}",
            self.flynn(app, &["build"]).unwrap_or_default()
        );
        until("the page is served", async || self.page(app) == page).await?;
        Ok(status)
    }

    async fn awaits_approval(&self, commit: &str) -> anyhow::Result<()> {
        let is_waiting =
            |status: Value| status["description"].as_str().is_some_and(|it| it.contains("approve"));
        until("the commit waits for approval", async || is_waiting(self.status(commit))).await
    }

    fn status(&self, commit: &str) -> Value {
        self.get(&format!("/commits/{commit}/status")).unwrap_or_default()["statuses"][0].clone()
    }

    fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.gitea.call("GET", &format!("{REPOSITORY}{path}"), &Value::Null)
    }

    fn page(&self, app: &str) -> String {
        self.platform.fetch(&format!("http://{app}.{DOMAIN}/")).unwrap_or_default()
    }

    fn has_app(&self, app: &str) -> bool {
        self.platform.flynn(&["apps"]).map_or(true, |apps| apps.contains(app))
    }

    fn flynn(&self, app: &str, args: &[&str]) -> anyhow::Result<String> {
        self.platform.flynn(&[&["-a", app], args].concat())
    }
}
