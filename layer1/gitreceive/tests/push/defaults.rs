//! The defaults that a build gets from the app's previous slug.

use serde_json::{Value, json};

use crate::world::{Work, World};

const VARIABLE: &str = "BUILD_ENV_FLYNN_DEFAULTS";

/// Pushes a new commit, and returns the defaults of its build.
async fn push(world: &World, work: &Work) -> Value {
    work.commit("next").await;
    work.push_ok(&world.url(), &["master"]).await;
    world.controller.state().builds.last().unwrap().request["env"][VARIABLE].clone()
}

/// Changes the defaults in the metadata of the newest slug.
fn set_stored(world: &World, defaults: Option<&str>) {
    let mut state = world.controller.state();
    let env = state.builds.last_mut().unwrap().request["env"].as_object_mut().unwrap();
    env.remove(VARIABLE);
    env.extend(defaults.map(|defaults| (VARIABLE.to_owned(), json!(defaults))));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_keeps_the_defaults_of_its_first_build() {
    let (world, work) = World::with_repository().await;
    let month = || json!(chrono::Utc::now().format("%Y-%m").to_string());
    let before = month();
    let first = push(&world, &work).await;
    assert!(first == before || first == month(), "{first}");
    set_stored(&world, Some("2020-02"));
    assert_eq!(push(&world, &work).await, "2020-02");
    assert_eq!(push(&world, &work).await, "2020-02");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_defaults_fail_every_build_until_there_is_consent() {
    for stored in [None, Some("0.5")] {
        let (world, work) = World::with_repository().await;
        push(&world, &work).await;
        set_stored(&world, stored);
        assert_ne!(push(&world, &work).await, "0.5", "nothing changes for this app");

        set_stored(&world, stored);
        world.controller.state().releases.last_mut().unwrap()["env"] =
            json!({"DATABASE_URL": "postgres://db/shop"});
        work.write("artisan", "");
        work.commit("next").await;
        for _ in 0..2 {
            let (accepted, output) = work.push(&world.url(), &["master"]).await;
            assert!(!accepted && output.contains("set DB_CONNECTION=sqlite"), "{output}");
            assert!(output.contains("`flynn -a demo consent add new-build-defaults`"), "{output}");
            assert!(!output.contains("Node.js"), "{output}");
        }
        assert_eq!(world.controller.state().builds.len(), 2);

        let consent = json!({"risk": "new-build-defaults", "subject": "", "author": "ann"});
        world.controller.state().projects.consents = vec![consent];
        let month = push(&world, &work).await;
        assert_ne!(month, "0.5");
        world.controller.state().projects.consents.clear();
        assert_eq!(push(&world, &work).await, month);
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_gets_the_defaults_of_its_parent() {
    let (world, work) = World::with_repository().await;
    world.controller.state().app_meta = json!({"flynn-preview-of": "parent"});
    push(&world, &work).await;
    set_stored(&world, Some("2020-02"));
    assert_eq!(push(&world, &work).await, "2020-02", "the parent has no slug");
    set_stored(&world, Some("2019-01"));
    {
        let mut state = world.controller.state();
        state.parent_release = state.releases.pop();
    }
    assert_eq!(push(&world, &work).await, "2019-01");

    // The shared runtime would be the default of a new app.
    world.controller.state().releases.clear();
    world.controller.state().accounts.calls.clear();
    work.write("package.json", "{}");
    assert_eq!(push(&world, &work).await, "2019-01");
    let calls = world.controller.snapshot().accounts.calls;
    assert!(!calls.iter().any(|call| call.starts_with("GET /apps/gitreceive ")), "{calls:?}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_built_if_the_previous_slug_cannot_be_read() {
    let (world, work) = World::with_repository().await;
    push(&world, &work).await;
    world.controller.state().builds.clear();
    work.commit("next").await;
    let (accepted, output) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && output.contains("cannot read the previous slug"), "{output}");
    assert!(world.controller.state().builds.is_empty());
    world.stop().await;
}
