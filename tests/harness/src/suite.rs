//! Runs test programs and scenarios, each in its own sandbox, and records what they cost.
//!
//! A *scenario* is a test that `tests/scenarios.toml` lists. It runs alone in its process, and is left out when its program
//! runs. The default tier consists of all programs and the core scenarios; the full tier has all scenarios.

pub(crate) mod costs;
mod cpu_clock;
mod execution;
mod queue;
pub(crate) mod scenarios;
mod selection;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use clap::Args;

use self::costs::Costs;
use self::execution::{Logs, Outcome, Runner};
use self::selection::{Program, Test};
use crate::sweep;

/// A directory that all tests of a run can use, and that is removed afterwards.
pub const SHARED_ENV: &str = "FLYNN_TEST_SHARED";
/// The file beside the logs with which `script/test` ends its output, after it has added the failed lints.
const FAILURES: &str = "failures.txt";

// A doc comment would replace the help text of the command.
#[derive(Debug, Args)]
pub struct Options {
    /// The JSON messages of the cargo command that built the tests
    #[arg(long)]
    build_messages: PathBuf,
    /// Leave out all scenarios
    #[arg(long, conflicts_with = "full")]
    quick: bool,
    /// Include the scenarios that are not in the core
    #[arg(long)]
    full: bool,
    /// Leave out the tests that have a passed result in the logs
    #[arg(long)]
    resume: bool,
    /// How many tests run at once
    #[arg(long, env = "FLYNN_TEST_SLOTS", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    slots: u8,
    /// Only the scenarios of these areas, or with this text in their names
    #[arg(requires = "full")]
    names: Vec<String>,
}

/// Runs the selected tests in the checkout that is the working directory.
pub fn run(logs: &Path, options: &Options) -> anyhow::Result<ExitCode> {
    let messages = read(&options.build_messages)?;
    let scenarios = scenarios::parse(&read(Path::new(scenarios::FILE))?)?;
    let mut tests = selection::select(&Program::all_built(&messages)?, &scenarios, options)?;
    let costs = Costs::parse(&read(Path::new(costs::FILE))?)?;
    // A test without a recorded cost may be long.
    tests.sort_by_key(|test| std::cmp::Reverse(costs.get(&test.name).unwrap_or(u32::MAX)));

    let logs = Logs::open(logs)?;
    let selected = tests.len();
    tests.retain(|test| {
        !(options.resume && logs.passed(&test.name).is_some_and(|pass| pass.is_complete))
    });
    tests.iter().try_for_each(|test| logs.remove(&test.name))?;
    if options.resume {
        print(&format!("resuming: {} of {selected} have passed before", selected - tests.len()));
    }

    // Like a sandbox's state, it is removed by a later run if this process is killed.
    let shared = sweep::state_root().join(std::process::id().to_string());
    std::fs::create_dir_all(&shared)?;
    let is_ci = std::env::var_os("CI").is_some_and(|value| !value.is_empty());
    let runner = Runner { logs: &logs, shared: &shared, skips_fail: is_ci };
    let outcomes = queue::run(tests, options.slots.into(), |test| {
        let outcome = runner.run(&test);
        print(&outcome.line(&test.name));
        (test, outcome)
    });
    sweep::run_of(&shared, &format!("{}{}", sweep::CGROUP_PREFIX, std::process::id()))?;
    report(&logs, &outcomes)
}

/// Prints the end of each failed test's output, what was not tested, and the totals. Lists the failures in [`FAILURES`].
fn report(logs: &Logs, outcomes: &[(Test, Outcome)]) -> anyhow::Result<ExitCode> {
    let failed: Vec<_> = outcomes.iter().filter(|(_, outcome)| outcome.failure.is_some()).collect();
    for (test, _) in &failed {
        print(&format!("\n---- {} ----\n{}", test.name, logs.excerpt(&test.name)));
    }
    print(&format!("\nThe output of each test is in {}.", logs.directory().display()));
    let omissions: Vec<_> = outcomes.iter().flat_map(|(_, outcome)| &outcome.omissions).collect();
    omissions.iter().for_each(|line| print(line));
    failed.iter().for_each(|(test, outcome)| print(&outcome.line(&test.name)));
    let sum = |count: fn(&Outcome) -> u32| outcomes.iter().map(|(_, it)| count(it)).sum::<u32>();
    print(&format!("{} CPU seconds", sum(|outcome| outcome.cpu_seconds.unwrap_or(0))));
    let (passed, failures) = (sum(|outcome| outcome.passed), sum(Outcome::failures));
    print(&format!("{passed} passed, {failures} failed, {} skipped", omissions.len()));

    let list = failed.iter().map(|(test, outcome)| logs.describe_failure(&test.name, outcome));
    let path = logs.directory().join(FAILURES);
    std::fs::write(&path, String::from_iter(list))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Writes the cost of every test with a passed result to the repository. Other tests keep their recorded cost.
pub fn record(logs: &Path) -> anyhow::Result<()> {
    let logs = Logs::open(logs)?;
    let recorded = Costs::parse(&read(Path::new(costs::FILE))?)?;
    let scenarios = scenarios::parse(&read(Path::new(scenarios::FILE))?)?;
    let programs = crate::checks::test_programs(Path::new("."))?;
    let (mut costs, mut measured) = (Costs::default(), 0);
    for name in programs.into_iter().chain(scenarios.into_iter().map(|scenario| scenario.name)) {
        // A test that skipped a part costs more on other machines.
        let pass =
            logs.passed(&name).filter(|pass| pass.is_complete || recorded.get(&name).is_none());
        let latest = pass.and_then(|pass| pass.cpu_seconds);
        measured += usize::from(latest.is_some());
        if let Some(seconds) = latest.or(recorded.get(&name)) {
            costs.insert(name, seconds);
        }
    }
    ensure!(measured > 0, "no measurements: run tests first, on a kernel with perf events");
    kit_atomic_file::replace(Path::new(costs::FILE), costs.to_string().as_bytes(), 0o644)?;
    print(&format!("recorded {measured} costs in {}", costs::FILE));
    Ok(())
}

/// Prints the scenarios that `names` select, or all of them: area, name and program.
pub fn list(names: &[String]) -> anyhow::Result<()> {
    let scenarios = scenarios::parse(&read(Path::new(scenarios::FILE))?)?;
    for scenario in scenarios::named(&scenarios, names)? {
        print(&format!("{}\t{}\t{}", scenario.area, scenario.name, scenario.program));
    }
    Ok(())
}

fn read(path: &Path) -> anyhow::Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[expect(clippy::print_stdout, reason = "a command's progress and result")]
fn print(line: &str) {
    println!("{line}");
}
