//! The peer for a push: `buildah build` with a layer cache. No public registry is needed, because the base image is
//! the Debian layer of the platform's run stack.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use cluster_tests::{DOMAIN, Platform};

use super::{App, run, usage};
use crate::figures::children_cpu_time;
use crate::working_copy::WorkingCopy;

/// The base image's repository and tag in the platform's registry.
const BASE: &str = "dockerfile/base:1";
/// Package mirrors may need this machine's certificate authorities.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";
const NODE: &str = "ADD runtime.tar /
RUN ln -s /runtimes/node/*/bin/* /usr/local/bin/
ENV NODE_EXTRA_CA_CERTS=/etc/ssl/certs/ca-certificates.crt NPM_CONFIG_UPDATE_NOTIFIER=false";
const PYTHON: &str =
    "RUN apt-get update && apt-get install --yes --no-install-recommends python3-pip
ENV PIP_BREAK_SYSTEM_PACKAGES=1 PIP_CERT=/etc/ssl/certs/ca-certificates.crt";

pub(super) struct Buildah {
    dir: PathBuf,
}

pub(super) struct Build {
    pub(super) seconds: f64,
    pub(super) cpu: f64,
    /// The MB that all processes have written to files meanwhile.
    pub(super) written: f64,
}

impl Buildah {
    /// Creates an empty storage, and the base image in it.
    pub(super) fn new(platform: &Platform) -> anyhow::Result<Self> {
        let buildah = Self { dir: platform.home().join("buildah") };
        fs::create_dir_all(buildah.dir.join("tmp"))?;
        print!("{}", buildah.run(&["--version"])?);
        let cache = std::env::var("FLYNN_CACHE").context("FLYNN_CACHE is not set")?;
        let stack = harness::images::built(Path::new(&cache), "stack-run")?;
        let debian = stack.layers.first().context("the run stack has no layers")?;
        let container = buildah.run(&["from", "scratch"])?;
        let root = buildah.run(&["mount", container.trim()])?;
        let root = root.trim();
        run(Command::new("unsquashfs").args(["-force", "-no-xattrs", "-dest", root]).arg(debian))?;
        fs::copy(CA_BUNDLE, format!("{root}{CA_BUNDLE}"))?;
        buildah.run(&["commit", "--rm", container.trim(), &base_image()])?;
        Ok(buildah)
    }

    /// Pushes the base image to the platform's registry, and lets the app's builds pull it.
    pub(super) fn publish_base(&self, platform: &Platform, app: &str) -> anyhow::Result<()> {
        // buildah does not resolve names below .localhost.
        let instances: serde_json::Value =
            platform.node.get_json(1111, "/services/registry/instances")?;
        let address = instances[0]["addr"].as_str().context("no registry is registered")?;
        let login = format!("flynn:{}", platform.key()?);
        let target = format!("docker://{address}/{BASE}");
        self.run(&["push", "--tls-verify=false", "--creds", &login, &base_image(), &target])?;
        let variable = format!("BUILD_REGISTRY_AUTH={login}@images.{DOMAIN}");
        platform.flynn(&["-a", app, "env", "set", &variable]).map(drop)
    }

    /// Builds `localhost/runtime`, the base image with the app's language. Node.js is copied from the deployed app.
    pub(super) fn add_runtime(&self, platform: &Platform, app: App) -> anyhow::Result<()> {
        let context = tempfile::tempdir()?;
        let steps = match app {
            App::Express | App::Nextjs => {
                let tar = ["-a", app.name(), "run", "--", "tar", "--create", "/runtimes/node"];
                let archive = run(&mut platform.flynn_command(&tar)?)?;
                fs::write(context.path().join("runtime.tar"), archive)?;
                NODE
            }
            App::Django => PYTHON,
            App::Dockerfile => return Ok(()),
        };
        fs::write(context.path().join("Dockerfile"), format!("FROM {}\n{steps}\n", base_image()))?;
        self.build_image(context.path(), "localhost/runtime").map(drop)
    }

    /// Builds the working copy. With `is_cached`, the layers of an earlier build must be reused.
    pub(super) fn build(&self, work: &WorkingCopy, is_cached: bool) -> anyhow::Result<Build> {
        let cpu_time = || children_cpu_time().context("cannot read /proc/self/stat");
        let written = usage::written()?;
        let cpu = cpu_time()?;
        let begin = Instant::now();
        let output = self.build_image(&work.dir, &format!("localhost/{}", work.app))?;
        let seconds = begin.elapsed().as_secs_f64();
        let before_copy = output.split_once("COPY . .").context("no step copies the app")?.0;
        let steps = before_copy.matches("STEP ").count();
        // FROM and the copy itself are never cached.
        let is_warm = before_copy.matches("Using cache").count() + 2 == steps;
        ensure!(is_warm || !is_cached, "buildah did not use its cache: {output}");
        Ok(Build { seconds, cpu: cpu_time()? - cpu, written: usage::written()? - written })
    }

    /// Isolates commands as the platform's builds do. A `Containerfile`, which a push ignores, precedes a `Dockerfile`.
    fn build_image(&self, context: &Path, tag: &str) -> anyhow::Result<String> {
        let options = ["--layers", "--pull-never", "--isolation=chroot", "--network=host"];
        self.run(&[&["build"], &options[..], &["--tag", tag, &context.to_string_lossy()]].concat())
    }

    fn run(&self, args: &[&str]) -> anyhow::Result<String> {
        let mut command = Command::new("buildah");
        command.arg("--root").arg(self.dir.join("storage"));
        command.arg("--runroot").arg(self.dir.join("run"));
        command.arg("--storage-driver=overlay").args(args).env("TMPDIR", self.dir.join("tmp"));
        Ok(String::from_utf8_lossy(&run(&mut command)?).into_owned())
    }
}

fn base_image() -> String {
    format!("images.{DOMAIN}/{BASE}")
}
