//! The table of scenarios: their areas, tiers and needs.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

pub(crate) const FILE: &str = "tests/scenarios.toml";
pub(crate) const CLUSTER_PROGRAM: &str = "cluster-tests/cluster";

/// What limits the tests that can run beside a test.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Needs {
    #[default]
    Slot,
    /// Each host of a cluster runs a whole platform, and its faults have deadlines.
    Cluster,
    /// The test measures latency or saturates the CPUs.
    Machine,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(default)]
    core: bool,
    #[serde(default)]
    explicit: bool,
    #[serde(default)]
    needs: Needs,
    program: Option<String>,
    #[serde(default)]
    downloads: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Scenario {
    /// The test's path in its program.
    pub(crate) name: String,
    pub(crate) area: String,
    /// `PACKAGE/TARGET`.
    pub(crate) program: String,
    pub(crate) is_core: bool,
    /// Whether only its whole name selects it.
    pub(crate) is_explicit: bool,
    pub(crate) needs: Needs,
    /// The hosts that it downloads from, besides the package registries.
    pub(crate) downloads: Vec<String>,
}

pub(crate) fn parse(text: &str) -> anyhow::Result<Vec<Scenario>> {
    let areas: BTreeMap<String, BTreeMap<String, Entry>> =
        toml::from_str(text).with_context(|| format!("invalid {FILE}"))?;
    let (mut scenarios, mut names) = (Vec::new(), BTreeSet::new());
    for (area, entries) in areas {
        for (name, Entry { core, explicit, needs, program, downloads }) in entries {
            ensure!(names.insert(name.clone()), "{FILE} lists {name} twice");
            let program = program.unwrap_or_else(|| CLUSTER_PROGRAM.to_owned());
            scenarios.push(Scenario {
                name,
                area: area.clone(),
                program,
                is_core: core,
                is_explicit: explicit,
                needs,
                downloads,
            });
        }
    }
    Ok(scenarios)
}

/// The scenarios that any of `words` selects, or all without words. A word is an area, or else a scenario's name, or else a
/// part of names.
pub(super) fn named<'a>(
    scenarios: &'a [Scenario],
    words: &[String],
) -> anyhow::Result<Vec<&'a Scenario>> {
    let rules: [fn(&Scenario, &str) -> bool; 3] = [
        |scenario, word| scenario.area == word,
        |scenario, word| scenario.name == word,
        |scenario, word| scenario.name.contains(word),
    ];
    let mut chosen = Vec::new();
    for word in words {
        let rule = rules.iter().find(|rule| scenarios.iter().any(|scenario| rule(scenario, word)));
        let rule = rule.with_context(|| {
            format!("no area or scenario matches {word:?}: `script/test --list` prints them")
        })?;
        chosen.push((rule, word));
    }
    let is_chosen = |scenario: &&Scenario| {
        if scenario.is_explicit {
            return words.contains(&scenario.name);
        }
        words.is_empty() || chosen.iter().any(|(rule, word)| rule(scenario, word))
    };
    Ok(scenarios.iter().filter(is_chosen).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn areas_and_whole_names_take_precedence_over_parts_of_names() {
        let table = "[backups]\nrestore = {}\nrestore_all = {}\n[hosts]\nhost_backups = {}";
        let scenarios = parse(table).unwrap();
        let names = |word: &str| {
            let chosen =
                named(&scenarios, &[word.to_owned()]).map_err(|error| error.to_string())?;
            Ok::<_, String>(chosen.iter().map(|it| it.name.as_str()).collect::<Vec<_>>())
        };
        assert_eq!(names("backups").unwrap(), ["restore", "restore_all"]);
        assert_eq!(names("restore").unwrap(), ["restore"]);
        assert_eq!(names("_").unwrap(), ["restore_all", "host_backups"]);
        assert!(names("bakups").unwrap_err().contains("no area or scenario matches \"bakups\""));
    }

    #[test]
    fn an_explicit_scenario_needs_its_whole_name() {
        let scenarios = parse("[updates]\nrelease = { explicit = true }").unwrap();
        let count = |word: &str| named(&scenarios, &[word.to_owned()]).unwrap().len();
        assert_eq!(["updates", "rel", "release"].map(count), [0, 0, 1]);
        assert!(named(&scenarios, &[]).unwrap().is_empty());
    }

    #[test]
    fn repeated_names_and_unknown_keys_are_rejected() {
        assert!(parse("[a]\none = {}\n[b]\none = {}").is_err());
        assert!(parse("[a]\none = { cor = true }").is_err());
    }
}
