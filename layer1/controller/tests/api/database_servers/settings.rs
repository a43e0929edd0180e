//! The settings of servers, and the problem of a server that ran out of memory.

use controller_api::{JobState, OperationStatus, ServerSettings, ServerSettingsChange};

use super::*;

const VARIABLE: &str = "DATABASE_SETTINGS";

fn set(name: &str, value: &str) -> ServerSettingsChange {
    ServerSettingsChange { set: [(name.to_owned(), value.to_owned())].into(), unset: Vec::new() }
}

fn jit(settings: &ServerSettings) -> [Option<&str>; 2] {
    let setting = settings.settings.iter().find(|it| it.name == "jit").unwrap();
    [setting.value.as_deref(), setting.current.as_deref()]
}

#[tokio::test]
async fn settings_are_checked_applied_kept_and_inherited() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let resource = world.add("shop", json!({"dedicated": true})).await.unwrap();
    let name = world.server(&resource).await.name;
    let path = format!("/database-servers/{name}/settings");
    let admin = cluster.user("ada", "admin", On::Team("red")).await;
    for (body, error) in [
        (json!({"set": {"fsync": "off"}}), "is not a setting that can be changed"),
        (json!({"set": {"work_mem": "8MB'\nfsync = off"}}), "expected 1MB to 1GB"),
        (json!({"unset": ["wal_level"]}), "is not a setting that can be changed"),
        (json!({"set": {"jit": "on"}, "unset": ["jit"]}), "cannot both set and unset jit"),
    ] {
        let refused = admin.patch(&path, &body.to_string()).await;
        assert!(refused.status == 400 && refused.body.contains(error), "{refused:?}");
    }
    let driver = cluster.server_driver(&name).await;
    driver.lock()["settings"] = json!({"jit": "on", "work_mem": "<script>"});
    let changed = admin.api().change_server_settings(&name, &set("JIT", "false")).await.unwrap();
    assert_eq!(jit(&changed), [Some("off"), Some("on")]);
    assert!(!json!(changed).to_string().contains("<script>"));
    let entry = admin.get("/audit?count=1").await.ok()[0].to_string();
    assert!(entry.contains(&path) && entry.contains("JIT"), "{entry}");
    let read = async || api.server_settings(&name).await.unwrap();
    eventually("the server restarts", async || !read().await.is_restarting).await;
    assert!(!read().await.is_applied);
    driver.lock()["settings"] = json!({"jit": "off"});
    assert!(read().await.is_applied);
    assert!(!api.change_server_settings(&name, &set("jit", "0")).await.unwrap().is_restarting);

    let resize = TeamServerChange { memory: Some(2 * GB), ..TeamServerChange::default() };
    api.change_team_server(&name, &resize).await.unwrap();
    eventually("the server restarts", async || !read().await.is_restarting).await;
    assert_eq!(jit(&read().await), [Some("off"), Some("off")]);

    // These providers cannot copy data, so neither operation gets further than creating its server.
    let id = resource.id.as_ref().unwrap();
    let fork = OperationRequest::for_resource(OperationKind::Fork, "postgres", id);
    let mut relocation = OperationRequest::for_resource(OperationKind::Move, "postgres", id);
    relocation.options.memory = Some(3 * GB);
    for (app, request) in [("blog", fork), ("shop", relocation)] {
        let before = api.team_servers().await.unwrap();
        let mut new = None;
        let started = api.start_operation(app, &request).await.unwrap();
        eventually("a server is created", async || {
            let operation = api.operation(app, &started.id).await.unwrap();
            let mut all = api.team_servers().await.unwrap().into_iter();
            new = all.find(|it| before.iter().all(|known| known.name != it.name));
            assert!(new.is_some() || operation.status == OperationStatus::Running, "{operation:?}");
            new.is_some()
        })
        .await;
        assert_eq!(cluster.env(&new.unwrap().name).await[VARIABLE], r#"{"jit":"off"}"#);
    }
    let refused = api.change_server_settings(&name, &set("jit", "on")).await.unwrap_err();
    assert!(refused.to_string().contains("mov"), "{refused}");
}

#[tokio::test]
async fn memory_settings_must_fit_the_server() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let resource = world.add("shop", json!({"memory": GB})).await.unwrap();
    let name = world.server(&resource).await.name;
    let driver = cluster.server_driver(&name).await;
    driver.lock()["settings"] = json!({"jit": "on"});
    for setting in ["maintenance_work_mem", "work_mem"] {
        let refused = api.change_server_settings(&name, &set(setting, "257MB")).await.unwrap_err();
        let expected = format!(
            "{setting}=257MB would exceed a quarter of the server's 1GB of memory: use at most {setting}=256MB, or \
             first raise the memory with `flynn resource resize {name} --memory SIZE`"
        );
        assert!(refused.to_string().ends_with(&expected), "{refused}");
    }
    let resize = |memory| TeamServerChange { memory: Some(memory), ..TeamServerChange::default() };
    let is_running = async || !api.server_settings(&name).await.unwrap().is_restarting;
    api.change_team_server(&name, &resize(8 * GB)).await.unwrap();
    eventually("the server restarts", is_running).await;
    api.change_server_settings(&name, &set("maintenance_work_mem", "2GB")).await.unwrap();
    eventually("the server restarts", is_running).await;

    let hint = "first run `flynn pg settings set maintenance_work_mem=";
    let refused = api.change_team_server(&name, &resize(GB / 2)).await.unwrap_err();
    assert!(refused.to_string().ends_with(&format!("{hint}128MB`")), "{refused}");

    let id = resource.id.as_ref().unwrap();
    let fork = OperationRequest::for_resource(OperationKind::Fork, "postgres", id);
    let mut relocation = OperationRequest::for_resource(OperationKind::Move, "postgres", id);
    relocation.options.dedicated = true;
    relocation.options.memory = Some(GB / 2);
    for (app, request) in [("bank", fork), ("shop", relocation)] {
        let error = world.run(app, &request).await.error.unwrap();
        assert!(error.contains(hint) && error.contains(&name), "{error}");
    }
    let servers = api.team_servers().await.unwrap();
    assert_eq!(Vec::from_iter(servers.iter().map(|it| it.memory)), [8 * GB]);
}

/// They are not checked against the memory, which is at least 256 MB.
#[test]
fn the_largest_sizes_of_mysql_fit_its_smallest_server() {
    let list = appliance_api::settings::MARIADB;
    for setting in list.0.iter().filter(|it| it.bounds()[1].ends_with('B')) {
        let mut checked = list.parse(None).unwrap();
        checked.set(setting, &setting.bounds()[1]).unwrap();
        assert!(checked.remove(setting.name).unwrap() <= (256 << 20) / 4, "{}", setting.name);
    }
}

#[tokio::test]
async fn a_kill_for_memory_is_reported_with_the_next_step() {
    let world = World::start().await;
    let (cluster, api) = (&world.cluster, world.cluster.api());
    let resource = world.add("shop", json!({})).await.unwrap();
    let name = world.server(&resource).await.name;
    let hint = format!("flynn resource resize {name} --memory");
    let is_reported = async || {
        let info = api.resource_info("shop", resource.id.as_ref().unwrap()).await.unwrap();
        info.usage.problem.is_some_and(|it| it.contains("out of memory") && it.contains(&hint))
    };
    let driver = cluster.server_driver(&name).await;
    for (age, is_recent) in [(60, true), (3600, false)] {
        driver.lock()["oom_kill_age"] = json!(age);
        assert_eq!(is_reported().await, is_recent);
    }
    // Until then, the scheduler's reports would replace the error.
    let is_up = async || {
        let jobs = api.jobs(&name).await.unwrap();
        jobs.iter().any(|job| job.process_type == "postgres" && job.state == Some(JobState::Up))
    };
    fixture::eventually("the server's job is up", is_up).await;
    cluster.sql("UPDATE jobs SET host_error = 'killed: out of memory (limit 1 GB)' WHERE type = 'postgres'").await;
    assert!(is_reported().await);
}
