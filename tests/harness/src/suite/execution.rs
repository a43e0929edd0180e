//! Runs one test in a sandbox, judges its output, and keeps the log and the result.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use super::SHARED_ENV;
use super::cpu_clock::CpuClock;
use super::selection::Test;
use crate::sandbox;

/// A test prints this if a download that it needs is missing.
const SKIPPED: &str = "skipped: ";
/// A test prints this if the machine lacks a feature, such as IPv6.
const UNSUPPORTED: &str = "unsupported: ";
/// After this many seconds, a test is considered hung. On slow CPUs, the controller's tests take about half of that.
const TIME_LIMIT: &str = "3600";
const EXCERPT_LINES: usize = 120;

/// The output of each test's latest run, and a second file if it passed.
pub(super) struct Logs(PathBuf);

#[derive(Serialize, Deserialize)]
pub(super) struct Pass {
    /// Whether it skipped nothing for lack of a download.
    pub(super) is_complete: bool,
    pub(super) cpu_seconds: Option<u32>,
}

impl Logs {
    pub(super) fn open(directory: &Path) -> anyhow::Result<Self> {
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(Self(directory.to_owned()))
    }

    pub(super) fn directory(&self) -> &Path {
        &self.0
    }

    fn path(&self, name: &str, extension: &str) -> PathBuf {
        // Archives and other systems do not accept colons in file names.
        self.0.join(format!("{}.{extension}", name.replace("::", ".").replace('/', ".")))
    }

    pub(super) fn passed(&self, name: &str) -> Option<Pass> {
        serde_json::from_slice(&std::fs::read(self.path(name, "passed")).ok()?).ok()
    }

    pub(super) fn remove(&self, name: &str) -> std::io::Result<()> {
        ["passed", "log"].iter().try_for_each(|extension| {
            match std::fs::remove_file(self.path(name, extension)) {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
                result => result,
            }
        })
    }

    fn output(&self, name: &str) -> String {
        let bytes = std::fs::read(self.path(name, "log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// What failed and where its output is, as the last lines of a run show it.
    pub(super) fn describe_failure(&self, name: &str, outcome: &Outcome) -> String {
        let tests = outcome.failed_tests.iter().map(|test| format!("  test: {test}\n"));
        let log = self.path(name, "log");
        format!("{}\n{}  log: {}\n", outcome.line(name), String::from_iter(tests), log.display())
    }

    /// The output from the first panic on, or else its end.
    pub(super) fn excerpt(&self, name: &str) -> String {
        let output = self.output(name);
        let lines: Vec<_> = output.lines().filter(|line| !line.ends_with(" ... ok")).collect();
        let end = lines.len().saturating_sub(EXCERPT_LINES);
        let panic = lines.iter().position(|line| line.contains(" panicked at "));
        let shown = lines.iter().skip(panic.map_or(end, |panic| panic.min(end)));
        let shown = shown.take(EXCERPT_LINES).map(|line| line.chars().take(500).collect());
        shown.collect::<Vec<String>>().join("\n")
    }
}

#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) failure: Option<String>,
    pub(super) passed: u32,
    failed: u32,
    failed_tests: Vec<String>,
    /// The lines in which tests report what they left out.
    pub(super) omissions: Vec<String>,
    pub(super) cpu_seconds: Option<u32>,
    seconds: u64,
}

impl Outcome {
    fn judge(status: ExitStatus, output: &str, is_scenario: bool, skips_fail: bool) -> Self {
        // Earlier results are those of child processes.
        let result = output.lines().rev().find(|line| line.starts_with("test result: "));
        let count = |label: &str| {
            let (before, _) = result?.split_once(label)?;
            before.rsplit(' ').next()?.parse().ok()
        };
        let omissions = output.lines().filter_map(omission).map(str::to_owned).collect();
        let (passed, failed) = (count(" passed;").unwrap_or(0), count(" failed;").unwrap_or(0));
        let failed_tests = if failed == 0 { Vec::new() } else { failed_tests(output) };
        let outcome = Self { passed, failed, failed_tests, omissions, ..Self::default() };
        let failure = if !status.success() {
            Some(status.to_string())
        } else if result.is_none() {
            Some("it exited before all tests had run".to_owned())
        } else if is_scenario && passed != 1 {
            Some("its program has no test with this name".to_owned())
        } else if skips_fail && outcome.has_skipped() {
            Some("continuous integration allows no skipped tests".to_owned())
        } else {
            None
        };
        Self { failure, ..outcome }
    }

    fn has_skipped(&self) -> bool {
        self.omissions.iter().any(|line| line.starts_with(SKIPPED))
    }

    pub(super) fn failures(&self) -> u32 {
        self.failed.max(self.failure.is_some().into())
    }

    pub(super) fn line(&self, name: &str) -> String {
        let cpu = self.cpu_seconds.map_or("?".to_owned(), |seconds| seconds.to_string());
        let times = format!("{:4} s {cpu:>4} CPU s", self.seconds);
        match &self.failure {
            None => format!("ok     {times}  {name}"),
            Some(cause) => format!("FAILED {times}  {name}: {cause}"),
        }
    }
}

/// The names that libtest lists before its result. The line that ends a test is no use, because output can interrupt it.
fn failed_tests(output: &str) -> Vec<String> {
    let list = output.rsplit_once("\nfailures:\n").map_or("", |(_, list)| list);
    list.lines().map_while(|line| line.strip_prefix("    ")).map(str::to_owned).collect()
}

/// The report of a skipped test in this line. It can follow the unfinished line in which the harness names a test.
fn omission(line: &str) -> Option<&str> {
    let text = line.split_once(" ... ").filter(|_| line.starts_with("test "));
    let text = text.map_or(line, |(_, text)| text).trim_start_matches("ok");
    (text.starts_with(SKIPPED) || text.starts_with(UNSUPPORTED)).then_some(text)
}

pub(super) struct Runner<'a> {
    pub(super) logs: &'a Logs,
    pub(super) shared: &'a Path,
    pub(super) skips_fail: bool,
}

impl Runner<'_> {
    pub(super) fn run(&self, test: &Test) -> Outcome {
        let failed = |error| Outcome { failure: Some(format!("{error:#}")), ..Outcome::default() };
        self.try_run(test).unwrap_or_else(failed)
    }

    fn try_run(&self, test: &Test) -> anyhow::Result<Outcome> {
        let log =
            File::create(self.logs.path(&test.name, "log")).context("cannot create the log")?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("sandbox").arg(&test.program.executable).args(&test.arguments);
        command.current_dir(&test.program.directory).env(SHARED_ENV, self.shared);
        if std::env::var_os(sandbox::LIMIT_ENV).is_none() {
            command.env(sandbox::LIMIT_ENV, TIME_LIMIT);
        }
        let mut hosts = test.downloads.clone();
        hosts.extend(std::env::var(sandbox::downloads::HOSTS_ENV));
        command.env(sandbox::downloads::HOSTS_ENV, hosts.join(","));
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        sandbox::kill_with_parent(&mut command);
        sandbox::give_own_cpu_share(&mut command);
        let (started, clock) = (Instant::now(), CpuClock::start());
        let status = command.status().context("cannot start the sandbox")?;

        let output = self.logs.output(&test.name);
        let mut outcome = Outcome::judge(status, &output, test.is_scenario, self.skips_fail);
        let cpu_time = clock.and_then(|clock| clock.elapsed());
        outcome.cpu_seconds = cpu_time.map(|time| time.as_secs_f64().round() as u32);
        outcome.seconds = started.elapsed().as_secs();
        if outcome.failure.is_none() {
            let pass =
                Pass { is_complete: !outcome.has_skipped(), cpu_seconds: outcome.cpu_seconds };
            let pass = serde_json::to_vec(&pass)?;
            std::fs::write(self.logs.path(&test.name, "passed"), pass)?;
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;

    fn result(passed: u32) -> String {
        format!("test result: ok. {passed} passed; 0 failed; 0 ignored\n")
    }

    fn fails(output: &str, is_scenario: bool, is_ci: bool) -> bool {
        Outcome::judge(ExitStatus::default(), output, is_scenario, is_ci).failure.is_some()
    }

    #[test]
    fn a_missing_download_fails_only_in_continuous_integration() {
        for line in [
            "skipped: no etcd\n",
            "test a ... skipped: no etcd\n",
            "test a ... okskipped: no etcd\n",
        ] {
            let output = line.to_owned() + &result(1);
            assert!(fails(&output, false, true) && !fails(&output, false, false), "{line}");
        }
        for line in ["unsupported: no IPv6\n", "drill: skipped: redis\n"] {
            assert!(!fails(&(line.to_owned() + &result(1)), false, true), "{line}");
        }
    }

    #[test]
    fn a_failure_is_described_with_its_tests_and_its_log() {
        let output = "test a::one ... FAILED\ntest two ... some output\nFAILED\n\nfailures:\n\n\
            ---- a::one stdout ----\n    an indented message\n\nfailures:\n    a::one\n    two\n\n\
            test result: FAILED. 5 passed; 2 failed; 0 ignored\n";
        let outcome = Outcome::judge(ExitStatus::from_raw(101 << 8), output, false, false);

        assert_eq!(
            Logs("/logs".into()).describe_failure("cli/flynn", &outcome),
            "FAILED    0 s    ? CPU s  cli/flynn: exit status: 101\n  test: a::one\n  test: two\n  \
             log: /logs/cli.flynn.log\n"
        );
    }

    #[test]
    fn a_process_that_did_not_run_its_tests_fails() {
        assert!(fails(&result(0), true, false) && !fails(&result(0), false, false));
        assert!(fails("running 3 tests\n", false, false));
        let killed = Outcome::judge(ExitStatus::from_raw(libc::SIGKILL), &result(2), false, false);
        assert_eq!((killed.passed, killed.failures()), (2, 1));
    }
}
