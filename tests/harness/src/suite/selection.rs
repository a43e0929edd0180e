//! Turns the built test programs and the table of scenarios into the list of what to run.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use super::Options;
use super::scenarios::{self, Needs, Scenario};
use crate::checks::Target;

/// The tests of these programs mostly wait for the controller fixture, so they get more threads than there are CPUs.
const MOSTLY_WAITING: [&str; 3] = ["cli/flynn", "controller/api", "dashboard/pages"];

#[derive(Clone, Debug)]
pub(super) struct Program {
    /// `PACKAGE/TARGET`.
    pub(super) name: String,
    pub(super) executable: PathBuf,
    /// The crate's directory, in which Cargo would run the program.
    pub(super) directory: PathBuf,
}

#[derive(Deserialize)]
struct Artifact {
    package_id: String,
    manifest_path: PathBuf,
    target: Target,
    profile: Profile,
    executable: Option<PathBuf>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

impl Program {
    /// The test programs in the JSON messages of a Cargo build.
    pub(super) fn all_built(messages: &str) -> anyhow::Result<Vec<Self>> {
        let mut programs = Vec::new();
        for line in messages.lines() {
            let message: serde_json::Value =
                serde_json::from_str(line).context("Cargo's message")?;
            if message["reason"] != "compiler-artifact" {
                continue;
            }
            let mut artifact = Artifact::deserialize(message).context("Cargo's artifact")?;
            if let Some(executable) = artifact.executable.filter(|_| artifact.profile.test) {
                let package = package_name(&artifact.package_id).context("Cargo's package ID")?;
                let name = artifact.target.program_name(package);
                artifact.manifest_path.pop();
                programs.push(Self { name, executable, directory: artifact.manifest_path });
            }
        }
        Ok(programs)
    }
}

/// A package ID is `URL#NAME@VERSION`, or `URL#VERSION` if the URL ends with the name.
fn package_name(id: &str) -> Option<&str> {
    let (url, fragment) = id.rsplit_once('#')?;
    fragment.split_once('@').map(|(name, _)| name).or(url.rsplit('/').next())
}

/// One process: a scenario, or a program without its scenarios.
#[derive(Debug)]
pub(super) struct Test {
    pub(super) name: String,
    pub(super) program: Program,
    pub(super) arguments: Vec<String>,
    pub(super) needs: Needs,
    pub(super) downloads: Vec<String>,
    pub(super) is_scenario: bool,
}

impl Test {
    fn from_scenario(scenario: &Scenario, program: &Program) -> Self {
        Self {
            name: scenario.name.clone(),
            program: program.clone(),
            arguments: ["--nocapture", "--exact", &scenario.name].map(str::to_owned).into(),
            needs: scenario.needs,
            downloads: scenario.downloads.clone(),
            is_scenario: true,
        }
    }

    fn from_program(program: &Program, scenarios: &[Scenario]) -> Self {
        let mut arguments = vec!["--exact".to_owned()];
        let own = scenarios.iter().filter(|scenario| scenario.program == program.name);
        arguments.extend(own.map(|scenario| format!("--skip={}", scenario.name)));
        if MOSTLY_WAITING.contains(&program.name.as_str()) {
            arguments.push("--test-threads=4".to_owned());
        }
        let (name, program) = (program.name.clone(), program.clone());
        Self {
            name,
            program,
            arguments,
            needs: Needs::Slot,
            downloads: Vec::new(),
            is_scenario: false,
        }
    }
}

pub(super) fn select(
    programs: &[Program],
    scenarios: &[Scenario],
    options: &Options,
) -> anyhow::Result<Vec<Test>> {
    let mut tests = Vec::new();
    if options.names.is_empty() {
        tests.extend(programs.iter().map(|program| Test::from_program(program, scenarios)));
    }
    for scenario in scenarios::named(scenarios, &options.names)? {
        let program = programs.iter().find(|program| program.name == scenario.program);
        // Without --full, the build may be that of a few crates.
        let is_missing = options.full && program.is_none();
        ensure!(!is_missing, "{} needs the program {}", scenario.name, scenario.program);
        if options.full || (scenario.is_core && !options.quick) {
            tests.extend(program.map(|program| Test::from_scenario(scenario, program)));
        }
    }
    ensure!(!tests.is_empty(), "the build has no test programs");
    Ok(tests)
}

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};
    use serde_json::json;

    use super::*;

    const TABLE: &str = r#"
        [apps]
        push = { core = true }
        kills = { program = "controller/api" }
        [databases]
        failover = { needs = "cluster" }"#;

    fn selected(options: &[&str]) -> Vec<String> {
        let artifact = |id: &str, kind: &str, name: &str, is_test: bool| {
            let artifact = json!({
                "reason": "compiler-artifact", "package_id": format!("path+file:///{id}"),
                "manifest_path": "/Cargo.toml", "executable": "/program", "profile": { "test": is_test },
                "target": { "kind": [kind], "name": name, "test": true, "src_path": "/main.rs" },
            });
            artifact.to_string()
        };
        let messages = [
            artifact("tests/cluster#cluster-tests@0.4.0", "test", "cluster", true),
            artifact("layer1/controller#0.4.0", "test", "api", true),
            artifact("kit/ids#kit-ids@0.4.0", "lib", "kit_ids", true),
            artifact("bin/flynn#0.4.0", "bin", "flynn", false),
            json!({ "reason": "build-finished" }).to_string(),
        ];
        let programs = Program::all_built(&messages.join("\n")).unwrap();
        let words = ["test", "--build-messages=-"].iter().chain(options);
        let matches = Options::augment_args(clap::Command::new("test")).get_matches_from(words);
        let options = Options::from_arg_matches(&matches).unwrap();
        let tests = select(&programs, &scenarios::parse(TABLE).unwrap(), &options).unwrap();
        tests.iter().map(|test| format!("{} {}", test.name, test.arguments.join(" "))).collect()
    }

    #[test]
    fn each_test_runs_once_in_its_tier() {
        let programs = [
            "cluster-tests/cluster --exact --skip=push --skip=failover",
            "controller/api --exact --skip=kills --test-threads=4",
            "kit-ids/lib --exact",
        ];
        let [kills, push, failover] = [
            "kills --nocapture --exact kills",
            "push --nocapture --exact push",
            "failover --nocapture --exact failover",
        ];
        assert_eq!(selected(&["--quick"]), programs);
        assert_eq!(selected(&[]), [&programs[..], &[push]].concat());
        assert_eq!(selected(&["--full"]), [programs, [kills, push, failover]].concat());
        assert_eq!(selected(&["--full", "databases", "kil"]), [kills, failover]);
    }
}
