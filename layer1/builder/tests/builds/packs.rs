//! Tests of the built-in buildpacks' scripts that need neither a build nor a registry.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn packs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("buildpacks")
}

fn write(directory: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let file = directory.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }
}

#[track_caller]
fn output(command: &mut Command) -> String {
    let done = command.output().unwrap();
    let (out, err) =
        (String::from_utf8(done.stdout).unwrap(), String::from_utf8_lossy(&done.stderr));
    assert!(done.status.success(), "{command:?}: {out}{err}");
    out
}

/// The default web command that `bin/release` prints.
fn web(pack: &str, files: &[(&str, &str)]) -> String {
    let app = tempfile::tempdir().unwrap();
    write(app.path(), files);
    web_in(pack, app.path())
}

fn web_in(pack: &str, app: &Path) -> String {
    let mut release = Command::new(packs().join(pack).join("bin/release"));
    let release = release.arg(app).env("TMPDIR", app.join(".tmp")).output();
    let text = String::from_utf8(release.unwrap().stdout).unwrap();
    let release = slug::Release::parse(&text).unwrap();
    release.default_process_types.get("web").cloned().unwrap_or_default()
}

#[test]
fn node_serves_the_directory_that_the_build_has_written() {
    let cases: [(&str, &[&str], &[&str], &str); 9] = [
        ("vite", &["index.html", "server.js"], &["dist/client/index.html"], "node server.js"),
        // The builder refuses this command, and names the setting.
        ("jsdoc", &["index.html"], &["docs/index.html"], "/runner/static"),
        ("vite", &["index.html"], &["www/index.html"], "/runner/static www index.html"),
        ("vite", &["dist/index.html"], &["a/b/index.html"], "/runner/static a/b index.html"),
        ("esbuild", &["index.html"], &["public/index.html"], "/runner/static public index.html"),
        ("webpack", &["dist/index.html"], &["dist/a.js"], "/runner/static dist index.html"),
        ("vite", &["src/main.ts"], &["src/index.html"], ""),
        ("vite", &[], &["a/index.html", "b/index.html"], ""),
        ("jest", &[], &["coverage/index.html"], ""),
    ];
    for (dependency, committed, built, want) in cases {
        let app = tempfile::tempdir().unwrap();
        let app = app.path();
        let package = format!(r#"{{"devDependencies": {{"{dependency}": "1"}}}}"#);
        write(app, &[("package.json", &package)]);
        write(app, &Vec::from_iter(committed.iter().map(|name| (*name, ""))));
        write(app, &[(".tmp/node-build-started", "")]);
        // File times have the resolution of a kernel tick.
        std::thread::sleep(std::time::Duration::from_millis(20));
        write(app, &Vec::from_iter(built.iter().map(|name| (*name, ""))));
        assert_eq!(web_in("10-nodejs", app), want, "{dependency} {committed:?} {built:?}");
    }
}

#[test]
fn node_start_commands_are_detected() {
    let with = |dependency: &str, scripts: &str| {
        format!(r#"{{"dependencies": {{"{dependency}": "1"}}, "scripts": {{{scripts}}}}}"#)
    };
    let none = "";
    for (dependency, scripts, built, want) in [
        ("express", r#""start": "node .""#.to_owned(), "x", "npm start"),
        ("@sveltejs/kit", none.to_owned(), "build/index.js", "node build"),
        ("nuxt", none.to_owned(), ".output/server/index.mjs", "node .output/server/index.mjs"),
        ("next", none.to_owned(), ".next/BUILD_ID", "next start"),
        ("astro", none.to_owned(), "dist/index.html", "/runner/static dist index.html"),
        ("vite", none.to_owned(), "dist/index.html", "/runner/static dist index.html"),
        ("astro", none.to_owned(), "dist/about/index.html", ""),
        // Development servers are gone after the build.
        (
            "@angular/core",
            r#""start": "ng serve""#.to_owned(),
            "dist/shop/browser/index.html",
            "/runner/static dist/shop/browser index.html",
        ),
        (
            "@nestjs/core",
            r#""start": "nest start", "start:prod": "node dist/main""#.to_owned(),
            "dist/main.js",
            "npm run start:prod",
        ),
        ("express", none.to_owned(), "server.js", "node server.js"),
        ("express", none.to_owned(), "index.html", "/runner/static"),
        ("express", none.to_owned(), "public/index.html", ""),
    ] {
        let package = with(dependency, &scripts);
        let found = web("10-nodejs", &[("package.json", package.as_str()), (built, "")]);
        assert_eq!(found, want, "{dependency} {scripts} {built}");
    }
    let site = [
        ("package.json", r#"{"dependencies": {"astro": "1"}}"#),
        ("dist/index.html", ""),
        ("dist/about/index.html", ""),
    ];
    assert_eq!(web("10-nodejs", &site), "/runner/static dist");
}

#[test]
fn only_dev_dependencies_are_pruned() {
    let app = tempfile::tempdir().unwrap();
    let modules = app.path().join("node_modules");
    write(
        app.path(),
        &[
            (
                "package.json",
                r#"{"dependencies": {"a": "1", "@s/b": "1"}, "devDependencies": {"dev": "1"}}"#,
            ),
            (
                "node_modules/a/package.json",
                r#"{"dependencies": {"deep": "1"}, "peerDependencies": {"peer": "1"}}"#,
            ),
            ("node_modules/a/build/Release/a.node", "compiled"),
            ("node_modules/a/node_modules/deep/package.json", "{}"),
            (
                "node_modules/@s/b/package.json",
                r#"{"optionalDependencies": {"other-system": "1"}}"#,
            ),
            ("node_modules/@s/dev/package.json", "{}"),
            ("node_modules/deep/package.json", r#"{"version": "of dev"}"#),
            ("node_modules/peer/package.json", "{}"),
            ("node_modules/dev/package.json", r#"{"dependencies": {"deep": "2"}}"#),
            ("node_modules/.prisma/client/index.js", "generated"),
        ],
    );
    fs::create_dir(modules.join(".bin")).unwrap();
    std::os::unix::fs::symlink("../dev/cli.js", modules.join(".bin/dev")).unwrap();
    let stdout = output(Command::new(packs().join("10-nodejs/lib/prune.cjs")).arg(app.path()));
    assert_eq!(stdout, "3 packages removed\n");
    for (name, is_kept) in [
        ("a/build/Release/a.node", true),
        ("a/node_modules/deep/package.json", true),
        ("@s/b/package.json", true),
        ("peer/package.json", true),
        (".prisma/client/index.js", true),
        ("dev", false),
        ("deep", false),
        ("@s/dev", false),
        (".bin/dev", false),
    ] {
        assert_eq!(fs::symlink_metadata(modules.join(name)).is_ok(), is_kept, "{name}");
    }
}

#[test]
fn pnpm_store_entries_are_pruned() {
    let app = tempfile::tempdir().unwrap();
    let modules = app.path().join("node_modules");
    write(
        app.path(),
        &[
            ("package.json", r#"{"dependencies": {"a": "1"}, "devDependencies": {"dev": "1"}}"#),
            (
                "node_modules/.pnpm/a@1/node_modules/a/package.json",
                r#"{"dependencies": {"b": "1"}}"#,
            ),
            ("node_modules/.pnpm/b@1/node_modules/b/package.json", "{}"),
            (
                "node_modules/.pnpm/dev@1/node_modules/dev/package.json",
                r#"{"dependencies": {"b": "1"}}"#,
            ),
        ],
    );
    for (link, to) in [
        ("a", ".pnpm/a@1/node_modules/a"),
        ("dev", ".pnpm/dev@1/node_modules/dev"),
        (".pnpm/a@1/node_modules/b", "../../b@1/node_modules/b"),
        (".pnpm/dev@1/node_modules/b", "../../b@1/node_modules/b"),
    ] {
        std::os::unix::fs::symlink(to, modules.join(link)).unwrap();
    }
    output(Command::new(packs().join("10-nodejs/lib/prune.cjs")).arg(app.path()));
    let names = |directory: &Path| {
        let entries = fs::read_dir(directory).unwrap().flatten();
        let mut names: Vec<_> =
            entries.map(|entry| entry.file_name().into_string().unwrap()).collect();
        names.sort();
        names
    };
    assert_eq!(names(&modules), [".pnpm", "a"]);
    assert_eq!(names(&modules.join(".pnpm")), ["a@1", "b@1"]);
}

#[test]
fn python_version_constraints_are_resolved() {
    for (stated, want) in [
        ("", "3.13"),
        ("*", "3.13"),
        ("python-3.11.9", "3.11"),
        ("3.14.0rc1", "3.14"),
        (">=3.10", "3.13"),
        (">=3.10,<3.12", "3.11"),
        (">=3.13.8", "3.13"),
        ("^3.9", "3.13"),
        ("~3.11", "3.11"),
        ("~=3.10", "3.13"),
        ("~=3.11.2", "3.11"),
        ("==3.14.*", "3.14"),
        ("<3.10 || >=3.14", "3.14"),
        ("!=3.13.*, >=3.10", "3.14"),
        ("3.12", ""),
        ("pypy3.10-7.3", ""),
        ("system", ""),
    ] {
        let mut choose = Command::new("python3");
        choose.arg(packs().join("04-python/lib/versions.py")).arg(stated);
        let found = output(choose.args(["3.13", "3.14", "3.11", "3.9"]));
        assert_eq!(found.trim(), want, "{stated}");
    }
}

/// Runs a suite of shell tests in `tests/buildpacks`.
fn run_suite(name: &str) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/buildpacks").join(name);
    let report = output(&mut Command::new(script));
    assert!(report.starts_with("ok test_"), "{report}");
}

#[test]
fn runtimes_are_downloaded_verified_and_renewed() {
    run_suite("runtimes.sh");
}

#[test]
fn projects_are_understood() {
    run_suite("projects.sh");
}

#[test]
fn node_apps_get_versions_and_start_commands() {
    run_suite("nodejs.sh");
}

#[test]
fn python_apps_get_start_commands() {
    run_suite("python.sh");
}

#[test]
fn servers_get_processes_and_threads() {
    run_suite("concurrency.sh");
}

#[test]
fn rails_and_laravel_get_their_defaults() {
    run_suite("rails_laravel.sh");
}

#[test]
fn settings_of_other_tools_are_read() {
    run_suite("settings.sh");
}

#[test]
fn site_generators_are_detected() {
    run_suite("sites.sh");
}
