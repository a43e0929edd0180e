//! Every test is run by a tier and has a recorded cost, and the default tier is within its budget.

use std::collections::BTreeSet;

use super::tokens::tokenize;
use super::tree::Tree;
use crate::suite::costs::{self, Costs};
use crate::suite::scenarios::{self, CLUSTER_PROGRAM};

/// The CPU seconds that the core scenarios may cost together.
const CORE_BUDGET: u32 = 700;
/// The CPU seconds that all test programs may cost together.
const PROGRAMS_BUDGET: u32 = 2200;
const CLUSTER_SOURCES: &str = "tests/cluster/tests/cluster/";

/// `programs` are the names of the workspace's test programs.
pub(super) fn violations(tree: &Tree, programs: &[String]) -> anyhow::Result<Vec<String>> {
    let scenarios = scenarios::parse(tree.text(scenarios::FILE).unwrap_or_default())?;
    let costs = Costs::parse(tree.text(costs::FILE).unwrap_or_default())?;
    let mut found = Vec::new();

    let listed = scenarios.iter().filter(|scenario| scenario.program == CLUSTER_PROGRAM);
    let listed: BTreeSet<_> = listed.map(|scenario| scenario.name.clone()).collect();
    let defined = cluster_tests(tree);
    let file = scenarios::FILE;
    found.extend(defined.difference(&listed).map(|name| format!("{file} does not list {name}")));
    found
        .extend(listed.difference(&defined).map(|name| format!("{file}: no test is named {name}")));

    let hint = "run it, and then `script/test --record`";
    let in_tiers = scenarios.iter().filter(|scenario| !scenario.is_explicit);
    let names = programs.iter().chain(in_tiers.map(|scenario| &scenario.name));
    let unrecorded = names.filter(|name| costs.get(name).is_none());
    found.extend(unrecorded.map(|name| format!("{} has no cost of {name}: {hint}", costs::FILE)));

    let core = scenarios.iter().filter(|scenario| scenario.is_core);
    let core: u32 = core.filter_map(|scenario| costs.get(&scenario.name)).sum();
    let programs: u32 = programs.iter().filter_map(|name| costs.get(name)).sum();
    for (what, cost, budget) in
        [("core scenarios", core, CORE_BUDGET), ("test programs", programs, PROGRAMS_BUDGET)]
    {
        if cost > budget {
            found.push(format!(
                "the {what} cost {cost} CPU seconds, but their budget is {budget}: \
                 make tests cheaper, or move some to the full tier in {file}"
            ));
        }
    }
    Ok(found)
}

/// Tests in the sources of a target with `test = false` would never run.
pub(super) fn never_compiled(tree: &Tree, sources: &str) -> Vec<String> {
    let files = tree.files().filter(|(file, _)| file.starts_with(sources) && file.ends_with(".rs"));
    let files = files.filter(|(_, text)| !test_functions(text).is_empty());
    files.map(|(file, _)| format!("{file} has tests, but its crate sets `test = false`")).collect()
}

fn cluster_tests(tree: &Tree) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (file, text) in tree.files() {
        let module = file.strip_prefix(CLUSTER_SOURCES).and_then(|path| path.strip_suffix(".rs"));
        let Some(module) = module.map(|path| path.replace('/', "::")) else { continue };
        names.extend(test_functions(text).iter().map(|name| format!("{module}::{name}")));
    }
    names
}

/// The names of the functions with the attribute `test` or `tokio::test`.
fn test_functions(source: &str) -> Vec<&str> {
    let words: Vec<_> = tokenize(source).iter().map(|token| token.text).collect();
    let attributes: [&[&str]; 2] = [&["#", "[", "test", "]"], &["#", "[", "tokio", "::", "test"]];
    let rests = (0..words.len()).map(|start| &words[start..]);
    let tests = rests.filter(|rest| attributes.iter().any(|attribute| rest.starts_with(attribute)));
    tests.filter_map(|rest| rest.iter().skip_while(|word| **word != "fn").nth(1).copied()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str =
        "#[test]\nfn push() {}\n// #[test]\nfn helper() {}\n#[tokio::test]\nasync fn kill() {}";
    const TABLE: &str = "[apps]\n'a::b::push' = { core = true }\n'a::b::kill' = {}";

    fn tree(table: &str, costs: &str) -> Tree {
        let source = format!("{CLUSTER_SOURCES}a/b.rs");
        let files = [(scenarios::FILE, table), (costs::FILE, costs), (&source, SOURCE)];
        Tree::new(files.map(|(path, text)| (path.to_owned(), text.to_owned())).into())
    }

    fn check(table: &str, costs: &str) -> String {
        violations(&tree(table, costs), &["cli/flynn".to_owned()]).unwrap().join("\n")
    }

    #[test]
    fn only_the_default_tier_has_a_budget() {
        let costs =
            |core, program| format!("{core} a::b::push\n9999 a::b::kill\n{program} cli/flynn");
        assert_eq!(check(TABLE, &costs(CORE_BUDGET, PROGRAMS_BUDGET)), "");
        assert!(check(TABLE, &costs(CORE_BUDGET + 1, 0)).starts_with("the core scenarios cost"));
        assert!(check(TABLE, &costs(0, PROGRAMS_BUDGET + 1)).starts_with("the test programs cost"));
    }

    #[test]
    fn every_test_is_listed_and_has_a_cost() {
        let found = check(&TABLE.replace("kill", "kil"), "1 a::b::push");
        for part in [
            "does not list a::b::kill",
            "no test is named a::b::kil",
            "no cost of a::b::kil:",
            "no cost of cli/flynn:",
        ] {
            assert!(found.contains(part), "{found}");
        }
    }

    #[test]
    fn tests_without_a_test_program_are_reported() {
        assert_eq!(never_compiled(&tree("", ""), CLUSTER_SOURCES).len(), 1);
        assert!(never_compiled(&tree("", ""), "cli/src/").is_empty());
    }
}
