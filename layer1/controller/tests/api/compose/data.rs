//! Requests that must not delete a project's data, or replace it with an empty volume or database.

use controller_api::{
    ComposeAction, ComposeDomain, ComposeFile, ComposeRequest, ComposeSource, files,
};

use super::world::{World, changes, refusals, run, source, up};

#[tokio::test]
async fn a_service_of_an_inactive_profile_keeps_its_data_and_its_domain() {
    let world = World::start().await;
    let yaml = "services: {web: {image: 'shop:1'}, wiki: {image: 'wiki:1', profiles: [docs], ports: ['80:80']}}";
    let active = ComposeSource { profiles: ["docs".to_owned()].into(), ..source(yaml) };
    let (service, domain) = ("wiki".to_owned(), "wiki.example.com".to_owned());
    let domains = vec![ComposeDomain { service, domain, ..ComposeDomain::default() }];
    world.apply(&ComposeRequest::up(ComposeSource { domains, ..active.clone() })).await;

    assert_eq!(world.plan(&up(yaml)).await.deletable, []);
    let request = ComposeRequest { delete: ["wiki".to_owned()].into(), ..up(yaml) };
    assert!(refusals(&world.plan(&request).await).contains("the project still uses it"));
    world.apply(&up(yaml)).await;
    assert_eq!(world.counts().await["wiki"], 1, "it keeps running");
    world.apply(&ComposeRequest::up(active)).await;
    let routes = world.api().app_routes("shop-wiki").await.unwrap();
    assert_eq!(Vec::from_iter(routes.iter().map(|it| &it.domain)), ["wiki.example.com"]);
}

#[tokio::test]
async fn a_volume_of_the_same_name_in_another_app_replaces_none() {
    let world = World::start().await;
    let yaml = "services: {db: {image: 'store:1', volumes: ['data:/data']}, web: {image: 'shop:1'}}\nvolumes: {data: {}}";
    world.apply(&up(yaml)).await;
    world
        .sql(
            "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_type, path, name) \
             SELECT gen_random_uuid(), 'host1', 'data', 'created', id, release_id, '', '', 'data' FROM apps",
        )
        .await;
    let before = world.current("db").await;
    world.apply(&up(yaml)).await;
    assert_eq!(world.current("db").await.processes["web"].volumes, before.processes["web"].volumes);
}

#[tokio::test]
async fn a_version_of_a_missing_optional_part_is_not_replaced_by_another() {
    let world = World::start().await;
    let _default = world.team_server("default", "17").await;
    let yaml = "
services:
  db: {image: 'postgres:15', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
  web: {image: 'shop:1', environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
";
    let managed = ComposeSource { managed: ["db".to_owned()].into(), ..source(yaml) };
    let refusals = refusals(&world.plan(&ComposeRequest::up(managed.clone())).await);
    assert!(refusals.contains("flynn-host update --add postgres15"), "{refusals}");

    let (_, provider) = world.team_server("default", "15").await;
    world.apply(&ComposeRequest::up(managed)).await;
    assert_eq!(provider.databases().len(), 1);
}

#[tokio::test]
async fn a_managed_database_stays_chosen_after_a_failure() {
    let world = World::start().await;
    let yaml = "services: {cache: {image: 'redis:7'}, web: {image: 'shop:1', environment: ['URL=redis://cache']}}";
    world.builder.fail("shop:1", "manifest unknown");
    let managed = ComposeSource { managed: ["cache".to_owned()].into(), ..source(yaml) };
    assert!(run(&world.api(), "shop", &ComposeRequest::up(managed)).await.error.is_some());
    world.apply(&up(&yaml.replace("shop:1", "shop:2"))).await;
    assert_eq!(world.provider("redis").databases().len(), 1);
}

#[tokio::test]
async fn a_template_does_not_take_over_another_project() {
    let world = World::start().await;
    let yaml = "services: {web: {image: 'shop:1'}}";
    let template = |name: &str| {
        let mut source = source(yaml);
        source.files.insert("template.toml".to_owned(), ComposeFile::new("[variables]"));
        ComposeRequest::up(ComposeSource { template: true, origin: name.to_owned(), ..source })
    };
    let (api, ghost) = (world.api(), template("template ghost"));
    world.apply(&up(yaml)).await;
    let text = refusals(&world.plan(&ghost).await);
    assert!(text.contains("the project exists, and was created from compose files"), "{text}");

    assert_eq!(run(&api, "blog", &ghost).await.error, None);
    let plan = async |request: &ComposeRequest| api.plan_compose("blog", request).await.unwrap();
    assert_eq!(refusals(&plan(&ghost).await), "");
    let text = refusals(&plan(&template("template gitea")).await);
    assert!(text.contains("was created from template ghost"), "{text}");
    let notes = plan(&up(yaml)).await.notes;
    assert!(notes.iter().any(|it| it.text.contains("created from template ghost")), "{notes:?}");
}

#[tokio::test]
async fn a_completed_job_reduces_the_count_once_unless_its_service_restarts() {
    let world = World::start().await;
    let yaml = "
services:
  default: {image: 'shop:1', scale: 2}
  done: {image: 'shop:1', scale: 2, restart: on-failure}
  failed: {image: 'shop:1', restart: on-failure}
  web: {image: 'shop:1', restart: always}";
    world.apply(&up(yaml)).await;
    for (app, status) in
        [("shop-default", 1), ("shop-done", 0), ("shop-failed", 1), ("shop-web", 0)]
    {
        let mut job = world.api().jobs(app).await.unwrap().remove(0);
        // The fake scheduler would overwrite the record of a job that it knows.
        let id = kit_ids::JobId::random(&"host0".parse().unwrap());
        (job.uuid, job.id) = (id.unique_part().parse().ok(), Some(id));
        world.api().put_job(&job).await.unwrap();
        let state = Some(controller_api::JobState::Down);
        let job = controller_api::Job { state, exit_status: Some(status), completed: true, ..job };
        for _ in 0..2 {
            world
                .put(&format!("/apps/{app}/jobs/x"), &serde_json::json!(job).to_string())
                .await
                .ok();
        }
    }
    assert_eq!(Vec::from_iter(world.counts().await.into_values()), [1, 1, 1, 1]);
    let problems = async || {
        let apps = world.api().app_statuses(&Default::default()).await.unwrap().apps;
        let causes = apps.iter().filter_map(|it| Some((&it.app.name, &it.problems.first()?.cause)));
        Vec::from_iter(causes.map(|(app, cause)| format!("{app} {cause}")))
    };
    assert_eq!(problems().await, ["shop-default exited with status 1"]);
    world.apply(&up(yaml)).await;
    assert_eq!(problems().await, [""; 0]);
    assert_eq!(Vec::from_iter(world.counts().await.into_values()), [2, 2, 1, 1]);
}

/// A project that mounts `./data` at `target`, with these files in it.
fn with_data(target: &str, names: &[&str]) -> ComposeRequest {
    let mut source =
        source(&format!("services: {{app: {{image: 'shop:1', volumes: ['./data:{target}']}}}}"));
    for name in names.iter().chain(&[".gitkeep"]) {
        source.files.insert(format!("data/{name}"), ComposeFile::new("text"));
    }
    ComposeRequest::up(source)
}

#[tokio::test]
async fn files_are_deleted_from_a_writable_directory_only_with_consent() {
    let world = World::start().await;
    let deployed = async || Vec::from_iter(files::paths(&world.current("app").await)).join(" ");
    let allowed = |request| ComposeRequest { allow_detach: true, ..request };
    world.apply(&with_data("/data", &["key", "scans/a"])).await;

    // A checkout lacks the files that git ignores.
    let plan = world.plan(&with_data("/data", &[])).await;
    assert_eq!(changes(&plan), "");
    let note = "are kept in their volume: /data/key, /data/scans/a";
    assert!(plan.notes.iter().any(|it| it.text.contains(note)), "{plan:?}");
    world.apply(&with_data("/srv", &["new"])).await;
    assert_eq!(deployed().await, "/srv /srv/key /srv/new /srv/scans/a");

    let rollback = ComposeRequest::new(ComposeAction::Rollback);
    for (request, path) in [(rollback, "/data/new"), (with_data("/srv", &["key/a"]), "/srv/key")] {
        let text = refusals(&world.plan(&request).await);
        assert!(text.contains(path) && text.contains("--allow-detach"), "{text}");
        assert_eq!(refusals(&world.plan(&allowed(request)).await), "");
    }

    // The volume outlasts its mount.
    world
        .sql(
            "INSERT INTO volumes (id, host_id, type, state, app_id, release_id, job_type, path, name) \
             SELECT gen_random_uuid(), 'host1', 'data', 'created', id, release_id, '', '', 'dir.data' FROM apps",
        )
        .await;
    world.apply(&allowed(up("services: {app: {image: 'shop:1'}}"))).await;
    world.apply(&with_data("/srv", &[])).await;
    assert_eq!(deployed().await, "/srv /srv/key /srv/new /srv/scans/a");

    let deletion = allowed(with_data("/srv", &["new"]));
    let text = "service app: these files are deleted, unless a job has changed them: /srv/key, /srv/scans/a";
    assert_eq!(world.plan(&deletion).await.detached[0].to_string(), text);
    world.apply(&deletion).await;
    world.apply(&with_data("/srv", &["new"])).await;
    assert_eq!(deployed().await, "/srv /srv/new");
}

#[tokio::test]
async fn the_rollback_of_an_app_deletes_no_files_from_a_writable_directory() {
    let world = World::start().await;
    world.apply(&with_data("/data", &["key"])).await;
    let first = world.current("app").await.id.unwrap();
    world.apply(&with_data("/data", &["key", "uploads/a"])).await;
    let second = world.current("app").await.id.unwrap();
    world.apply(&with_data("/srv", &["key", "uploads/a"])).await;

    let deploy =
        async |id| world.post("/apps/shop-app/deploy", &format!(r#"{{"id": "{id}"}}"#)).await;
    let message = deploy(first).await.field("message");
    assert!(message.contains("/srv/uploads/a") && message.contains("--allow-detach"), "{message}");
    deploy(second).await.ok();
}

#[tokio::test]
async fn replicas_are_refused_a_volume_that_each_would_own() {
    let world = World::start().await;
    let image = serde_json::json!({"meta": {"image.volumes": r#"["/data"]"#}});
    world.builder.set_image("store:1", image);
    let with = |keys: &str| up(&format!("services: {{db: {{image: 'store:1', {keys}}}}}"));
    world.apply(&with("deploy: {replicas: 1}")).await;

    for (keys, refusal) in [
        ("deploy: {replicas: 2}", "mount a named volume at /data to share it"),
        ("deploy: {replicas: 2}, volumes: [/cache]", "replicas cannot each have their own volume"),
    ] {
        let text = refusals(&world.plan(&with(keys)).await);
        assert!(text.contains(refusal), "{keys}: {text}");
    }
    assert_eq!(world.counts().await["db"], 1);
}
