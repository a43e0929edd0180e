//! What a release is made of, and what happens between the build and its deployment.

use controller_api::BuildStep;
use serde_json::json;

use crate::controller::{APP, BUILDER, RUNNER, until};
use crate::world::{World, told};

#[tokio::test(flavor = "multi_thread")]
async fn what_is_configured_during_a_push_stays() {
    let (world, work) = World::with_repository().await;
    work.push_ok(&world.url(), &["master"]).await;
    work.commit("two").await;
    world.controller.hold.send_replace(true);
    let url = world.url();
    let configure = async {
        until("it builds", || world.controller.state().builds.len() == 2).await;
        {
            let mut state = world.controller.state();
            let mut changed = state.releases[0].clone();
            changed["id"] = json!("0f0e0d0c-3333-4222-8333-00000000000e");
            changed["env"]["DURING_BUILD"] = json!("1");
            state.formations.insert("0f0e0d0c-3333-4222-8333-00000000000e".to_owned(), 1);
            state.formations.insert(RUNNER.to_owned(), 1);
            state.releases.push(changed);
            state.plan.set_before_deploy = Some(("BEFORE_DEPLOY", "2"));
        }
        world.controller.hold.send_replace(false);
    };
    let ((accepted, said), ()) = tokio::join!(work.push(&url, &["master"]), configure);
    assert!(accepted && !said.contains("Scaling initial"), "{said}");
    let state = world.controller.snapshot();
    let deployed = state.releases.last().unwrap();
    assert_eq!(deployed["env"], json!({"DURING_BUILD": "1", "BEFORE_DEPLOY": "2"}));
    assert_eq!(deployed["artifacts"][1], state.builds[1].request["env"]["SLUG_IMAGE_ID"]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_job_mounts_the_verified_runtimes_of_the_previous_slug() {
    let (world, work) = World::with_repository().await;
    let layer = |digit: &str| {
        let id = digit.repeat(64);
        json!({"id": id, "type": "application/vnd.flynn.image.squashfs.v1", "length": 1, "hashes": {"sha512_256": id}})
    };
    {
        let mut state = world.controller.state();
        let mut pruned = layer("e");
        pruned["meta"] = json!({"slugbuilder.dependencies": "node"});
        state.plan.layers = vec![layer("a"), pruned, layer("b")];
        state.plan.dependencies = vec![layer("f"), layer("d")];
        state.plan.tools = vec![layer("c"), layer("d")];
    }
    let path = |digit: &str| format!("/slugs/layers/{}.squashfs", digit.repeat(64));
    for digit in ["a", "b", "c", "d", "e", "f"] {
        world.blobs.put(&path(digit), Vec::new());
    }
    work.push_ok(&world.url(), &["master"]).await;
    world.blobs.remove(&path("d"));
    work.commit("two").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("which this app has not uploaded"), "{said}");
    let state = world.controller.snapshot();
    assert_eq!(state.builds[0].request["artifacts"], json!([BUILDER]));
    let ids: Vec<_> = state.images.iter().map(|image| image["id"].clone()).collect();
    assert_eq!(state.builds[1].request["artifacts"], json!([ids[0], ids[1], BUILDER]));
    let layers = |image: usize| &state.images[image]["manifest"]["rootfs"][0]["layers"];
    assert_eq!(layers(0), &json!([layer("c")]), "a tool that the store has");
    assert_eq!(layers(1), &json!([layer("a"), layer("f")]), "the runtime and the whole install");
    assert_eq!(state.images[1]["meta"]["blobstore"], "true");
    let mounted = ["c", "a", "f"].map(|digit| digit.repeat(64)).join(",");
    assert_eq!(state.builds[1].request["env"]["MOUNTED_RUNTIME_LAYERS"], mounted);

    // The layers of an unverified slug are not mounted.
    world.controller.state().plan.is_unverified = true;
    world.blobs.put(&path("d"), Vec::new());
    work.push_ok(&world.url(), &["master"]).await;
    let request = world.controller.state().builds[2].request.clone();
    assert_eq!(request["artifacts"], json!([BUILDER]));
    assert!(request["env"].get("MOUNTED_RUNTIME_LAYERS").is_none());
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_job_gets_the_dates_of_the_current_slug() {
    let (world, work) = World::with_repository().await;
    let layer = |digit: &str| {
        let id = digit.repeat(64);
        world.blobs.put(&format!("/slugs/layers/{id}.squashfs"), Vec::new());
        let meta = json!({"slugbuilder.date": format!("1:{digit}")});
        json!({"id": id, "type": kit_artifact::LAYER_TYPE, "hashes": {"sha512_256": id}, "meta": meta})
    };
    world.controller.state().plan.layers = vec![layer("a")];
    world.controller.state().plan.dependencies = vec![layer("b")];

    work.push_ok(&world.url(), &["master"]).await;
    work.commit("two").await;
    work.push_ok(&world.url(), &["master"]).await;

    assert_eq!(world.controller.snapshot().builds[1].request["env"]["LAYER_DATES"], "1:a,1:b");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_does_not_wait_for_the_build_cache() {
    let (world, work) = World::with_repository().await;
    for status in [0, 1] {
        world.controller.state().plan.exit_after_deployment = Some(status);
        work.commit(&format!("exit {status}")).await;
        let (accepted, output) = work.push(&world.url(), &["master"]).await;
        assert!(accepted && output.contains("Application deployed"), "{output}");
        assert_eq!(output.contains("cache may not have been saved"), status == 1, "{output}");
        assert!(!output.contains("flynn-published"), "{output}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_command_runs_once_and_its_failure_deploys_nothing() {
    let (world, work) = World::with_repository().await;
    {
        let mut state = world.controller.state();
        state.plan.types = "web,release";
        state.plan.command_exit = 3;
    }
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("release command failed"), "{said}");
    assert!(told(&said).contains(&"migrated") && said.contains("exit status 3"), "{said}");
    assert!(world.controller.state().releases.is_empty());
    assert_eq!(world.controller.state().steps, [BuildStep::Create, BuildStep::Keep]);
    assert!(said.contains("hint: the build is kept. Setting a variable"), "{said}");
    assert_eq!(work.git(&["ls-remote", &world.url()]).await, "");

    world.controller.state().plan.command_exit = 0;
    work.push_ok(&world.url(), &["master"]).await;
    let state = world.controller.snapshot();
    assert_eq!(state.commands.len(), 2, "one for each push");
    let command = &state.commands[1];
    assert_eq!(command["args"], json!(["/runner/init", "start", "release"]));
    assert_eq!(command["release_env"], true);
    assert_eq!(command["release"], state.releases[0]["id"]);
    assert_eq!(state.formations.values().copied().collect::<Vec<_>>(), [1], "web alone");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_command_that_is_not_found_gets_a_hint() {
    let (world, work) = World::with_repository().await;
    {
        let mut state = world.controller.state();
        state.plan.types = "web,release";
        state.plan.command_exit = 127;
    }
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("is a development dependency"), "{said}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_without_a_web_process_says_so() {
    let (world, work) = World::with_repository().await;
    for types in ["", "worker"] {
        world.controller.state().plan.types = types;
        work.commit("again").await;
        let (accepted, said) = work.push(&world.url(), &["master"]).await;
        assert!(accepted && !said.contains("Scaling initial"), "{said}");
        assert!(said.contains("there is no web process") && said.contains("Procfile"), "{said}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_release_command_runs_again_if_the_variables_have_changed() {
    let (world, work) = World::with_repository().await;
    work.push_ok(&world.url(), &["master"]).await;
    work.commit("two").await;
    world.controller.state().plan.types = "web,release";
    world.controller.state().plan.set_before_deploy = Some(("LATE", "1"));
    let said = work.push_ok(&world.url(), &["master"]).await;
    assert!(said.contains("The app changed during the push"), "{said}");
    let state = world.controller.snapshot();
    let deployed = state.releases.last().unwrap();
    assert_eq!((state.commands.len(), &deployed["env"]["LATE"]), (2, &json!("1")));
    assert_eq!(state.commands[1]["release"], deployed["id"]);
    world.stop().await;
}

/// Repositories of format 1 have no record of their push, but an index and logs of refs.
#[tokio::test(flavor = "multi_thread")]
async fn a_repository_that_an_older_version_stored_is_pushed_to() {
    let (world, work) = World::with_repository().await;
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all(".git", work.dir.join(".git")).unwrap();
    world.blobs.put(&format!("/repos/{APP}.tar"), archive.into_inner().unwrap());
    let first = work.git(&["rev-parse", "HEAD"]).await;
    let second = work.commit("two").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(accepted && said.contains(&format!("{}..{}", &first[..7], &second[..7])), "{said}");
    let refs = work.git(&["ls-remote", &world.url(), "refs/heads/master"]).await;
    assert!(refs.starts_with(&second), "{refs}");

    // A push that fails leaves the branch as it was, also when nobody knows of its deployment any more.
    world.controller.state().plan.deploy_error = Some("it did not work");
    work.commit("three").await;
    assert!(!work.push(&world.url(), &["master"]).await.0);
    world.controller.forget_deployments();
    let refs = work.git(&["ls-remote", &world.url(), "refs/heads/master"]).await;
    assert!(refs.starts_with(&second), "{refs}");
    world.stop().await;
}
