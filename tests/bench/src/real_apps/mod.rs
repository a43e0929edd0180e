//! The cost of a first push and of one-line changes, for the apps in `tests/bench/apps`. After each push, buildah
//! builds the same files.

mod buildah;
mod usage;

use std::ops::RangeInclusive;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, on_bare_host};

use self::buildah::Buildah;
use self::usage::{Cgroups, Storage};
use crate::figures::Series;
use crate::working_copy::{Push, WorkingCopy, configure_git};

/// Pause between two requests for the page. The old version renders each of them during the build.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Lock files have no package that was published later, so every run gets the same ones.
const LOCK_DATE: &str = "2027-01-04";
/// The apps' build scripts print this, followed by their user and system time.
const SCRIPT_TIME: &str = "build script CPU time: ";
const HEALTH_CHECK: &str = r#"{"healthchecks": {"web": [{"type": "startup", "path": "/"}]}}"#;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// How many pushes after the first
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Only these apps
    #[arg(long, value_delimiter = ',', default_value = "express,nextjs,django,dockerfile")]
    apps: Vec<App>,
    /// Report the storage again after this many minutes of garbage collection
    #[arg(long, value_name = "MINUTES")]
    wait: Option<u64>,
    /// Print the output of each push, with the time of each line
    #[arg(long)]
    verbose: bool,
}

#[derive(Clone, Copy, PartialEq, clap::ValueEnum)]
enum App {
    Express,
    Nextjs,
    Django,
    Dockerfile,
}

impl App {
    fn name(self) -> &'static str {
        match self {
            Self::Express => "express",
            Self::Nextjs => "nextjs",
            Self::Django => "django",
            Self::Dockerfile => "dockerfile",
        }
    }

    /// The file that each round changes.
    fn page(self) -> &'static str {
        match self {
            Self::Express => "server.ts",
            Self::Nextjs => "app/page.tsx",
            Self::Django => "project/urls.py",
            Self::Dockerfile => "public/index.html",
        }
    }

    /// The directory that the app's build script writes, if it has one.
    fn build_output(self) -> Option<&'static str> {
        match self {
            Self::Express => Some("dist"),
            Self::Nextjs => Some(".next"),
            Self::Django | Self::Dockerfile => None,
        }
    }
}

/// The label, value and unit of a measurement.
type Figure = (&'static str, f64, &'static str);

pub(crate) fn measure(options: &Options) {
    // The blob store must fit every push, even if each one stores all dependencies again.
    let database_disk = format!("{}GB", 4 + options.apps.len() * (options.rounds + 1) / 4);
    on_bare_host("bench", async |node| {
        node.import_platform()?;
        let env = [("DATABASE_DISK", database_disk.as_str())];
        let platform = &Platform::bootstrap_with_env(node, &[], &env).await?;
        configure_git(platform)?;
        let buildah = &Buildah::new(platform)?;
        let cgroups = &Cgroups::new(platform)?;
        for &app in &options.apps {
            let work = create_app(platform, buildah, app)?;
            Run { platform, buildah, cgroups, options, app, work }.report().await?;
        }
        Ok(())
    });
}

fn create_app(platform: &Platform, buildah: &Buildah, app: App) -> anyhow::Result<WorkingCopy> {
    let source = format!("tests/bench/apps/{}", app.name());
    let work = WorkingCopy::new(platform, app.name(), &source, app.page())?;
    std::fs::write(work.dir.join("app.json"), HEALTH_CHECK)?;
    std::fs::write(work.dir.join(".dockerignore"), ".git\n")?;
    match app {
        App::Express | App::Nextjs => {
            let mut npm = Command::new("npm");
            npm.args(["install", "--package-lock-only", "--before", LOCK_DATE]);
            npm.args(["--no-audit", "--no-fund", "--no-update-notifier"]);
            run(npm.current_dir(&work.dir))?;
        }
        App::Dockerfile => buildah.publish_base(platform, work.app)?,
        App::Django => {}
    }
    Ok(work)
}

/// The measurements of one app.
struct Run<'a> {
    platform: &'a Platform,
    buildah: &'a Buildah,
    cgroups: &'a Cgroups,
    options: &'a Options,
    app: App,
    work: WorkingCopy,
}

impl Run<'_> {
    async fn report(&self) -> anyhow::Result<()> {
        let name = self.work.app;
        self.report_rounds("first push", 0..=0).await?;
        let first = Storage::read(self.platform)?;
        self.report_rounds("small change", 1..=self.options.rounds).await?;
        let title = format!("{name}, growth by {} small changes", self.options.rounds);
        Storage::read(self.platform)?.print_growth(&title, &first);
        if let Some(minutes) = self.options.wait {
            tokio::time::sleep(Duration::from_secs(minutes * 60)).await;
            let title = format!("{title}, {minutes} minutes later");
            Storage::read(self.platform)?.print_growth(&title, &first);
        }
        if let Some(directory) = self.app.build_output() {
            let tar = ["-a", name, "run", "--", "tar", "--create", "--zstd", directory];
            let size = run(&mut self.platform.flynn_command(&tar)?)?.len();
            println!("{name}, the build script's output, compressed: {:.2} MB", size as f64 / 1e6);
        }
        self.platform.flynn(&["-a", name, "scale", "web=0"]).map(drop)
    }

    async fn report_rounds(
        &self,
        title: &str,
        rounds: RangeInclusive<usize>,
    ) -> anyhow::Result<()> {
        let mut rows: Vec<(&str, Series, &str)> = Vec::new();
        for round in rounds {
            for (index, (label, value, unit)) in self.round(round).await?.into_iter().enumerate() {
                if index == rows.len() {
                    rows.push((label, Series::default(), unit));
                }
                rows[index].1.add(value);
            }
        }
        for (label, series, unit) in rows {
            println!("{}, {title}, {label}: {}", self.work.app, series.summary(unit));
        }
        Ok(())
    }

    /// Pushes a change, and then builds it with buildah.
    async fn round(&self, round: usize) -> anyhow::Result<Vec<Figure>> {
        let platform = self.platform;
        let layers_before = usage::layer_megabytes(platform)?;
        let start = SystemTime::now();
        let before = self.cgroups.counters(platform)?;
        let push = self.work.push(platform, round, POLL_INTERVAL)?;
        let app_start = self.cgroups.until_idle().await?;
        let after = self.cgroups.counters(platform)?;
        let (blobs, caches) = usage::blobs_since(platform, start)?;
        let layers = usage::layer_megabytes(platform)? - layers_before;

        let seconds = |end: Instant| end.duration_since(push.begin).as_secs_f64();
        if self.options.verbose {
            for (line, time) in &push.lines {
                println!("{:7.2} {}", seconds(*time), line.trim_end());
            }
        }
        let response = seconds(push.first_response);
        let (_, exit) = push.lines.last().context("the push has no output")?;
        let build = after.build_cpu - before.build_cpu;
        let script = self.script_cpu(&push)?;
        if round == 0 {
            self.buildah.add_runtime(platform, self.app)?;
        }
        let peer = self.buildah.build(&self.work, round > 0)?;
        Ok(vec![
            ("until the new version responds", response, "s"),
            ("until the push returns", seconds(*exit), "s"),
            ("CPU time of the build jobs", build, "s"),
            ("CPU time of the app's build script", script, "s"),
            ("CPU time beyond the app's build script", build - script, "s"),
            ("CPU time of the platform", after.platform_cpu - before.platform_cpu, "s"),
            ("CPU time of the app's start", app_start, "s"),
            ("written", after.written - before.written, "MB"),
            ("stored in the blob store", blobs, "MB"),
            ("stored in the blob store, build caches only", caches, "MB"),
            ("stored in the host's layers", layers, "MB"),
            ("buildah, time", peer.seconds, "s"),
            ("buildah, CPU time", peer.cpu, "s"),
            ("buildah, written", peer.written, "MB"),
            (
                "until the new version responds, over buildah's time",
                response / peer.seconds,
                "times",
            ),
        ])
    }

    fn script_cpu(&self, push: &Push) -> anyhow::Result<f64> {
        if self.app.build_output().is_none() {
            return Ok(0.0);
        }
        let time = push.lines.iter().find_map(|(line, _)| parse_script_time(line));
        time.context("the build script did not print its CPU time")
    }
}

fn parse_script_time(line: &str) -> Option<f64> {
    let mut words = line.split_once(SCRIPT_TIME)?.1.split_whitespace();
    let mut number = || words.next()?.parse::<f64>().ok();
    Some(number()? + number()?)
}

/// Runs a command that must succeed, and returns its stdout.
fn run(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    let program = command.get_program().display().to_string();
    let done = command.output().with_context(|| format!("cannot start {program}"))?;
    ensure!(
        done.status.success(),
        "{program} failed: {}{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr)
    );
    Ok(done.stdout)
}

#[cfg(test)]
mod tests {
    use super::parse_script_time;

    #[test]
    fn the_script_time_is_not_read_from_the_echoed_command() {
        let echo = r#"remote: > bash -c 'TIMEFORMAT="build script CPU time: %U %S"; time tsc'"#;
        assert_eq!(parse_script_time(echo), None);
        assert_eq!(
            parse_script_time("remote:   build script CPU time: 1.500 0.250  \n"),
            Some(1.75)
        );
    }
}
