//! A bootstrapped platform on one host, with a `flynn` command that knows it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use controller_api::{Job, JobState, META_APP_NAME};

use crate::node::{Node, binaries, on_bare_host, on_empty_host, on_host_with_disk, retry};

/// The domain of every test platform.
pub const DOMAIN: &str = "flynn.localhost";

/// A client of a component such as `images` through the router, which refuses plain HTTP for it. The certificate is not
/// verified, because the test's own network has no other server.
pub fn routed_client(component: &str, key: &str) -> anyhow::Result<kit_http::Client> {
    Ok(routed(component, key).build()?)
}

/// [`routed_client`] for the controller's API, with the retries of its usual client.
pub fn controller_client(key: &str) -> anyhow::Result<controller_api::Client> {
    let http = routed("controller", key).retry_for(Duration::from_secs(10)).build()?;
    Ok(controller_api::Client::from_http(http))
}

fn routed(component: &str, key: &str) -> kit_http::ClientBuilder {
    let builder = kit_http::Client::builder(&format!("https://{component}.{DOMAIN}"));
    builder.tls(kit_tls::client_config_unverified()).key(key)
}

/// The platform of one host.
#[derive(Debug)]
pub struct Platform {
    /// The host it runs on.
    pub node: Node,
    /// The stdout of `flynn-host bootstrap`.
    pub bootstrap_output: String,
    pub(crate) home: PathBuf,
}

/// [`on_platform`] with the default minimum uptime, for measurements and for faults during a deployment.
pub fn on_default_platform(
    id: &str,
    test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send,
) {
    on_bare_host(id, async |node| {
        node.import_platform()?;
        test(Platform::bootstrap_with(node, &[]).await?).await
    });
}

/// Runs `test` on a platform of its own.
pub fn on_platform<F, T>(id: &str, test: F)
where
    F: FnOnce(Platform) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_bare_host(id, async |node| test(Platform::bootstrap(node).await?).await);
}

/// [`on_platform`] on a [host with a disk](on_host_with_disk), which a power cut needs.
pub fn on_platform_with_disk<F, T>(id: &str, test: F)
where
    F: FnOnce(Platform) -> T + Send,
    T: Future<Output = anyhow::Result<()>>,
{
    on_host_with_disk(id, async |node| test(Platform::bootstrap(node).await?).await);
}

/// Runs `test` on the platform that `flynn-host install` sets up on an empty host. `configure` adds options and
/// variables to that command.
pub fn on_installed_platform(
    id: &str,
    configure: impl FnOnce(&mut Command) + Send,
    test: impl AsyncFnOnce(Platform) -> anyhow::Result<()> + Send,
) {
    on_empty_host(id, async |node| {
        // Otherwise the installer would use the service manager of the machine that runs the tests.
        if Path::new("/run/systemd/system").exists() {
            node.host.run(&["mount", "-t", "tmpfs", "tmpfs", "/run/systemd"])?;
        }
        node.import_platform()?;
        let (home, no_images) = (node.host.dir.join("home"), node.host.dir.join("images"));
        [&home, &no_images].into_iter().try_for_each(std::fs::create_dir)?;
        let mut install = node.operator(&["install", "--yes", "--data-dir"])?;
        install.arg(node.data_dir()).arg("--images").arg(no_images);
        install.env("HOME", &home).env("FLYNNRC", home.join("flynnrc"));
        install.env("FLYNN_HOST_CONFIG", node.host.dir.join("host.json"));
        configure(&mut install);
        let prefix = std::env::var(harness::sandbox::PREFIX_ENV)?;
        install.args(["--", "--id", id, "--cgroup-prefix", &format!("{prefix}-{id}")]);
        let done = install.output()?;
        let output = [done.stdout, done.stderr].concat();
        let bootstrap_output = String::from_utf8_lossy(&output).into_owned();
        ensure!(done.status.success(), "the installation failed: {bootstrap_output}");
        test(Platform { node, bootstrap_output, home }).await
    });
}

impl Platform {
    /// Imports the system images and bootstraps a bare host, with a minimum uptime of 1 s.
    pub async fn bootstrap(node: Node) -> anyhow::Result<Self> {
        node.import_platform()?;
        Self::bootstrap_with_env(node, &[], &[("MIN_UPTIME", "1")]).await
    }

    /// Bootstraps a host that has the system images, with more options and the default minimum uptime.
    pub async fn bootstrap_with(node: Node, options: &[&str]) -> anyhow::Result<Self> {
        Self::bootstrap_with_env(node, options, &[]).await
    }

    /// [`bootstrap_with`](Self::bootstrap_with), with more variables for the command.
    pub async fn bootstrap_with_env(
        node: Node,
        options: &[&str],
        env: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let mut command = node.flynn_host(&["bootstrap", "--job-timeout", "120", "--data-dir"])?;
        command.arg(node.data_dir()).args(options).env("CLUSTER_DOMAIN", DOMAIN);
        // Tests behave the same on kernels with and without WireGuard. Versions before 0.4.0 lack the option.
        let help = crate::cluster::printed(&mut node.flynn_host(&["bootstrap", "--help"])?)?;
        command
            .args(Some("--no-encryption").filter(|option| help.contains(option)))
            .env("MIN_UPTIME", "")
            .envs(env.iter().copied());
        let done = tokio::task::spawn_blocking(move || command.output()).await??;
        let bootstrap_output = String::from_utf8_lossy(&done.stdout).into_owned();
        if !done.status.success() {
            let errors = String::from_utf8_lossy(&done.stderr);
            bail!("bootstrap failed: {bootstrap_output}\n{errors}\n{}", node.log());
        }
        let home = node.host.dir.join("home");
        std::fs::create_dir_all(&home)?;
        let platform = Self { node, bootstrap_output, home };
        platform.add_cluster()?;
        Ok(platform)
    }

    /// The printed `flynn cluster add` line, without touching git's settings.
    pub(crate) fn add_cluster(&self) -> anyhow::Result<()> {
        let line = self.bootstrap_output.lines().find(|line| line.starts_with("flynn cluster add"));
        let line = line.with_context(|| format!("no cluster add in {}", self.bootstrap_output))?;
        let mut words: Vec<_> = line.split(' ').skip(1).collect();
        words.insert(2, "--no-git");
        self.flynn(&words).map(drop)
    }

    /// The `flynn` command with these arguments, to be started by the caller.
    pub fn flynn_command(&self, args: &[&str]) -> anyhow::Result<Command> {
        let mut command = self.node.host.command(binaries()?.join("flynn"));
        command.args(args).env("HOME", &self.home).env("FLYNNRC", self.home.join("flynnrc"));
        Ok(command)
    }

    /// Runs `flynn`, which must succeed, and returns its stdout.
    pub fn flynn(&self, args: &[&str]) -> anyhow::Result<String> {
        let done = self.flynn_command(args)?.output()?;
        let text = String::from_utf8_lossy(&done.stdout).into_owned();
        if !done.status.success() {
            let errors = String::from_utf8_lossy(&done.stderr);
            bail!("flynn {args:?}: {text}{errors}\n{}", self.node.log());
        }
        Ok(text)
    }

    /// Runs SQL in an app's database and returns one row per line.
    pub fn sql(&self, app: &str, text: &str) -> anyhow::Result<String> {
        Ok(self.flynn(&["-a", app, "pg", "psql", "--", "-At", "-c", text])?.trim().to_owned())
    }

    /// An app with a release of the imported image `test-apps` that has these process types.
    pub async fn app(&self, name: &str, processes: &serde_json::Value) -> anyhow::Result<()> {
        self.flynn(&["create", "--remote", "", name])?;
        let artifact = self.node.client.images().await?.remove("test-apps").context("no image")?;
        let uri = artifact["uri"].as_str().context("an artifact has a URI")?;
        let file = self.home.join(format!("{name}.json"));
        std::fs::write(&file, serde_json::json!({ "processes": processes }).to_string())?;
        self.flynn(&["-a", name, "release", "add", "-f", &file.to_string_lossy(), uri])?;
        Ok(())
    }

    /// Waits until `flynn ps` lists exactly the app's jobs on this host, and all are up. After a boot, an app responds
    /// before the controller and the scheduler do.
    pub async fn until_jobs_are_recorded(&self, app: &str) -> anyhow::Result<()> {
        let compare = async || {
            let listed = self.flynn(&["-a", app, "ps", "--json"])?;
            let records: Vec<Job> = serde_json::from_str(&listed)?;
            ensure!(records.iter().all(|job| job.state == Some(JobState::Up)), "{listed}");
            let recorded = BTreeSet::from_iter(records.into_iter().filter_map(|job| job.id));
            let mut jobs = self.node.client.active_jobs().await?;
            jobs.retain(|_, it| it.job.meta(META_APP_NAME) == Some(app) && !it.status.has_ended());
            ensure!(!jobs.is_empty() && jobs.keys().eq(&recorded), "{:?}: {listed}", jobs.keys());
            Ok(())
        };
        retry("the controller lists the host's jobs", compare).await
    }

    /// A page, fetched on the host; anything but a success is an error.
    pub fn fetch(&self, url: &str) -> anyhow::Result<String> {
        self.node.get(url)
    }

    /// The key of the cluster.
    pub fn key(&self) -> anyhow::Result<String> {
        let line = self.bootstrap_output.lines().find(|line| line.starts_with("flynn cluster add"));
        let key = line.and_then(|line| line.split(' ').next_back());
        key.map(str::to_owned).with_context(|| format!("no key in {}", self.bootstrap_output))
    }

    /// The home directory of the test user.
    pub fn home(&self) -> &Path {
        &self.home
    }
}
