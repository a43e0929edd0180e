//! `flynn pg restore` and `flynn redis settings`, for users without a role on the databases' servers.

use controller_api::{META_DATABASE_OF, META_SYSTEM_APP, REASON_STATEMENT_FAILED, Release};
use fixture::{Call, JobBehaviour, On, TestCluster};
use kit_http::ApiError;
use serde_json::{Value, json};

use crate::invocation::TestUser;

/// The app `shop` with a database, and that resource.
async fn shop_with(provider: &str) -> (TestCluster, Value) {
    let cluster = TestCluster::start().await;
    let app = cluster.post("/apps", r#"{"name":"shop"}"#).await.field("id");
    let path = format!("/providers/{provider}/resources");
    let resource = cluster.post(&path, &json!({"apps": [app]}).to_string()).await.ok();
    let release = json!({"app_id": app, "env": resource["env"]});
    let id = cluster.post("/releases", &release.to_string()).await.field("id");
    cluster.put("/apps/shop/release", &json!({"id": id}).to_string()).await.ok();
    (cluster, resource)
}

async fn user(cluster: &TestCluster, role: &str) -> TestUser {
    TestUser::with_key(cluster, &cluster.user(role, role, On::App("shop")).await.token)
}

#[tokio::test]
async fn pg_restore_uploads_files_and_directories_and_reports_the_result() {
    let (cluster, _) = shop_with("postgres").await;
    let (postgres, deployer) = (cluster.provider("postgres"), user(&cluster, "deployer").await);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("toc.dat");
    std::fs::write(&file, "rows").unwrap();
    let restore = format!("-a shop pg restore -f {}", file.display());
    let target = "2| Restoring into the PostgreSQL database of shop (DATABASE_URL)...";
    postgres.warn("an index is missing");
    for (option, data) in [("", "rows"), ("", "rowsrows"), (" --clean", "rows")] {
        let output = deployer.flynn(&format!("{restore}{option}")).await;
        TestUser::check(&output, 0, &[target, "2| warning: an index is missing"]);
        assert_eq!(postgres.databases()[0].data, data.as_bytes());
    }

    let hint = "2| hint: nothing was restored; fix the cause, then restore again";
    let refused = ApiError::validation_plain("no");
    for (error, status) in [(refused.clone(), 1), (refused.with_reason(REASON_STATEMENT_FAILED), 3)]
    {
        postgres.fail_next(Call::Restore, error);
        TestUser::check(&deployer.flynn(&restore).await, status, &[target, "2| error: no", hint]);
    }

    std::fs::write(&file, "packed").unwrap();
    let restore = format!("-a shop pg restore --clean -f {}", directory.path().display());
    assert_eq!(deployer.flynn(&restore).await.status, 0);
    // The provider has unpacked the directory, which the client sent as a tar.
    assert_eq!(postgres.databases()[0].data, b"packed");
}

#[tokio::test]
async fn pg_restore_reads_a_url_from_stdin_and_never_shows_its_password() {
    let (cluster, resource) = shop_with("postgres").await;
    cluster.sql("INSERT INTO egress_networks VALUES ('127.0.0.1/32')").await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let url = format!("postgres://ada:s3cret@{address}/old\n");
    let postgres = cluster.provider("postgres");
    let command = "-a shop pg restore --from -";
    let refused = user(&cluster, "deployer").await.flynn_answering(command, &url).await;
    assert_ne!(refused.status, 0, "{refused:?}");
    assert_eq!(postgres.databases()[0].data, b"");

    postgres.warn("an index is missing");
    let output = user(&cluster, "admin").await.flynn_answering(command, &url).await;
    let lines = [
        "2| Restoring into the PostgreSQL database of shop (DATABASE_URL)...",
        &format!("2| The source postgres://{address}/old runs PostgreSQL 16 and has 19B."),
        "2| Replaced the database. Its rows are equal to the source's at the start of the copy.",
        "2| warning: an index is missing",
        &format!("2| Restored resource {}.", resource["id"].as_str().unwrap()),
    ];
    TestUser::check(&output, 0, &lines);
    assert_eq!(postgres.databases()[0].data, fixture::SOURCE_DATA);
}

#[tokio::test]
async fn an_admin_changes_redis_settings_within_the_limits() {
    let (cluster, resource) = shop_with("redis").await;
    let servers = resource["env"]["FLYNN_REDIS"].as_str().unwrap();
    let process = json!({"args": ["/bin/redis"], "resurrect": true});
    let release = json!({"env": {"SECRET": "kept"}, "processes": {"redis": process}});
    cluster.app_with(servers, release, json!({"redis": 2})).await;
    let meta = json!({META_SYSTEM_APP: "true", META_DATABASE_OF: "redis"});
    cluster.sql(&format!("UPDATE apps SET meta = '{meta}' WHERE name = '{servers}'")).await;
    cluster.sql(&format!("UPDATE teams SET max_memory = {}", 3_u64 << 30)).await;
    let (admin, deployer) = (user(&cluster, "admin").await, user(&cluster, "deployer").await);
    let settings = async |user: &TestUser, options: &str| {
        user.flynn(&format!("-a shop redis settings{options}")).await
    };

    let shown = [
        "1| Eviction policy:  allkeys-lru",
        "1| Keyspace events:  Egx",
        "1| Memory limit:     2GB",
    ];
    let changed =
        settings(&admin, " --policy allkeys-lru --keyspace-events Egx --memory 2GB").await;
    assert_eq!(changed.status, 0, "{changed:?}");
    let env = cluster.env(servers).await;
    let stored = ["REDIS_MAXMEMORY_POLICY", "REDIS_NOTIFY_KEYSPACE_EVENTS", "SECRET"];
    assert_eq!(stored.map(|name| &env[name]), ["allkeys-lru", "Egx", "kept"]);

    // The fake server reports a megabyte of memory for each byte.
    cluster.provider("redis").set_data(resource["external_id"].as_str().unwrap(), &[0; 300]);
    cluster.scheduler.set_rule(|release: &Release| {
        match release.env.values().any(|value| value == "volatile-ttl") {
            true => JobBehaviour::Crash,
            false => JobBehaviour::Work,
        }
    });
    for (user, options, reason) in [
        (&deployer, " --policy noeviction", "admin"),
        (&admin, " --policy lru", "must be one of noeviction"),
        (&admin, " --keyspace-events gx", "K or E"),
        (&admin, " --keyspace-events E?", "K or E"),
        (&admin, " --memory 2048", "expected a size"),
        (&admin, " --memory 100MB", "must be from"),
        (&admin, " --memory 3GB", "memory quota"),
        (&admin, " --memory 512MB", "Delete keys first"),
        (&admin, " --policy volatile-ttl", "could not be restarted"),
    ] {
        let output = settings(user, options).await;
        assert!(output.status != 0 && output.err.contains(reason), "{options}: {output:?}");
        TestUser::check(&settings(&deployer, "").await, 0, &shown);
    }
    let lowered = settings(&admin, " --memory 1GB --json").await;
    assert_eq!(serde_json::from_str::<Value>(&lowered.out).unwrap()["memory_limit"], 1 << 30);
}
