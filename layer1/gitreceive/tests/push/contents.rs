//! What a build is sent is what was committed, byte for byte.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, symlink};

use crate::controller::Entry;
use crate::world::{Work, World, noise};

/// Names that tools trip over.
const ODD: [&[u8]; 9] = [
    b"with blank",
    b"-leading-dash",
    b"new\nline",
    "\u{fc}n\u{ef}c\u{f6}d\u{e9}\u{2603}".as_bytes(),
    b"\xff\xfe not utf-8",
    b"quote\"'`$(x)",
    b"back\\slash",
    b" ",
    b".hidden",
];

/// A tree of `count` files and what the archive of it must hold, but for times.
fn odd_tree(work: &Work, count: usize) -> BTreeMap<Vec<u8>, Entry> {
    let mut want = BTreeMap::new();
    let long = "l".repeat(120);
    let folders: [&[u8]; 5] = [b"a", b"a/b c", b"\xe9", b"deep/d/e/e/p/e/r", long.as_bytes()];
    for folder in folders {
        std::fs::create_dir_all(work.dir.join(OsStr::from_bytes(folder))).unwrap();
        let mut at = Vec::new();
        for part in folder.split(|byte| *byte == b'/') {
            at.extend_from_slice(part);
            at.push(b'/');
            want.insert(at.clone(), entry(0o755, None, Vec::new()));
        }
    }
    for number in 0..count {
        let folder = folders[number % folders.len()];
        let name = [ODD[number % ODD.len()], number.to_string().as_bytes()].concat();
        let path = [folder, &name].join(&b'/');
        let file = work.dir.join(OsStr::from_bytes(&path));
        let bytes = number.to_string().repeat(number % 7).into_bytes();
        if number % 50 == 0 {
            let targets: [&[u8]; 4] = [b"nowhere", b"../a//x/", b"d/../e", b"./."];
            let target = targets[number / 50 % targets.len()];
            symlink(OsStr::from_bytes(target), &file).unwrap();
            want.insert(path, entry(0o777, Some(target.to_vec()), Vec::new()));
            continue;
        }
        std::fs::write(&file, &bytes).unwrap();
        let mode = if number % 11 == 0 { 0o755 } else { 0o644 };
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        want.insert(path, entry(mode, None, bytes));
    }
    want
}

fn entry(mode: u32, link: Option<Vec<u8>>, bytes: Vec<u8>) -> Entry {
    Entry { mode, time: 0, link, bytes }
}

#[tokio::test(flavor = "multi_thread")]
async fn five_thousand_odd_files_arrive_as_they_are() {
    let (world, work) = World::with_repository().await;
    let mut want = odd_tree(&work, 5000);
    want.insert(b"Procfile".to_vec(), entry(0o644, None, b"web: run\n".to_vec()));
    work.write(".gitignore", "x");
    want.insert(b".gitignore".to_vec(), entry(0o644, None, b"x".to_vec()));
    work.write(".hgignore", "x");
    work.commit("odd").await;
    let time: u64 = work.git(&["show", "-s", "--format=%ct"]).await.parse().unwrap();
    work.push_ok(&world.url(), &["master"]).await;
    let state = world.controller.snapshot();
    let files = state.builds[0].files();
    want.values_mut().for_each(|entry| entry.time = time);
    let show = |name: &Vec<u8>| String::from_utf8_lossy(name).into_owned();
    let missing: Vec<_> = want.keys().filter(|name| !files.contains_key(*name)).map(show).collect();
    let more: Vec<_> = files.keys().filter(|name| !want.contains_key(*name)).map(show).collect();
    assert!(missing.is_empty() && more.is_empty(), "missing {missing:?}, too many {more:?}");
    assert!(files == want, "names are the same, contents are not");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_commit_is_the_same_archive() {
    let (world, work) = World::with_repository().await;
    world.controller.state().plan.exit = 1;
    for _ in 0..2 {
        assert!(!work.push(&world.url(), &["master"]).await.0);
    }
    let state = world.controller.snapshot();
    assert!(state.builds[0].stdin == state.builds[1].stdin);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_megabytes_arrive() {
    let (world, work) = World::with_repository().await;
    work.git(&["config", "core.compression", "0"]).await;
    for number in 0..512 {
        let name = format!("noise{number}");
        std::fs::write(work.dir.join(name), noise(number, 100 << 10)).unwrap();
    }
    work.commit("large").await;
    work.push_ok(&world.url(), &["master"]).await;
    let sent = world.controller.state().builds[0].files();
    for number in [0, 255, 511] {
        let name = format!("noise{number}");
        assert!(sent[name.as_bytes()].bytes == std::fs::read(work.dir.join(name)).unwrap());
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn submodules_are_left_to_the_build_job() {
    let world = World::start().await;
    let part = world.repository("part").await;
    let commit = part.commit("part").await;
    let work = world.repository("work").await;
    let path = part.dir.to_string_lossy().into_owned();
    work.git(&[
        "-c",
        "protocol.file.allow=always",
        "submodule",
        "add",
        "--quiet",
        &path,
        "lib/part",
    ])
    .await;
    work.commit("with a part").await;
    work.push_ok(&world.url(), &["master"]).await;
    let state = world.controller.snapshot();
    assert!(!state.builds[0].files().contains_key(&b"lib/part/Procfile"[..]));
    let list = state.builds[0].request["env"][slug::SUBMODULES_VARIABLE].as_str().unwrap();
    let list: slug::Submodules = serde_json::from_str(list).unwrap();
    assert_eq!(list.modules, [slug::Submodule { path: "lib/part".to_owned(), url: path, commit }]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_gets_only_the_deploy_key_of_its_app() {
    for (apps, own, want) in [
        ("", "", None),
        ("other", "", None),
        ("other, demo", "", Some("shared")),
        ("demo", "own", Some("own")),
    ] {
        let world = World::start_with(
            &[("SSH_CLIENT_KEY", "shared"), ("SSH_CLIENT_KEY_APPS", apps)],
            |_| {},
        )
        .await;
        let release = serde_json::json!({"id": "00000000-0000-4000-8000-00000000aaaa", "env": {"BUILD_SSH_KEY": own}});
        world.controller.state().releases.push(release);
        let work = world.repository("work").await;
        let said = work.push_ok(&world.url(), &["master"]).await;
        assert_eq!(said.contains("SSH_CLIENT_KEY_APPS=demo"), apps.is_empty(), "{said}");
        let state = world.controller.snapshot();
        assert_eq!(state.builds[0].request["env"]["SSH_CLIENT_KEY"].as_str(), want);
        assert!(state.builds[0].files().keys().all(|name| !name.ends_with(b"BUILD_SSH_KEY")));
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_submodule_that_cannot_be_had_is_named_with_its_address() {
    let world = World::start_with(&[], |config| config.protocols = "https:http".to_owned()).await;
    let part = world.repository("part").await;
    let work = world.repository("work").await;
    let path = part.dir.to_string_lossy().into_owned();
    work.git(&["-c", "protocol.file.allow=always", "submodule", "add", "--quiet", &path, "p"])
        .await;
    work.commit("with a part").await;
    for (address, want) in [
        (
            path.as_str(),
            format!("submodule p has the URL {path}: file is not allowed, only https, http"),
        ),
        ("../lib.git", "submodule p has the relative URL ../lib.git".to_owned()),
        ("ftp://me:secret@host/lib.git", "ftp://host/lib.git: ftp is not allowed".to_owned()),
    ] {
        work.git(&["config", "--file", ".gitmodules", "submodule.p.url", address]).await;
        work.commit("another address").await;
        let (accepted, said) = work.push(&world.url(), &["master"]).await;
        assert!(!accepted && said.contains(&want), "{want}: {said}");
        assert!(!said.contains("secret"), "{said}");
    }
    assert!(world.controller.state().builds.is_empty());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_named_config_is_no_repository() {
    let (world, work) = World::with_repository().await;
    work.write("config/x", "y");
    work.write("HEAD", "ref: refs/heads/x");
    work.commit("odd names").await;
    work.push_ok(&world.url(), &["master"]).await;
    assert_eq!(world.controller.state().builds[0].files()[&b"config/x"[..]].bytes, b"y");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn links_that_lead_out_are_told_and_left_out() {
    let (world, work) = World::with_repository().await;
    std::fs::create_dir(work.dir.join("docs")).unwrap();
    for (name, target) in
        [("docs/data", "/var/data"), ("docs/up", "../../x"), ("docs/run", "/app/Procfile")]
    {
        symlink(target, work.dir.join(name)).unwrap();
    }
    work.commit("links").await;
    let said = work.push_ok(&world.url(), &["master"]).await;
    assert!(
        said.contains("docs/data -> /var/data") && said.contains("docs/up -> ../../x"),
        "{said}"
    );
    let files = world.controller.state().builds[0].files();
    let names: Vec<_> = files.keys().map(|name| String::from_utf8_lossy(name)).collect();
    assert_eq!(names, ["Procfile", "docs/", "docs/run"]);
    assert_eq!(files[&b"docs/run"[..]].link.as_deref(), Some(&b"../Procfile"[..]));
    world.stop().await;
}
