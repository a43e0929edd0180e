//! What an `app.json` gives a new app, and what it leaves alone later.

use serde_json::json;

use crate::world::World;

const FILE: &str = r#"{
  "env": {"MODE": "demo", "SECRET": {"generator": "secret"}, "TOKEN": {"description": "of the bank"}},
  "formation": {"web": {"quantity": 2}},
  "scripts": {"postdeploy": "seed the shop"},
  "image": "x"
}"#;

#[tokio::test(flavor = "multi_thread")]
async fn an_app_json_sets_up_a_new_app_once() {
    let (world, work) = World::with_repository().await;
    work.write("app.json", FILE);
    work.commit("two").await;
    let said = work.push_ok(&world.url(), &["master"]).await;
    for line in [
        "not set: TOKEN (of the bank)",
        "Ignoring unsupported keys in app.json: image",
        "Scaling initial release to web=2",
        "Running the postdeploy script",
    ] {
        assert!(said.contains(line), "{line} in {said}");
    }
    let state = world.controller.snapshot();
    assert_eq!(state.formations.values().copied().collect::<Vec<_>>(), [2]);
    let env = state.releases[0]["env"].clone();
    assert_eq!((&env["MODE"], env["SECRET"].as_str().unwrap().len()), (&json!("demo"), 64));
    let stdin = String::from_utf8_lossy(&state.builds[0].stdin).into_owned();
    assert!(stdin.contains(env["SECRET"].as_str().unwrap()), "builds see it too");
    let args = json!(["/runner/init", "bash", "-c", "seed the shop"]);
    assert_eq!((state.commands.len(), &state.commands[0]["args"]), (1, &args));

    // Somebody removes a variable and changes another one.
    {
        let mut state = world.controller.state();
        let env = state.releases.last_mut().unwrap()["env"].as_object_mut().unwrap();
        env.remove("MODE");
        env.insert("SECRET".to_owned(), json!("mine"));
    }
    work.commit("three").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(accepted && !said.contains("postdeploy"), "{said}");
    let state = world.controller.snapshot();
    assert_eq!(state.releases.last().unwrap()["env"], json!({"SECRET": "mine"}));
    assert_eq!(state.commands.len(), 1);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_gets_the_review_environment() {
    let (world, work) = World::with_repository().await;
    world.controller.state().app_meta = json!({"flynn-preview-of": "parent"});
    let review = json!({"env": {"MODE": "review"}, "scripts": {"pr-predestroy": "clean"}});
    let with_review = json!({"env": {"MODE": "live"}, "environments": {"review": review}});
    for (file, script) in [(with_review, json!("clean")), (json!({}), json!(null))] {
        work.write("app.json", &file.to_string());
        work.commit("next").await;
        work.push_ok(&world.url(), &["master"]).await;
        let state = world.controller.snapshot();
        let release = state.releases.last().unwrap();
        assert_eq!(release["env"]["MODE"], "review");
        assert_eq!(release["meta"][registry_api::META_PREDESTROY], script);
        assert_eq!(state.builds[0].request["env"][slug::PREVIEW_VARIABLE], "true");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn postdeploy_runs_only_on_databases_that_the_push_has_created() {
    for (has_resource, env, risk) in [
        (false, json!({}), None),
        (true, json!({}), Some("the app's databases or volumes may already have data")),
        (false, json!({"DB": "mysql://db.test/a"}), Some("DB may point to a database")),
    ] {
        let (world, work) = World::with_repository().await;
        world.controller.state().resources.extend(has_resource.then(|| json!({})));
        let file = json!({"env": env, "addons": ["redis"], "scripts": {"postdeploy": "seed 'a'"}});
        work.write("app.json", &file.to_string());
        work.commit("two").await;
        let output = work.push_ok(&world.url(), &["master"]).await;
        assert_eq!(world.controller.state().commands.is_empty(), risk.is_some(), "{output}");
        if let Some(risk) = risk {
            let command = r#"To run it: flynn -a demo run bash -c "seed 'a'""#;
            assert!(output.contains(risk) && output.contains(command), "{output}");
        }
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn process_settings_outlive_a_push_and_a_release_command_is_warned_of_volumes() {
    let (world, work) = World::with_repository().await;
    world.controller.state().plan.types = "web,release";
    work.write("app.json", r#"{"healthchecks": {"web": [{"type": "startup", "path": "/up"}]}}"#);
    work.commit("two").await;
    let said = work.push_ok(&world.url(), &["master"]).await;
    assert!(!said.contains("app.json") && !said.contains("volumes"), "{said}");
    {
        let mut state = world.controller.state();
        let web = &mut state.releases.last_mut().unwrap()["processes"]["web"];
        (web["stop_timeout"], web["volumes"]) =
            (json!(90_000_000_000_u64), json!([{"path": "/db"}]));
    }
    work.commit("three").await;
    let said = work.push_ok(&world.url(), &["master"]).await;
    assert!(said.contains("release command runs without the app's volumes (web:/db)"), "{said}");
    let web = world.controller.state().releases.last().unwrap()["processes"]["web"].clone();
    assert_eq!(
        web["ports"][0]["service"]["check"],
        json!({"type": "http", "path": "/up", "startup_only": true})
    );
    assert_eq!(web["stop_timeout"], 90_000_000_000_u64);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_push_replaces_the_cron_entries_of_the_release() {
    let (world, work) = World::with_repository().await;
    let push = async |cron: serde_json::Value| {
        work.write("app.json", &json!({ "cron": cron }).to_string());
        work.commit("next").await;
        work.push(&world.url(), &["master"]).await
    };
    let meta = || world.controller.state().releases.last().unwrap()["meta"]["git.cron"].clone();
    let (accepted, said) = push(json!([{"command": "a", "schedule": "0 0 30 2 *"}])).await;
    assert!(!accepted && said.contains("app.json: cron[0]: the cron expression"), "{said}");
    assert!(world.controller.state().builds.is_empty());
    let (accepted, said) = push(json!([{"command": "report", "schedule": "@daily"}])).await;
    assert!(accepted && meta().as_str().unwrap().contains(r#""command":"report""#), "{said}");
    let (accepted, said) = push(json!([])).await;
    assert!(accepted && meta().is_null(), "{said}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_app_json_ends_the_push_before_the_build() {
    let (world, work) = World::with_repository().await;
    work.write("app.json", "{\n  \"volumes\": {},\n}");
    work.commit("two").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("app.json, line 3: trailing comma"), "{said}");
    assert!(world.controller.state().builds.is_empty());

    // A file with only Heroku's keys never does.
    work.write("app.json", r#"{"formation": [{"process": "web", "quantity": 1}]}"#);
    work.commit("three").await;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(accepted && said.contains("app.json: formation (expected an object)"), "{said}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn add_ons_are_created_once_even_if_a_push_fails() {
    let (world, work) = World::with_repository().await;
    let addons = json!(["rediscloud:30", {"plan": "heroku-redis", "as": "CACHE"}, "sendgrid"]);
    work.write("app.json", &json!({ "addons": addons }).to_string());
    work.commit("two").await;
    world.controller.state().plan.exit = 1;
    let (accepted, said) = work.push(&world.url(), &["master"]).await;
    assert!(!accepted && said.contains("unknown add-on \"sendgrid\""), "{said}");
    world.controller.state().plan.exit = 0;
    work.push_ok(&world.url(), &["master"]).await;
    let state = world.controller.snapshot();
    let [first, second] = [0, 1].map(|index| &state.resources[index]["env"]["REDIS_URL"]);
    let env = json!({"REDISCLOUD_URL": first, "REDIS_URL": first, "CACHE_URL": second});
    assert_eq!(state.releases[0]["env"], env);

    // A resource that the user has removed does not come back.
    world.controller.state().resources.pop();
    world.controller.state().releases[0]["env"].as_object_mut().unwrap().remove("CACHE_URL");
    work.commit("three").await;
    let said = work.push_ok(&world.url(), &["master"]).await;
    assert!(said.contains("CACHE_URL is not set"), "{said}");
    assert_eq!(world.controller.state().resources.len(), 1);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_limits_and_volumes_come_from_the_repository() {
    let (world, work) = World::with_repository().await;
    work.write("app.conf", "key = 1");
    let outside = tempfile::NamedTempFile::new().unwrap();
    let outside = format!(r#""files": {{"/a": {{"source": {}}}}}"#, json!(outside.path()));
    for (entry, want) in [
        (outside.as_str(), "is not a regular file in the repository"),
        (r#""files": {"/proc/a": {"source": "app.conf"}}"#, "the platform provides /proc"),
        (r#""volumes": {"web:/data": {"sise": "1GB"}}"#, "line 1: volumes: unknown field `sise`"),
        (r#""routes": [{"type": "tcp"}]"#, "routes[0]: a tcp route needs a port"),
        (
            r#""formation": {"web": {"limits": {"ram": 1}}}"#,
            "formation.web.limits: invalid resource limit type",
        ),
    ] {
        work.write("app.json", &format!("{{{entry}}}"));
        work.commit("invalid").await;
        let (accepted, said) = work.push(&world.url(), &["master"]).await;
        assert!(!accepted && said.contains(want), "{said}");
    }
    work.write(
        "app.json",
        r#"{"files": {"/etc/app.conf": {"source": "app.conf", "mode": "600"}},
            "volumes": {"web:/data": {"size": "1GB"}}, "formation": {"web": {"limits": {"cpu": 0.5}}}}"#,
    );
    work.commit("valid").await;
    work.push_ok(&world.url(), &["master"]).await;
    let release = world.controller.state().releases.last().unwrap().clone();
    assert_eq!(release["meta"]["file:/etc/app.conf"], r#"{"content":"a2V5ID0gMQ==","mode":384}"#);
    let web = &release["processes"]["web"];
    assert_eq!(
        (&web["volumes"][0]["size"], &web["resources"]["cpu"]["limit"]),
        (&json!(1 << 30), &json!(500))
    );
    world.stop().await;
}
