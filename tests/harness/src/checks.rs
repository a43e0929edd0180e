//! Checks the repository's own rules (ARCHITECTURE.md, "Invariants"): what crates and the controller's layers may
//! depend on, that files and crates are described, that what documents and comments refer to exists, and that the
//! tests keep their budget.

mod comments;
mod layers;
mod manual;
mod migrations;
mod references;
mod tiers;
mod tokens;
mod tree;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use serde::Deserialize;

use self::tree::Tree;

/// Crates without input, output, clock and randomness.
const PURE: [&str; 16] = [
    "access",
    "alerting",
    "compose-file",
    "compose-plan",
    "compose-template",
    "host-election",
    "host-job",
    "discoverd-registry",
    "netplan",
    "routes",
    "placement",
    "rollout",
    "series",
    "sirenia",
    "autoscaler",
    "timetable",
];

/// What pure crates may use beside `std`. Optional dependencies are for those who store or send their types.
/// jiff is built with its own time zone database and without access to the system's.
const PURE_MAY_USE: [&str; 20] = [
    "compose-file",
    "host-job",
    "serde",
    "kit-ids",
    "kit-text",
    "kit-units",
    "kit-clock",
    "kit-backoff",
    "thiserror",
    "percent-encoding",
    "croner",
    "jiff",
    "saphyr-parser",
    "strsim",
    "base64",
    "hex",
    "hmac",
    "serde_json",
    "sha2",
    "toml",
];

/// Parsers without input and output, which components may share like pure crates.
const PARSERS: [&str; 1] = ["slug"];

/// Clients that are built on an `api` crate, and are shared like it.
const CLIENTS: [&str; 1] = ["compose-client"];

#[derive(Debug, Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Debug, Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
    targets: Vec<Target>,
}

/// A library, program or test of a package, as Cargo describes it.
#[derive(Debug, Deserialize)]
pub(crate) struct Target {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
    /// Whether Cargo builds a test program of it.
    test: bool,
}

impl Target {
    /// The name of its test program: `PACKAGE/TARGET`, or `PACKAGE/lib`.
    pub(crate) fn program_name(&self, package: &str) -> String {
        format!("{package}/{}", if self.kind == ["lib"] { "lib" } else { &self.name })
    }
}

#[derive(Debug, Deserialize)]
struct Dependency {
    name: String,
    kind: Option<String>,
    path: Option<PathBuf>,
    optional: bool,
}

fn workspace_packages(root: &Path) -> anyhow::Result<Vec<Package>> {
    let manifest = root.join("Cargo.toml");
    let manifest = format!("--manifest-path={}", manifest.display());
    let command = ["cargo", "metadata", "--format-version=1", "--offline", "--no-deps", &manifest];
    let metadata = serde_json::from_str::<Metadata>(&crate::command::output(&command)?);
    Ok(metadata.context("cargo metadata")?.packages)
}

/// The names of all test programs in the workspace.
pub(crate) fn test_programs(root: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for package in workspace_packages(root)? {
        let tested = package.targets.iter().filter(|target| target.test);
        names.extend(tested.map(|target| target.program_name(&package.name)));
    }
    Ok(names)
}

/// Prints every violation; the exit status says whether there was one.
pub fn run(root: &Path) -> anyhow::Result<ExitCode> {
    let packages = workspace_packages(root)?;
    let ours: Vec<_> = packages.iter().collect();
    let (tree, mut violations) = (Tree::read(root)?, Vec::new());
    for package in &ours {
        violations.extend(impure_dependencies(package));
        violations.extend(forbidden_dependencies(package, &ours));
        violations.extend(missing_documents(package));
        violations.extend(tests_without_program(package, &tree));
    }
    violations.extend(tiers::violations(&tree, &test_programs(root)?)?);
    violations.extend(files_without_header(&tree));
    violations.extend(libraries_with_version(&tree));
    violations.extend(layers::violations(&tree));
    violations.extend(references::broken(&tree));
    violations.extend(manual::violations(&tree));
    violations.extend(comments::too_short(&tree));
    violations.extend(migrations::changed(&tree));
    for violation in &violations {
        report(violation);
    }
    Ok(if violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn directory(package: &Package) -> &Path {
    package.manifest_path.parent().unwrap_or(Path::new("."))
}

fn normal_dependencies(package: &Package) -> impl Iterator<Item = &Dependency> {
    package.dependencies.iter().filter(|dependency| dependency.kind.is_none())
}

fn impure_dependencies(package: &Package) -> Vec<String> {
    if !PURE.contains(&package.name.as_str()) {
        return Vec::new();
    }
    let mut found: Vec<_> = normal_dependencies(package)
        .filter(|dependency| !dependency.optional)
        .filter(|dependency| !PURE_MAY_USE.contains(&dependency.name.as_str()))
        .map(|dependency| format!("{} is pure and must not use {}", package.name, dependency.name))
        .collect();
    let lints = directory(package).join("clippy.toml");
    let shared = std::fs::read_link(&lints).is_ok_and(|to| to.ends_with("script/pure-clippy.toml"));
    if !shared {
        found.push(format!(
            "{} is pure: {} must link to script/pure-clippy.toml",
            package.name,
            lints.display()
        ));
    }
    found
}

/// A component depends on other components' `api` and pure crates only, layer 0 on nothing in layer 1, and the kit on
/// nothing but itself.
fn forbidden_dependencies(package: &Package, ours: &[&Package]) -> Vec<String> {
    let folders: BTreeMap<_, _> =
        ours.iter().map(|other| (other.name.as_str(), folder(other))).collect();
    let Some(from) = folders.get(package.name.as_str()) else { return Vec::new() };
    let mut found = Vec::new();
    for dependency in normal_dependencies(package).filter(|dependency| dependency.path.is_some()) {
        let Some(to) = folders.get(dependency.name.as_str()) else { continue };
        if let Some(why) = forbidden(from, to, &dependency.name) {
            found.push(format!("{} must not use {}: {why}", package.name, dependency.name));
        }
    }
    found
}

/// The folders of a crate below the root: `layer0/host/api`.
fn folder(package: &Package) -> String {
    let path = directory(package).to_string_lossy().into_owned();
    let tops = [
        "/bin/",
        "/layer0/",
        "/layer1/",
        "/kit/",
        "/tests/",
        "/cli",
        "/bootstrap",
        "/installer",
        "/operator",
    ];
    let start = tops.iter().filter_map(|top| path.rfind(top)).max().map_or(0, |at| at + 1);
    path[start..].to_owned()
}

fn forbidden(from: &str, to: &str, name: &str) -> Option<&'static str> {
    let component = |folder: &str| folder.split('/').take(2).collect::<Vec<_>>().join("/");
    // A pure crate is an algorithm: using it connects no components.
    let is_open =
        name.ends_with("-api") || [&PURE[..], &PARSERS, &CLIENTS].concat().contains(&name);
    if from.starts_with("bin/") || from.starts_with("tests/") {
        return None;
    }
    if from.starts_with("kit/") && !to.starts_with("kit/") {
        return Some("the kit depends on nothing but itself");
    }
    if from.starts_with("layer0/") && to.starts_with("layer1/") {
        return Some("layer 0 depends on nothing in layer 1");
    }
    let both_components = to.starts_with("layer0/") || to.starts_with("layer1/");
    if both_components && component(from) != component(to) && !is_open {
        return Some("a component depends on other components' api and pure crates only");
    }
    None
}

fn missing_documents(package: &Package) -> Vec<String> {
    let readme = directory(package).join("README.md");
    if readme.exists() { Vec::new() } else { vec![format!("{} has no README.md", package.name)] }
}

fn tests_without_program(package: &Package, tree: &Tree) -> Vec<String> {
    let sources = directory(package).join("src");
    let mut targets = package.targets.iter().filter(|target| target.src_path.starts_with(&sources));
    if targets.any(|target| target.test) {
        return Vec::new();
    }
    tiers::never_compiled(tree, &format!("{}/src/", folder(package)))
}

fn files_without_header(tree: &Tree) -> impl Iterator<Item = String> {
    let files =
        tree.files().filter(|(file, text)| file.ends_with(".rs") && !text.starts_with("//!"));
    files.map(|(file, _)| format!("{file} does not open with `//!`"))
}

/// The version changes with every commit, so a library that contains it recompiles everything that depends on it.
fn libraries_with_version(tree: &Tree) -> impl Iterator<Item = String> {
    let files = tree.files().filter(|(file, text)| {
        file.ends_with(".rs")
            && !file.ends_with("src/main.rs")
            && text.contains("env!(\"FLYNN_VERSION\")")
    });
    files.map(|(file, _)| format!("{file} compiles FLYNN_VERSION in: pass the version from `main`"))
}

#[expect(clippy::print_stderr, reason = "the result of the check")]
fn report(violation: &str) {
    eprintln!("check: {violation}");
}

#[cfg(test)]
mod tests {
    use super::{Tree, libraries_with_version};

    #[test]
    fn only_main_may_contain_the_version() {
        let files = ["a/src/lib.rs", "a/src/main.rs"];
        let text = "option_env!(\"FLYNN_VERSION\")";
        let tree = Tree::new(files.map(|file| (file.to_owned(), text.to_owned())).into());
        let expected = "a/src/lib.rs compiles FLYNN_VERSION in: pass the version from `main`";
        assert_eq!(Vec::from_iter(libraries_with_version(&tree)), [expected]);
    }
}
