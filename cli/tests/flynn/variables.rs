//! Changes of variables against a real controller: references, concurrency, and the variables of databases.

use fixture::TestCluster;
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::invocation::TestUser;

/// Creates a database for `shop` and sets its variables. Returns the resource.
async fn add_database(cluster: &TestCluster, provider: &str) -> Value {
    let path = format!("/providers/{provider}/resources");
    let resource = cluster.post(&path, r#"{"apps": ["shop"]}"#).await.ok();
    cluster.patch("/apps/shop/env", &json!({"set": resource["env"]}).to_string()).await.ok();
    cluster.settle("shop").await;
    resource
}

#[tokio::test]
async fn concurrent_changes_all_succeed() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let user = TestUser::of(&cluster);
    let commands =
        ["env set A=1", "env set B=1", "limit set web cpu=500", "volume add worker:/data"];
    let commands = commands.map(|words| format!("-a shop {words}"));
    for output in join_all(commands.iter().map(|words| user.flynn(words))).await {
        assert!(output.status == 0 && output.err.contains("Released v"), "{output:?}");
    }
    let release = cluster.release("shop").await;
    assert_eq!(
        (&release["number"], &release["env"]),
        (&json!(5), &json!({"A": "1", "B": "1", "FOO": "bar"}))
    );
    assert_eq!(release["processes"]["web"]["resources"]["cpu"]["limit"], 500);
    assert_eq!(
        release["processes"]["worker"]["volumes"],
        json!([{"path": "/data", "name": "worker:/data"}])
    );
}

#[tokio::test]
async fn references_are_set_and_listed() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let user = TestUser::of(&cluster);
    for words in ["--reference URL=http://${FOO}/x", "LITERAL=${FOO}", "FOO=new"] {
        let output = user.flynn(&format!("-a shop env set {words}")).await;
        assert_eq!(output.status, 0, "{output:?}");
    }
    let values = ["1| FOO=new", "1| LITERAL='${FOO}'", "1| URL=http://new/x"];
    TestUser::check(&user.flynn("-a shop env").await, 0, &values);
    TestUser::check(
        &user.flynn("-a shop env -t web --references").await,
        0,
        &["1| URL='http://${FOO}/x'"],
    );
    let lines = [
        "2| error: the value of A refers to no variable: expected ${NAME} in it",
        "2| hint: in a shell, put the value in single quotes",
    ];
    TestUser::check(&user.flynn("-a shop env set --reference A=").await, 1, &lines);
}

#[tokio::test]
async fn rollbacks_and_overwrites_report_the_variables_of_databases() {
    let cluster = TestCluster::start().await;
    cluster.app("shop").await;
    let (user, resource) = (TestUser::of(&cluster), add_database(&cluster, "postgres").await);
    let names = "DATABASE_URL, FLYNN_POSTGRES, PGDATABASE, PGHOST, PGPASSWORD, PGUSER.";
    let output = user.flynn("-a shop release rollback -y").await;
    let kept = format!("v3 is v1 with the current database variables: {names}");
    assert!(output.status == 0 && output.err.contains(&kept), "{output:?}");
    assert!(
        cluster.provider("postgres").connect(&cluster.env("shop").await["DATABASE_URL"]).is_some()
    );

    let output = user.flynn("-a shop env set DATABASE_URL=postgres://localhost/dev").await;
    let warning = "warning: DATABASE_URL is managed by an attached database";
    assert!(output.status == 0 && output.err.contains(warning), "{output:?}");

    user.flynn(&format!("-a shop env unset {}", names.replace([',', '.'], ""))).await;
    let id = resource["id"].as_str().unwrap();
    cluster.delete(&format!("/providers/postgres/resources/{id}/apps/shop")).await.ok();
    let output = user.flynn("-a shop release rollback -y v2").await;
    let omitted =
        format!("v6 omits the variables of v2 for databases that the app no longer uses: {names}");
    assert!(output.status == 0 && output.err.contains(&omitted), "{output:?}");
}

#[tokio::test]
async fn a_missing_app_is_named() {
    let cluster = TestCluster::start().await;
    let output = TestUser::of(&cluster).flynn("-a nope env set A=1").await;
    assert!(output.status == 1 && output.err.contains(r#"app "nope" not found"#), "{output:?}");
}

#[tokio::test]
async fn all_variables_of_an_imported_app_follow_its_own_database() {
    let cluster = TestCluster::start().await;
    fixture::FakeBuilder::start(&cluster).await;
    // Unlike PostgreSQL, MySQL is dumped without a job.
    cluster.post("/apps", r#"{"name": "shop"}"#).await.ok();
    cluster.patch("/apps/shop/processes/worker/limits", r#"{"cpu": 500}"#).await.ok();
    let (user, resource) = (TestUser::of(&cluster), add_database(&cluster, "mysql").await);
    let worker = json!({"set": {"QUEUE_URL": resource["env"]["DATABASE_URL"]}, "references": {"DB": "${MYSQL_DATABASE}"}});
    cluster
        .patch("/apps/shop/env", &json!({"processes": {"worker": worker}}).to_string())
        .await
        .ok();
    cluster.sql(r#"UPDATE releases SET env = env || '{"old-name": "1"}'"#).await;
    for words in ["-a shop export -q --no-volumes -f e.tar", "import -q -f e.tar -n copy"] {
        let output = user.flynn(words).await;
        assert_eq!((output.status, output.err.as_str()), (0, ""), "{words}");
    }
    let copy = cluster.release("copy").await;
    let env = &copy["env"];
    assert!(
        env["DATABASE_URL"] != resource["env"]["DATABASE_URL"] && env["old-name"] == "1",
        "{env}"
    );
    assert_eq!(
        copy["processes"]["worker"]["env"],
        json!({"QUEUE_URL": env["DATABASE_URL"], "DB": env["MYSQL_DATABASE"]})
    );
    assert_eq!(copy["meta"]["reference:DB:worker"], "${MYSQL_DATABASE}");
}

#[tokio::test]
async fn write_only_and_shared_variables_are_set_and_deployed() {
    let cluster = TestCluster::start().await;
    cluster.app_with("shop", json!({"artifacts": []}), json!({})).await;
    let user = TestUser::of(&cluster);
    for (words, status, text) in [
        ("env set --write-only KEY=SECRET", 0, "Created release"),
        ("env", 0, "[write-only:"),
        ("env get KEY", 1, "cannot read KEY: it has a write-only value"),
        ("env shared set --write-only TOKEN=SECRET", 0, "Changed the shared variables"),
        ("env shared get TOKEN", 1, "cannot read TOKEN"),
        ("env shared set HOST=first", 0, "of team default"),
        ("env set --shared TOKEN MAIL=HOST", 0, "Created release"),
        ("env shared set HOST=second", 0, "flynn env shared --team default deploy"),
        ("env shared", 0, "shop (outdated)"),
        ("env", 0, "flynn -a shop env set --shared MAIL=HOST"),
        ("env shared unset HOST", 1, "first unset MAIL of shop"),
        ("env shared --team default deploy", 0, "All apps have the current values"),
        ("env get MAIL", 0, "second"),
        ("env shared --team nosuch", 1, "cannot find the shared variables"),
        (
            "export -f e.tar",
            0,
            "leaves out write-only variables and references to them: KEY, TOKEN",
        ),
        ("import -f e.tar -n copy", 0, "references to them: KEY, TOKEN"),
    ] {
        let app = if words.starts_with("import") { "" } else { "-a shop " };
        let output = user.flynn(&format!("{app}{words}")).await;
        let printed = format!("{}{}", output.out, output.err);
        let is_expected = output.status == status && printed.contains(text);
        assert!(is_expected && !printed.contains("SECRET"), "{words}: {output:?}");
    }
    assert_eq!(cluster.release("copy").await["env"], json!({"MAIL": "second"}));
}

#[tokio::test]
async fn a_change_that_needs_a_rebuild_says_so() {
    let cluster = TestCluster::start().await;
    let image = cluster.get(&format!("/artifacts/{}", cluster.artifact().await)).await.ok();
    let slug = json!({"type": "flynn", "uri": "http://blobstore.discoverd/site.json",
        "manifest": image["manifest"], "layer_url_template": image["layer_url_template"],
        "meta": {"slugbuilder.static_types": "web"}});
    let slug = cluster.post("/artifacts", &slug.to_string()).await.field("id");
    let pushed = json!({"git": "true", "git.commit": "3f2a1c9e"});
    for (app, mut release) in [
        ("shop", json!({"meta": pushed})),
        ("site", json!({"meta": pushed, "artifacts": [slug]})),
        ("upload", json!({"meta": {"slugrunner.stack": "heroku-18"}})),
        ("image", json!({"meta": {"image": "nginx"}})),
    ] {
        release["processes"] = json!({"web": {"args": ["web"]}});
        cluster.app_with(app, release, json!({})).await;
    }
    let user = TestUser::of(&cluster);
    let rebuild = |app: &str| format!("run `flynn -a {app} redeploy --rebuild`");
    for (words, expected) in [
        ("shop env set A=1 NUXT_PUBLIC_A=1", None),
        ("shop env set -t web VITE_A=1", None),
        ("shop env set A=2 VITE_A=1 GATSBY_A=1", Some(("GATSBY_A, VITE_A are", rebuild("shop")))),
        ("shop env set A=3 VITE_A=1", None),
        ("shop env unset VITE_A", Some(("VITE_A is", rebuild("shop")))),
        ("shop env set --reference PUBLIC_A=${A}", Some(("PUBLIC_A is", rebuild("shop")))),
        ("shop env set A=4", Some(("PUBLIC_A is", rebuild("shop")))),
        ("site env set A=1", Some(("A is", rebuild("site")))),
        ("upload env set VITE_A=1", Some(("VITE_A is", "deploy its source again".to_owned()))),
        ("image env set VITE_A=1", None),
    ] {
        let output = user.flynn(&format!("-a {words}")).await;
        assert!(output.status == 0 && output.out.is_empty(), "{words}: {output:?}");
        let warning = output.err.lines().find_map(|line| line.strip_prefix("warning: "));
        let expected = expected.map(|(names, action)| {
            format!("{names} usually read at build time, so the app needs a rebuild: {action}")
        });
        assert_eq!(warning, expected.as_deref(), "{words}");
    }
}
