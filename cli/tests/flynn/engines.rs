//! The commands that all database engines share, and their databases in exports.

use std::os::unix::fs::PermissionsExt as _;

use discoverd_api::Instance;
use fixture::{Call, FakeDatabase};
use kit_http::ApiError;
use serde_json::{Value, json};

use crate::demo::{Demo, text};
use crate::invocation::TestUser;

/// One short frame of a transfer. Scripted responses use it for a connection that is lost before the result.
fn frame(kind: char, content: &str) -> String {
    format!(
        "{kind}\0\0\0{}{content}",
        char::from(u8::try_from(content.len()).expect("a short frame"))
    )
}

fn dump_path(resource: &Value) -> String {
    format!("/providers/redis/resources/{}/dump", text(&resource["id"]))
}

/// Returns the resources of `REDIS_URL` and `CACHE_URL`, whose data is `main` and `cache`.
async fn with_redis() -> (Demo, Value, Value) {
    let demo = Demo::start().await;
    let main = demo.add_database("demo", "redis").await;
    let cache = demo.add_database("demo", "redis --as cache").await;
    for (resource, data) in [(&main, "main"), (&cache, "cache")] {
        demo.provider("redis").set_data(&text(&resource["external_id"]), data.as_bytes());
    }
    (demo, main, cache)
}

/// The Redis database to which an app connects with a variable.
async fn database(demo: &Demo, app: &str, variable: &str) -> FakeDatabase {
    let env = demo.env(app).await;
    demo.provider("redis").connect(&env[variable]).unwrap_or_else(|| panic!("{variable}: {env:?}"))
}

/// Gives a database a primary on host1 that is running, and perhaps a standby on host2 that is not.
async fn start_servers(demo: &Demo, service: &str, has_standby: bool) {
    let status = json!({"peer": {}, "database": {"read_write": true}});
    let api = axum::Router::new().route("/status", axum::routing::get(axum::Json(status)));
    // A server's API listens on the port after that of the database.
    let addr = format!("127.0.0.1:{}", fixture::serve(&demo.tasks, api).await.port() - 1);
    let server = |addr: &str, host: &str| {
        Instance::new("tcp", addr)
            .with_meta("REDIS_ID", host)
            .with_meta("FLYNN_JOB_ID", &format!("{host}-x"))
    };
    let (primary, sync) =
        (server(&addr, "host1"), has_standby.then(|| server("127.0.0.1:1", "host2")));
    let state =
        json!({"generation": 1, "singleton": !has_standby, "primary": primary, "sync": sync});
    demo.discoverd.set_meta(service, &state);
    demo.discoverd.register(service, primary);
}

#[tokio::test]
async fn a_dump_file_is_private_and_complete_or_unchanged() {
    let (demo, _, cache) = with_redis().await;
    let (dump, file) =
        ("-a demo redis dump -q --db cache -f x.rdb", demo.user.home.path().join("x.rdb"));
    demo.succeeds(dump).await;
    demo.provider("redis").fail_next(Call::Dump, ApiError::conflict("the disk is full"));
    demo.fails(dump, "error: the disk is full").await;
    let (call, error) =
        (format!("GET {}", dump_path(&cache)), r#"{"code":"conflict","message":"late"}"#);
    demo.proxy
        .answer(&call, &frame('d', "ca"))
        .answer(&call, &(frame('d', "ca") + &frame('e', error)));
    demo.fails(dump, "ended before the result").await;
    demo.fails(dump, "error: late").await;
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "cache");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        std::fs::read_dir(demo.user.home.path()).unwrap().count(),
        2,
        "a partial file is left"
    );
}

#[tokio::test]
async fn a_restore_reports_warnings_refusals_and_lost_results() {
    let (demo, main, _) = with_redis().await;
    std::fs::write(demo.user.home.path().join("x.rdb"), "REDIS0011").unwrap();
    let (restore, redis) = ("-a demo redis restore -q -f x.rdb", demo.provider("redis"));
    redis.fail_next(Call::Restore, ApiError::validation_plain("the dump is truncated"));
    let unchanged = "2| hint: nothing was restored; fix the cause, then restore again";
    demo.check(restore, 1, &["2| error: the dump is truncated", unchanged]).await;
    redis.warn("one key expired");
    demo.check(restore, 0, &["2| warning: one key expired"]).await;
    assert_eq!(database(&demo, "demo", "REDIS_URL").await.data, b"REDIS0011");
    assert_eq!(database(&demo, "demo", "CACHE_URL").await.data, b"cache");
    let directory = demo.user.home.path().join("dump/shop");
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("users.bson"), "documents").unwrap();
    demo.succeeds("-a demo redis restore -q -f dump").await;
    assert_eq!(database(&demo, "demo", "REDIS_URL").await.data, b"documents");
    demo.proxy.answer(&format!("PUT {}?size=9", dump_path(&main)), &frame('p', "loading"));
    demo.fails(restore, "may have changed").await;
}

#[tokio::test]
async fn missing_databases_and_files_are_explained() {
    let (demo, ..) = with_redis().await;
    for (words, message) in [
        ("mysql console", "no mysql database found. Provision one with `flynn resource add mysql`"),
        ("mongodb dump -f x", "no mongodb database found."),
        (
            "redis status --db x",
            "not a Redis database of this cluster\nhint: --db accepts: CACHE, REDIS",
        ),
        ("redis restore -f none.rdb", "cannot read none.rdb"),
        ("redis restore -f .", "a dump is one file"),
        ("mysql status", "no MySQL servers found"),
    ] {
        demo.fails(&format!("-a demo {words}"), message).await;
    }
    demo.assert_unchanged();
}

#[tokio::test]
async fn the_first_resource_starts_its_engine_and_shows_its_notice() {
    let demo = Demo::start().await;
    demo.provider("mongodb").set_notice("A license.");
    let url = demo.get("/providers/mongodb").await.field("url");
    let meta = json!({"flynn-system-app": "true", controller_api::META_PROVIDER: url});
    let engine = demo.post("/apps", &json!({"name": "mongodb", "meta": meta}).to_string()).await;
    let release = json!({"app_id": engine.field("id"), "artifacts": [demo.artifact().await], "processes": {"web": {}}});
    let release = demo.post("/releases", &release.to_string()).await.field("id");
    demo.put("/apps/mongodb/release", &json!({"id": release}).to_string()).await.ok();
    let output = demo.succeeds("-a demo resource add mongodb").await;
    let start = "Starting mongodb for its first use on this cluster...\nA license.\n";
    assert!(output.err.starts_with(start), "{output:?}");
    assert!(demo.provider("mongodb").connect(&demo.env("demo").await["MONGO_URL"]).is_some());
    demo.check("-a mongodb scale", 0, &["1| web=1"]).await;
}

#[tokio::test]
async fn the_list_shows_engine_version_hosts_and_last_backup() {
    let (demo, main, cache) = with_redis().await;
    start_servers(&demo, &text(&main["env"]["FLYNN_REDIS"]), true).await;
    let provider = text(&main["provider"]);
    let usage = |resource: &Value| {
        format!("GET /providers/{provider}/resources/{}/usage", text(&resource["id"]))
    };
    let row =
        |resource: &Value, rest: &str| format!("{} {provider} redis {rest}", text(&resource["id"]));
    let rows = demo.succeeds("-a demo resource").await.rows();
    assert_eq!(
        rows[0],
        "ID Provider ID Provider Name Size Variable Engine Version Hosts Last Backup"
    );
    assert!(rows.contains(&row(&main, "4B REDIS_URL Valkey 1.2.3 host1,host2 -")), "{rows:?}");

    // A backup needs real database servers, and an external provider reports no usage.
    let saved =
        json!({"bytes": 2048, "backed_up_at": chrono::Utc::now() - chrono::TimeDelta::hours(3)});
    demo.proxy.answer(&usage(&main), &saved.to_string()).lack_once(&usage(&cache));
    let rows = demo.succeeds("-a demo resource").await.rows();
    for expected in
        [row(&main, "2kB REDIS_URL - - - 3 hours ago"), row(&cache, "- CACHE_URL - - - -")]
    {
        assert!(rows.contains(&expected), "{rows:?}");
    }
}

#[tokio::test]
async fn a_fork_replaces_one_database_and_a_failed_one_is_destroyed() {
    let (demo, main, _) = with_redis().await;
    let (redis, before) = (demo.provider("redis"), demo.env("demo").await);
    redis.fail_next(Call::Restore, ApiError::validation_plain("the disk is full"));
    demo.fails("-a demo redis fork -y demo", "the app is unchanged").await;
    assert_eq!((redis.databases().len(), &demo.env("demo").await), (2, &before));

    demo.succeeds("-a demo redis fork -y demo").await;
    let (copy, env) = (database(&demo, "demo", "REDIS_URL").await, demo.env("demo").await);
    assert!(copy.id != main["external_id"] && copy.data == b"main", "{copy:?}");
    assert_eq!((&env["REDIS_PASSWORD"], &env["CACHE_URL"]), (&copy.password, &before["CACHE_URL"]));
    assert!(redis.connect(&before["REDIS_URL"]).is_some(), "the original is kept");
}

#[tokio::test]
async fn a_rotation_deploys_the_new_password_of_one_database() {
    let (demo, ..) = with_redis().await;
    let before = demo.env("demo").await;
    demo.succeeds("-a demo redis credentials rotate").await;
    let (rotated, env) = (database(&demo, "demo", "REDIS_URL").await, demo.env("demo").await);
    assert_eq!(
        (&env["REDIS_PASSWORD"], &env["CACHE_URL"]),
        (&rotated.password, &before["CACHE_URL"])
    );
    assert_eq!(demo.provider("redis").connect(&before["REDIS_URL"]), None);
}

#[tokio::test]
async fn an_import_gets_a_copy_of_every_database() {
    let (demo, ..) = with_redis().await;
    fixture::FakeBuilder::start(&demo).await;
    demo.check("-a demo export -q --no-volumes -f e.tar", 0, &[]).await;

    // The last member has a header and one block, and two blocks end the archive.
    let archive = std::fs::read(demo.user.home.path().join("e.tar")).unwrap();
    let cut = [&archive[..archive.len() - 4 * 512], &[0; 2 * 512]].concat();
    std::fs::write(demo.user.home.path().join("cut.tar"), cut).unwrap();
    let missing = "2| error: redis.dump is missing from the archive";
    demo.check("import -q -f cut.tar -n copy", 1, &[missing]).await;
    assert_eq!(demo.get("/apps/copy").await.status, 404);

    let imported = "1| Imported copy (added 1 routes, provisioned 2 resources)";
    demo.check("import -q -f e.tar -n copy", 0, &[imported]).await;
    for variable in ["REDIS_URL", "CACHE_URL"] {
        let (old, new) =
            (database(&demo, "demo", variable).await, database(&demo, "copy", variable).await);
        assert!(new.id != old.id && new.data == old.data, "{old:?} {new:?}");
    }
}

#[tokio::test]
async fn an_export_of_the_original_gets_mysql_data_and_an_empty_redis() {
    let demo = Demo::start().await;
    fixture::FakeBuilder::start(&demo).await;
    let user = "a".repeat(32);
    let env = json!({
        "FLYNN_MYSQL": "mariadb", "MYSQL_USER": user, "DATABASE_URL": format!("mysql://{user}:p@h/d"),
        "FLYNN_REDIS": format!("redis-{user}"),
    });
    let mut archive = tar::Builder::new(Vec::new());
    let release = json!({"env": env}).to_string();
    for (name, text) in [("app.json", "{}"), ("release.json", &release), ("mysql.dump", "SQL")] {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        archive.append_data(&mut header, format!("old/{name}"), text.as_bytes()).unwrap();
    }
    std::fs::write(demo.user.home.path().join("e.tar"), archive.into_inner().unwrap()).unwrap();
    let lines = [
        "2| warning: the archive has no redis data, so the new database is empty",
        "2| warning: copy has no default route, because…`flynn -a copy route add copy.example.test`",
        "1| Imported copy (added 0 routes, provisioned 2 resources)",
    ];
    demo.check("import -q -f e.tar -n copy", 0, &lines).await;
    let env = demo.env("copy").await;
    assert_eq!(demo.provider("mysql").connect(&env["DATABASE_URL"]).unwrap().data, b"SQL");
    assert_eq!(database(&demo, "copy", "REDIS_URL").await.data, b"");
    assert!(
        env["MYSQL_URL"] == env["DATABASE_URL"] && !json!(env).to_string().contains(&user),
        "{env:?}"
    );
}

#[tokio::test]
async fn info_and_listings_are_printed_as_text_and_as_json() {
    let (demo, main, cache) = with_redis().await;
    start_servers(&demo, &text(&cache["env"]["FLYNN_REDIS"]), true).await;
    start_servers(&demo, "mariadb", false).await;
    let lines = [
        "1| === Redis database of demo",
        &format!("1| Resource:     {}", text(&cache["id"])),
        "1| Variable:     CACHE_URL",
        "1| Version:      Valkey 1.2.3",
        "1| Size:         5B",
        "1| Connections:  3 of 20",
        "1| Servers:      host1 (primary), host2 (sync: is not running)",
        "1| Last Backup:  never",
        "1| Shared With:  -",
    ];
    demo.check("-a demo redis info --db cache", 0, &lines).await;
    demo.succeeds(&format!("-a demo resource remove -y redis {}", text(&main["id"]))).await;
    for (words, pointer, expected) in [
        ("redis info --db cache", "/connections/open", json!(3)),
        ("mysql status", "/servers/0/host", json!("host1")),
        ("resource", "/0/variables", json!(["CACHE_URL"])),
        ("resource", "/0/provider_name", json!("redis")),
        ("resource removed redis", "/0/id", main["external_id"].clone()),
        ("provider", "/0/name", demo.get("/providers").await.ok()[0]["name"].take()),
    ] {
        let printed = demo.json(&format!("-a demo {words} --json")).await;
        assert_eq!(printed.pointer(pointer), Some(&expected), "{words}");
        assert!(!printed.to_string().contains(&text(&cache["env"]["REDIS_PASSWORD"])), "{words}");
    }
}

#[tokio::test]
async fn a_reset_names_the_database_and_its_other_apps_before_it_begins() {
    let (demo, main, _) = with_redis().await;
    demo.app_with("reports", json!({"env": {"URL": main["env"]["REDIS_URL"]}}), json!({})).await;
    let shared = "2| warning: other apps also use this database: reports";
    for answer in ["no\n", ""] {
        let output = demo.user.flynn_answering("-a demo redis reset", answer).await;
        let question = "Delete all data in the Redis database of demo (REDIS_URL)?";
        assert!(output.out.starts_with(question), "{output:?}");
        assert!(output.status == 1 && output.err.starts_with(&shared[3..]), "{output:?}");
    }
    demo.assert_unchanged();
    let deleted = "2| Deleted all data in the Redis database of demo (REDIS_URL).";
    demo.check("-a demo redis reset -y REDIS_URL", 0, &[shared, deleted]).await;
    assert_eq!(database(&demo, "demo", "REDIS_URL").await.data, b"");
    assert_eq!(database(&demo, "demo", "CACHE_URL").await.data, b"cache");
    let reset = format!("POST /apps/demo/resources/{}/reset", text(&main["id"]));
    demo.proxy.answer(&reset, &frame('p', "deleting"));
    demo.fails("-a demo redis reset -y", "run the command again").await;
}

#[tokio::test]
async fn an_only_database_needs_no_name_unless_it_belongs_to_another_app() {
    let demo = Demo::start().await;
    let cache = demo.add_database("demo", "redis --as cache").await;
    demo.provider("redis").set_data(&text(&cache["external_id"]), b"keys");
    demo.app_with("guest", json!({"env": {"CACHE_URL": cache["env"]["REDIS_URL"]}}), json!({}))
        .await;
    assert_eq!(demo.succeeds("-a demo redis dump -q -f -").await.out, "keys");
    let lines = ["2| error: guest has no default database", "2| hint: --db accepts: CACHE"];
    TestUser::check(&demo.flynn("-a guest redis dump -q -f -").await, 1, &lines);
    let lines = [
        "2| error: the Redis database in the variables of guest is not one of its resources",
        "2| hint: it belongs to demo: run the command with `-a demo`",
    ];
    for command in ["reset -y", "reset -y CACHE_URL", "tunnel", "info --db cache"] {
        demo.check(&format!("-a guest redis {command}"), 1, &lines).await;
    }
    demo.assert_unchanged();
}

#[tokio::test]
async fn commands_that_cannot_work_name_the_next_step() {
    let (demo, main, cache) = with_redis().await;
    let service = text(&main["env"]["FLYNN_REDIS"]);
    start_servers(&demo, &service, false).await;
    let meta = json!({"flynn-system-app": "true", "flynn-database": "redis"});
    demo.post("/apps", &json!({"name": service, "meta": meta}).to_string()).await.ok();
    demo.empty_app("new").await;
    for (words, message) in [
        ("-a new mysql console", "Provision one with `flynn resource add mysql`"),
        ("-a new pg psql", "Provision one with `flynn resource add postgres`"),
        (
            "-a demo resource restore redis nope",
            "no removed resource \"nope\": `flynn resource removed redis`",
        ),
        ("-a demo redis failover", &format!("run `flynn -a {service} scale redis=3`")),
        (
            "-a demo resource remove -y redis",
            &format!(
                "to remove CACHE_URL: flynn -a demo resource remove redis {}",
                text(&cache["id"])
            ),
        ),
        ("-a demo redis reset -y --db cache REDIS_URL", "two databases are named"),
    ] {
        demo.fails(words, message).await;
    }
    demo.proxy
        .answer("GET /providers/redis/status", r#"{"started":true,"description":{"dumps":true}}"#);
    demo.fails("-a demo redis tunnel", "the redis provider offers no tunnels").await;
    assert_eq!(demo.release("demo").await["number"], 3);
}
