//! The keys of dependency layers, checked with real package managers.
//!
//! After each random change to a Node.js project, the build that reuses the previous one's layers must have the same
//! files as a build from nothing. `script/soak dependencies` runs more rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kit_tasks::Tasks;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::fakes::Fakes;
use super::fixture::{Fixture, tar};

type Files = BTreeMap<String, String>;

const NODE_VERSIONS: [&str; 2] = ["20.0.0", "22.0.0"];

/// Each change switches one property of the project on or off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Change {
    Code,
    /// A patch that the project's `postinstall` script applies.
    Patch,
    /// A field of package.json that the lock file does not repeat.
    Manifest,
    LockFile,
    Runtime,
    Npmrc,
    Member,
    /// The file that a member's `bin` names.
    MemberCommand,
    Tarball,
    /// A dependency whose install script copies the project's code.
    Generator,
}

const CHANGES: [Change; 8] = [
    Change::Code,
    Change::Patch,
    Change::Manifest,
    Change::LockFile,
    Change::Runtime,
    Change::Npmrc,
    Change::Member,
    Change::Tarball,
];

struct Project {
    registry: String,
    changes: BTreeSet<Change>,
}

impl Project {
    fn has(&self, change: Change) -> bool {
        self.changes.contains(&change)
    }

    fn pick<T>(&self, change: Change, without: T, with: T) -> T {
        if self.has(change) { with } else { without }
    }

    /// The package.json and package-lock.json.
    fn manifests(&self) -> (Value, Value) {
        let mut manifest = json!({
            "name": "app",
            "workspaces": ["libs/*"],
            "flavor": self.pick(Change::Manifest, "plain", "sweet"),
            "scripts": {"postinstall": "cat patches/* server.js >>node_modules/left/index.js", "start": "node server.js"},
            "dependencies": {"left": "^1", "esbuild": "^1", "local": "file:vendor/local.tar"},
            "optionalDependencies": {"extra": "^1"},
            "devDependencies": {"linter": "^1"},
        });
        let locked = |name: &str, version: &str| json!({"version": version, "resolved": format!("{}/{name}-{version}.tgz", self.registry)});
        let mut packages = json!({
            "node_modules/left": locked("left", self.pick(Change::LockFile, "1.0.0", "1.0.1")),
            "node_modules/esbuild": locked("esbuild", "1.0.0"),
            "node_modules/extra": locked("extra", "1.0.0"),
            "node_modules/linter": locked("linter", "1.0.0"),
            "node_modules/local": {"version": "1.0.0", "resolved": "file:vendor/local.tar"},
            "node_modules/tool": {"resolved": "libs/tool", "link": true},
            "libs/tool": {"version": "1.0.0", "bin": {"tool": "cli.js"}},
        });
        packages["node_modules/esbuild"]["hasInstallScript"] = true.into();
        packages["node_modules/extra"]["optional"] = true.into();
        packages["node_modules/linter"]["dev"] = true.into();
        if self.has(Change::Member) {
            packages["node_modules/ui"] = json!({"resolved": "libs/ui", "link": true});
            packages["libs/ui"] = json!({"version": "1.0.0", "dependencies": {"left": "^2"}});
            packages["libs/ui/node_modules/left"] = locked("left", "2.0.0");
        }
        if self.has(Change::Generator) {
            manifest["dependencies"]["generator"] = "^1".into();
            packages["node_modules/generator"] = locked("generator", "1.0.0");
            packages["node_modules/generator"]["hasInstallScript"] = true.into();
        }
        let repeated = ["workspaces", "dependencies", "optionalDependencies", "devDependencies"];
        packages[""] = repeated.iter().map(|name| (*name, manifest[name].clone())).collect();
        (manifest, json!({"name": "app", "lockfileVersion": 3, "packages": packages}))
    }

    fn source(&self) -> Vec<u8> {
        let (manifest, lock) = self.manifests();
        let manifest = manifest.to_string();
        let lock = lock.to_string();
        let local = package("local", "1.0.0", self.pick(Change::Tarball, "// old", "// new"), None);
        let local = String::from_utf8(local).unwrap();
        let mut files = vec![
            ("package.json", manifest.as_str()),
            ("package-lock.json", &lock),
            ("vendor/local.tar", &local),
            ("server.js", self.pick(Change::Code, "// old", "// new")),
            ("patches/left.patch", self.pick(Change::Patch, "// first", "// second")),
            (".nvmrc", self.pick(Change::Runtime, NODE_VERSIONS[0], NODE_VERSIONS[1])),
            (".npmrc", self.pick(Change::Npmrc, "", "omit=optional")),
            (
                "libs/tool/package.json",
                r#"{"name": "tool", "version": "1.0.0", "bin": {"tool": "cli.js"}}"#,
            ),
        ];
        if self.has(Change::MemberCommand) {
            files.push(("libs/tool/cli.js", "#!/usr/bin/env node\n"));
        }
        if self.has(Change::Member) {
            let ui = r#"{"name": "ui", "version": "1.0.0", "dependencies": {"left": "^2"}}"#;
            files.push(("libs/ui/package.json", ui));
        }
        tar(&files)
    }

    fn configure(&self, fixture: &mut Fixture) {
        fixture.set("BUILD_ENV_NODE_MIRROR", &self.registry);
        fixture.set("BUILD_ENV_npm_config_registry", &self.registry);
    }
}

fn package(name: &str, version: &str, code: &str, postinstall: Option<&str>) -> Vec<u8> {
    let mut manifest = json!({"name": name, "version": version});
    if let Some(script) = postinstall {
        manifest["scripts"] = json!({"postinstall": script});
    }
    tar(&[("package/package.json", &manifest.to_string()), ("package/index.js", code)])
}

fn publish_packages(registry: &Fakes) {
    // The buildpack knows that the real esbuild's script reads none of the project's code.
    let native = r#"echo "${npm_config_nodedir##*/}" >built; grep -o '"flavor":[ "a-z]*' "$INIT_CWD/package.json" >>built"#;
    for (name, version, script) in [
        ("left", "1.0.0", None),
        ("left", "1.0.1", None),
        ("left", "2.0.0", None),
        ("extra", "1.0.0", None),
        ("linter", "1.0.0", None),
        ("esbuild", "1.0.0", Some(native)),
        ("generator", "1.0.0", Some(r#"cp "$INIT_CWD/server.js" generated.js"#)),
    ] {
        let archive = package(name, version, "// code\n", script);
        registry.blobs.lock().unwrap().insert(format!("/{name}-{version}.tgz"), archive.into());
    }
}

/// Publishes releases of Node.js that link to this machine's node and npm.
fn publish_runtimes(registry: &Fakes) {
    let platform = if cfg!(target_arch = "aarch64") { "linux-arm64" } else { "linux-x64" };
    let mut archive = tar::Builder::new(Vec::new());
    let npm = installed("npm");
    for (name, target) in [
        ("node/bin/node", installed("node").as_path()),
        ("node/bin/npm", &npm),
        ("node/lib/node_modules/npm", npm.ancestors().nth(2).unwrap()),
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        archive.append_link(&mut header, name, target).unwrap();
    }
    let archive = archive.into_inner().unwrap();
    let checksum = Sha256::digest(&archive)
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat();
    let mut blobs = registry.blobs.lock().unwrap();
    let index =
        NODE_VERSIONS.map(|version| json!({"version": format!("v{version}"), "files": [platform]}));
    blobs.insert("/index.json".to_owned(), json!(index).to_string().into());
    for version in NODE_VERSIONS {
        let file = format!("node-v{version}-{platform}.tar.gz");
        blobs.insert(format!("/v{version}/SHASUMS256.txt"), format!("{checksum}  {file}\n").into());
        blobs.insert(format!("/v{version}/{file}"), archive.clone().into());
    }
}

fn installed(command: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap();
    let found = std::env::split_paths(&path)
        .find_map(|directory| directory.join(command).canonicalize().ok());
    found.unwrap_or_else(|| panic!("{command} is not installed"))
}

/// Builds in the same directory every time, as jobs do, because tools record its path. Returns whether the
/// dependencies were reused.
async fn push(fixture: &mut Fixture, project: &Project, job: &Path) -> bool {
    project.configure(fixture);
    let newest = fixture.fakes.artifacts.lock().unwrap().last().cloned();
    let mut config = fixture.config_after(&newest.unwrap_or_default());
    let directories = &mut config.directories;
    fs::rename(directories.app.parent().unwrap(), job).unwrap();
    directories.app = job.join("app");
    directories.runtimes = job.join("runtimes");
    directories.tmp = job.join("tmp");
    directories.buildpacks = Path::new(env!("CARGO_MANIFEST_DIR")).join("buildpacks");
    let run = fixture.build_with(config, project.source()).await.ok();
    fs::remove_dir_all(job).unwrap();
    run.out.contains("Reusing the dependencies")
}

/// Applies a change, and compares the next build of `cached` with a new app's. Returns whether it reused dependencies.
async fn step(cached: &mut Fixture, project: &mut Project, change: Change) -> bool {
    if !project.changes.remove(&change) {
        project.changes.insert(change);
    }
    let job = cached.dir.path().join("job");
    let before = cached.app_files();
    let is_reused = push(cached, project, &job).await;
    let mut new = Fixture::new().await;
    assert!(!push(&mut new, project, &job).await);
    let found = cached.app_files();
    let want = new.app_files();
    new.stop().await;
    let is_installed =
        |name: &&String| name.contains("node_modules/") || name.starts_with(".profile.d");
    assert!(
        differing(&before, &want).iter().any(is_installed),
        "{change:?} has no effect on the install"
    );
    let wrong =
        differing(&found, &want).into_iter().map(|name| (name, found.get(name), want.get(name)));
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "after {change:?}, (path, cached, from nothing): {wrong:?}");
    is_reused
}

fn differing<'a>(one: &'a Files, other: &'a Files) -> BTreeSet<&'a String> {
    one.keys().chain(other.keys()).filter(|name| one.get(*name) != other.get(*name)).collect()
}

#[tokio::test]
async fn a_cached_node_build_has_the_same_files_as_a_build_from_nothing() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = number("SEED").unwrap_or(1);
    println!("SEED={seed}");
    let tasks = Tasks::root("registry");
    let registry = Fakes::default();
    publish_packages(&registry);
    publish_runtimes(&registry);
    let registry = format!("http://{}", registry.start(&tasks).await.addr());
    let mut project = Project { registry, changes: BTreeSet::new() };
    let mut cached = Fixture::new().await;
    let job = cached.dir.path().join("job");
    for round in 0..number("ROUNDS").unwrap_or(1) {
        push(&mut cached, &project, &job).await;
        let mut changes = CHANGES;
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        changes.sort_by_key(|change| hasher.hash_one((seed, round, change)));
        for change in changes {
            let is_reused = step(&mut cached, &mut project, change).await;
            assert!(is_reused || change != Change::Code, "a change of the code installed again");
        }
        // These come last because they prevent all reuse, which would hide a fault of the key.
        step(&mut cached, &mut project, Change::MemberCommand).await;
        project.changes.remove(&Change::MemberCommand);
        project.changes.insert(Change::Generator);
        push(&mut cached, &project, &job).await;
        step(&mut cached, &mut project, Change::Code).await;
        project.changes.remove(&Change::Generator);
    }
    cached.stop().await;
    tasks.shutdown(Duration::from_secs(30)).await;
}

#[test]
fn keys_cover_the_files_that_real_installers_open() {
    if std::env::var_os("FLYNN_TEST_PACKAGE_MANAGERS").is_none() {
        let line = b"\nskipped: real installers: FLYNN_TEST_PACKAGE_MANAGERS is not set\n";
        std::io::stderr().write_all(line).unwrap();
        return;
    }
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/buildpacks/installers.sh");
    assert!(Command::new(script).status().unwrap().success());
}
