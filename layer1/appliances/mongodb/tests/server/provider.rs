//! The provider on one server: the life of a resource, isolation, the console, and a full disk.

use std::path::Path;
use std::process::{Command, Stdio};

use appliance_api::provider::{Provisioned, RecreateRequest, RemovedResource};
use appliance_mongodb::wire::code;
use appliance_provider::conformance;
use kit_http::encode_component;
use serde_json::json;

use crate::support::{App, Cluster, Member, Provider, TIMEOUT, can_run, login, report, until};
use crate::{awkward, dumps, moves};

/// One test, because a server takes seconds to start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_provider_with_one_server() {
    if !can_run() {
        return;
    }
    let cluster = Cluster::start().await;
    let disk = cluster.directory("a");
    mount(&disk, "size=4g,mode=755");
    let member = cluster.add_member("a").await;
    let provider = cluster.add_provider(&member).await;
    awkward::awkward_data_survives(&provider, &cluster.directory("awkward")).await;
    dumps::one_bad_object_is_a_warning(&provider).await;
    dumps::an_incomplete_restore_is_refused(&provider).await;
    moves::streams_are_checked_and_can_be_abandoned(&provider).await;
    moves::a_rehearsal_lets_the_app_change_everything(&provider).await;
    apps_are_isolated(&provider).await;
    credentials_and_removal(&provider).await;
    let resources = (&provider.create().await, &provider.create().await);
    let connections = conformance::check(&provider, &provider.client, resources).await;
    assert!(connections.limit == Some(500) && connections.is_limit_shared, "{connections:?}");
    the_console_runs_scripts(&provider, &cluster.directory("console")).await;
    dumps::archives_are_compatible_with_the_tools(&provider, &cluster.directory("archives")).await;
    dumps::bad_archives_change_nothing(&provider).await;
    dumps::the_app_cannot_write_during_the_swap(&provider).await;
    dumps::a_dump_is_one_point_in_time(&provider).await;
    dumps::interrupted_restores_are_settled(&cluster, &member, &provider).await;
    a_full_disk_stops_only_the_app_that_grows(&provider, &disk).await;
    the_oplog_grows_with_the_volume(&provider, &disk).await;
    a_killed_server_restarts(&provider, &member).await;
    cluster.tasks.shutdown(TIMEOUT).await;
    assert!(Command::new("umount").arg(&disk).status().unwrap().success());
}

impl conformance::Subject for Provider {
    type Session = App;

    async fn connect(&self, resource: &Provisioned) -> App {
        App::connect(&self.seed, resource).await.unwrap()
    }

    async fn fill(&self, resource: &Provisioned) {
        let mut app = self.connect(resource).await.unwrap();
        app.insert("items", json!({"_id": 1})).await.unwrap();
        app.insert("system.js", json!({"_id": "function"})).await.unwrap();
        app.run(json!({"create": "recent", "viewOn": "items", "pipeline": []})).await.unwrap();
    }

    async fn count(&self, resource: &Provisioned) -> usize {
        self.connect(resource).await.unwrap().query(json!({"listCollections": 1})).await.len()
    }
}

fn mount(disk: &Path, options: &str) {
    assert!(
        Command::new("mount")
            .args(["-t", "tmpfs", "-o", options, "tmpfs"])
            .arg(disk)
            .status()
            .unwrap()
            .success()
    );
}

async fn apps_are_isolated(provider: &Provider) {
    let (first, second) = (provider.create().await, provider.create().await);
    let (mut owner, mut other) =
        (provider.connect(&first).await.unwrap(), provider.connect(&second).await.unwrap());
    owner.insert("items", json!({"_id": 1})).await.unwrap();
    for (database, command) in [
        (owner.database.as_str(), json!({"find": "items"})),
        (owner.database.as_str(), json!({"dropDatabase": 1})),
        ("local", json!({"find": "oplog.rs"})),
        ("flynn", json!({"find": "resources"})),
        ("flynn_console", json!({"drop": "packages"})),
        ("admin", json!({"replSetStepDown": 20})),
        (
            second.env["MONGO_DATABASE"].as_str(),
            json!({"createUser": "u", "pwd": "p", "roles": []}),
        ),
    ] {
        let refused = other.connection.run(database, command.clone()).await.unwrap_err();
        assert_eq!(refused.code(), Some(code::UNAUTHORIZED), "{command}");
    }
    let listed = other.connection.admin(json!({"listDatabases": 1})).await.unwrap();
    assert!(!listed.to_string().contains(&owner.database));
    let usage = provider.client.usage(&first).await.unwrap();
    assert!(
        usage.bytes > 0 && usage.version.starts_with("8.0.") && usage.problem.is_none(),
        "{usage:?}"
    );
}

async fn credentials_and_removal(provider: &Provider) {
    let is_refused = async |resource: &Provisioned| {
        provider.connect(resource).await.err().and_then(|error| error.code())
            == Some(code::AUTHENTICATION_FAILED)
    };
    let first = provider.create().await;
    let rotated = provider.client.rotate(&first).await.unwrap();
    assert!(is_refused(&first).await);
    assert!(rotated.env["MONGODB_URI"].contains(&rotated.env["MONGO_PWD"]));
    let mut app = provider.connect(&rotated).await.unwrap();
    app.insert("items", json!({"_id": 1})).await.unwrap();

    let path = format!("/databases?id={}", encode_component(&first.id));
    provider.http.delete(&path).await.unwrap();
    provider.http.delete(&path).await.unwrap();
    assert_eq!(
        app.insert("items", json!({"_id": 2})).await.unwrap_err().code(),
        Some(code::UNAUTHORIZED)
    );
    let removed: Vec<RemovedResource> = provider.http.get_json("/databases/removed").await.unwrap();
    assert!(removed.len() == 1 && removed[0].id == first.id && removed[0].destroyed_at.is_some());
    let undone: Provisioned =
        provider.http.post_json("/databases", &json!({"restore": first.id})).await.unwrap();
    assert!(is_refused(&rotated).await);

    let recreate = RecreateRequest { resource: first.clone(), servers: 1 };
    provider.client.recreate(&recreate).await.unwrap();
    assert!(is_refused(&undone).await);
    assert_eq!(
        provider.connect(&first).await.unwrap().documents("items").await,
        [json!({"_id": 1})]
    );

    provider.http.delete(&format!("{path}&now=true")).await.unwrap();
    assert!(provider.client.usage(&first).await.unwrap_err().is_not_found());
    provider.client.recreate(&recreate).await.unwrap();
    assert!(provider.connect(&first).await.unwrap().documents("items").await.is_empty());
}

async fn run(command: &mut tokio::process::Command) -> (Option<i32>, String) {
    let output = command.output().await.unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

async fn the_console_runs_scripts(provider: &Provider, directory: &Path) {
    let resource = provider.create().await;
    let shell = appliance_mongodb::console::install(&provider.seed, &login(&resource), directory)
        .await
        .unwrap();
    let script = directory.join("input.js");
    let statements = "db.items.insertOne({\n_id: 7\n}).insertedId\nshow collections\ndb.items.find()\nmissing()\n1\n";
    std::fs::write(&script, statements).unwrap();
    let node = async |arguments: &[&str], input: Stdio| {
        let mut node = tokio::process::Command::new("node");
        run(node
            .args(&shell)
            .args(arguments)
            .env("MONGO_URL", &resource.env["MONGO_URL"])
            .stdin(input))
        .await
    };
    let (_, version) = run(tokio::process::Command::new("node").arg("--version")).await;
    if version.as_str() < "v20" {
        return report("unsupported: the console requires Node.js 20, as in the image");
    }
    let printed = "7\nitems\n[ { _id: 7 } ]\nReferenceError: missing is not defined\n";
    assert_eq!(
        node(&[], std::fs::File::open(script).unwrap().into()).await,
        (Some(1), printed.to_owned())
    );
    let arguments = ["--quiet", "--eval", "n = 1", "--eval", "db.items.countDocuments() + n"];
    assert_eq!(node(&arguments, Stdio::null()).await, (Some(0), "2\n".to_owned()));
    assert_eq!(node(&["--eval", "quit(3)"], Stdio::null()).await, (Some(3), String::new()));
}

async fn a_full_disk_stops_only_the_app_that_grows(provider: &Provider, disk: &Path) {
    let (growing, quiet) = (provider.create().await, provider.create().await);
    let (mut app, mut other) =
        (provider.connect(&growing).await.unwrap(), provider.connect(&quiet).await.unwrap());
    other.insert("items", json!({"_id": 1})).await.unwrap();
    let archive = dumps::dump(provider, &quiet).await;
    let stats = rustix::fs::statvfs(disk).unwrap();
    mount(
        disk,
        &format!(
            "remount,size={}",
            (stats.f_blocks - stats.f_bfree) * stats.f_frsize + (500 << 20)
        ),
    );

    let refused = dumps::restore(provider, &quiet, archive).await.unwrap_err();
    assert!(refused.contains("not enough free disk space"), "{refused}");
    let large = json!({"text": "x".repeat(4 << 20)});
    let refused = until("the app is restricted", async || {
        app.insert("large", large.clone()).await.err().ok_or(())
    })
    .await;
    assert_eq!(refused.code(), Some(code::UNAUTHORIZED));
    assert!(
        provider
            .client
            .usage(&growing)
            .await
            .unwrap()
            .problem
            .unwrap()
            .contains("disk is nearly full. Writes resume when another")
    );
    other.insert("items", json!({"_id": 2})).await.unwrap();
    assert_eq!(other.documents("items").await.len(), 2);
    app.run(json!({"drop": "large"})).await.unwrap();

    mount(disk, "remount,size=4g");
    until("the app is writable", async || app.insert("items", json!({})).await).await;
}

async fn the_oplog_grows_with_the_volume(provider: &Provider, disk: &Path) {
    let mut admin = provider.admin().await;
    for (volume, mib) in [("4g", 512), ("8g", 990)] {
        mount(disk, &format!("remount,size={volume}"));
        until("the oplog has its size", async || {
            let stats = admin.run("local", json!({"collStats": "oplog.rs"})).await.unwrap();
            let size = appliance_mongodb::extjson::integer(&stats["maxSize"]);
            if size == Some(mib << 20) { Ok(()) } else { Err(size) }
        })
        .await;
    }
}

async fn a_killed_server_restarts(provider: &Provider, member: &Member) {
    let resource = provider.create().await;
    provider.connect(&resource).await.unwrap().insert("items", json!({"_id": 1})).await.unwrap();
    member.kill_server();
    let mut app = until("the server is back", async || provider.connect(&resource).await).await;
    assert_eq!(app.documents("items").await, [json!({"_id": 1})]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_queries_are_grouped_and_private() {
    if !can_run() {
        return;
    }
    let cluster = Cluster::start().await;
    let provider = cluster.add_provider(&cluster.add_member("a").await).await;
    let (app, other) = (provider.create().await, provider.create().await);
    let mut session = provider.connect(&app).await.unwrap();
    session.insert("items", json!({"_id": 1})).await.unwrap();
    for code in ["sleep(150)", "sleep(151)"] {
        session.run(json!({"find": "items", "filter": {"$where": code}})).await.unwrap();
    }
    let slow = provider.client.slow_queries(&app).await.unwrap();
    let query = r#"items {"find":"?","filter":{"$where":"?"}"#;
    let found = slow.iter().find(|it| it.query.starts_with(query));
    assert!(found.is_some_and(|it| it.calls == 2 && it.total_ms > it.max_ms), "{slow:?}");
    // With this threshold, the server logs every operation of the dump.
    provider.connect(&other).await.unwrap().insert("items", json!({"_id": 1})).await.unwrap();
    provider.admin().await.admin(json!({"profile": 0, "slowms": -1})).await.unwrap();
    dumps::dump(&provider, &other).await;
    let slow = provider.client.slow_queries(&other).await.unwrap();
    assert!(!slow.iter().any(|it| it.query.contains(r#"items {"find"#)), "{slow:?}");
    cluster.tasks.shutdown(TIMEOUT).await;
}
