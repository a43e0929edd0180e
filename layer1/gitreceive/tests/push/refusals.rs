//! What git would refuse is refused before anything is built, with what to do about it.

use std::io::Write as _;
use std::process::Stdio;

use crate::world::{Work, World, noise, told};

/// Pushes, which must fail before a build; gives the error.
async fn refused(world: &World, work: &Work, refs: &[&str]) -> String {
    let builds = world.controller.state().builds.len();
    let (accepted, said) = work.push(&world.url(), refs).await;
    assert!(!accepted, "{refs:?} was accepted: {said}");
    assert_eq!(world.controller.state().builds.len(), builds, "{refs:?} was built: {said}");
    said
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shallow_clone_pushes_where_the_platform_has_the_rest() {
    let (world, work) = World::with_repository().await;
    work.write("a", "2");
    work.commit("two").await;
    let origin = format!("file://{}", work.dir.display());
    let clone = async |name: &str| {
        let path = world.dir.path().join(name).to_string_lossy().into_owned();
        work.git(&["clone", "--quiet", "--depth=1", &origin, &path]).await;
        Work { dir: path.into(), ..work.clone() }
    };
    let shallow = clone("shallow").await;
    let said = refused(&world, &shallow, &["HEAD:master"]).await;
    assert!(said.contains("git fetch --unshallow"), "{said}");
    shallow.git(&["fetch", "--quiet", "--unshallow"]).await;
    shallow.push_ok(&world.url(), &["HEAD:master"]).await;

    work.write("a", "3");
    let commit = work.commit("three").await;
    let shallow = clone("shallow-again").await;
    shallow.push_ok(&world.url(), &["--force", "HEAD:master"]).await;
    work.git(&["clone", "--quiet", &world.url(), "../whole"]).await;
    assert_eq!(work.git(&["-C", "../whole", "rev-parse", "HEAD"]).await, commit);
    assert_eq!(work.git(&["-C", "../whole", "rev-list", "--count", "HEAD"]).await, "3");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_branch_takes_commits_only() {
    let (world, work) = World::with_repository().await;
    work.git(&["tag", "-a", "v2", "-m", "second"]).await;
    let said = refused(&world, &work, &["master", "v2:refs/heads/side"]).await;
    assert!(said.contains("git push flynn 'v2^{}:refs/heads/side'"), "{said}");
    let tree = work.git(&["rev-parse", "HEAD^{tree}"]).await;
    let said = refused(&world, &work, &[&format!("{tree}:refs/heads/master")]).await;
    assert!(said.contains(&format!("must be a commit, and {tree} is a tree")), "{said}");
    work.push_ok(&world.url(), &["v2^{}:refs/heads/master", "v2"]).await;
    let refs = work.git(&["ls-remote", &world.url()]).await;
    assert!(refs.contains("refs/tags/v2"), "{refs}");
    work.commit("three").await;
    work.git(&["tag", "-a", "v3", "-m", "third"]).await;
    let said = refused(&world, &work, &["v3:master"]).await;
    assert!(said.contains("git push flynn 'v3^{}:master'"), "{said}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn branches_that_cannot_both_be_there_are_refused() {
    let (world, work) = World::with_repository().await;
    work.push_ok(&world.url(), &["master", "master:a"]).await;
    work.commit("two").await;
    let said = refused(&world, &work, &["master", "master:refs/heads/a/b"]).await;
    assert!(said.contains("'refs/heads/a' exists") && said.contains("rename or delete"), "{said}");
    // One goes, the other comes: that is possible in one push.
    work.push_ok(&world.url(), &["master", ":a", "master:c/b"]).await;
    let refs = work.git(&["ls-remote", &world.url()]).await;
    assert!(refs.contains("refs/heads/c/b") && !refs.contains("refs/heads/a\n"), "{refs}");
    world.stop().await;
}

/// Writes an object that git itself would not make.
async fn object(work: &Work, kind: &str, bytes: &[u8]) -> String {
    let file = work.dir.join("../object");
    std::fs::File::create(&file).unwrap().write_all(bytes).unwrap();
    let mut command = work.command(&["hash-object", "-t", kind, "-w", "--literally", "--stdin"]);
    let input = Stdio::from(std::fs::File::open(&file).unwrap());
    let made = command.stdin(input).output().await.unwrap();
    String::from_utf8(made.stdout).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_objects_are_refused_and_harmless_faults_of_old_programs_are_not() {
    let (world, work) = World::with_repository().await;
    let blob = object(&work, "blob", b"x").await;
    let id = (0..40).step_by(2).map(|at| u8::from_str_radix(&blob[at..at + 2], 16).unwrap());
    let tree = [&b"100644 .git\0"[..], &id.collect::<Vec<_>>()].concat();
    let tree = object(&work, "tree", &tree).await;
    let bad = work.git(&["commit-tree", &tree, "-m", "bad"]).await;
    let said = refused(&world, &work, &[&format!("{bad}:refs/heads/master")]).await;
    assert!(said.contains("hasDotgit"), "{said}");

    let tree = work.git(&["rev-parse", "HEAD^{tree}"]).await;
    let old = format!("tree {tree}\nauthor x <y> 0 -7\ncommitter x <y> 0 -7\n\nold\n");
    let old = object(&work, "commit", old.as_bytes()).await;
    work.push_ok(&world.url(), &[&format!("{old}:refs/heads/master")]).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_could_not_be_opened_again_is_refused_and_can_be_made_smaller() {
    let world =
        World::start_with(&[], |config| config.limits.repository = kit_units::Bytes::kib(300))
            .await;
    let work = world.repository("work").await;
    work.push_ok(&world.url(), &["master"]).await;
    let first = work.git(&["rev-parse", "HEAD"]).await;
    for (seed, is_too_large) in [(1, false), (2, true)] {
        std::fs::write(work.dir.join("noise"), noise(seed, 200_000)).unwrap();
        work.commit("large").await;
        if is_too_large {
            let said = refused(&world, &work, &["master"]).await;
            assert!(said.contains("over its size limit"), "{said}");
        } else {
            work.push_ok(&world.url(), &["master"]).await;
        }
    }
    // The same file without the older one in its history.
    work.git(&["reset", "--quiet", "--soft", &first]).await;
    work.commit("large, once").await;
    let said = work.push_ok(&world.url(), &["--force", "master"]).await;
    assert!(told(&said).contains(&"=====> Application deployed"), "{said}");
    world.stop().await;
}
