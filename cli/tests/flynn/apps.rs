//! `flynn info`, `open`, `rename`, `delete` and `meta`, and invalid app names.

use serde_json::json;

use crate::demo::{Demo, release, text};
use crate::invocation::TestUser;

/// Gives `demo` one of everything. Returns the IDs of its PostgreSQL and Redis databases.
async fn with_summary() -> (Demo, String, String) {
    let demo = Demo::start().await;
    let postgres = demo.add_database("demo", "postgres").await;
    let redis = text(&demo.add_database("demo", "redis").await["id"]);
    demo.app_with("copy", json!({"env": {"URL": postgres["env"]["DATABASE_URL"]}}), json!({}))
        .await;
    demo.app_with("peer", release(), json!({})).await;
    demo.put(&format!("/providers/redis/resources/{redis}/apps/peer"), "").await.ok();
    demo.add_route("peer", "other.test", json!({})).await;
    demo.add_route("demo", "other.test", json!({"path": "/docs/"})).await;
    demo.add_route("peer", "demo.example.test", json!({"path": "/blog/"})).await;
    demo.record_volume("demo", 1, "/data").await;
    demo.put("/apps/demo/maintenance?wait=0", r#"{"enabled":true}"#).await.ok();
    (demo, text(&postgres["id"]), redis)
}

fn git(user: &TestUser, words: &str) -> String {
    let mut git = std::process::Command::new("git");
    git.args(words.split(' ')).current_dir(user.home.path()).env("HOME", user.home.path());
    String::from_utf8_lossy(&git.output().expect("git is installed").stdout).into_owned()
}

#[tokio::test]
async fn info_shows_everything_that_belongs_to_the_app() {
    let (demo, postgres, redis) = with_summary().await;
    demo.succeeds("-a demo scale web=1").await;
    demo.scheduler.set_rule(|_| fixture::JobBehaviour::Hang);
    demo.succeeds("-a demo scale -d web=2").await;
    let lines = [
        "1| === demo",
        "1| Web URL:  http://demo.example.test",
        "1| ",
        "1| Release:      v3 (Set …)",
        "1| Processes:    web=2 (1 up)",
        "1|               worker=0 (0 up)",
        &format!("1| Databases:    postgres {postgres}"),
        &format!("1|               redis {redis} (shared with peer)"),
        "1| Domains:      other.test/docs",
        "1|               demo.example.test",
        "1| Volumes:      web:/data on host0",
        "1| Maintenance:  on",
    ];
    demo.check("-a demo info", 0, &lines).await;
    demo.sql(r#"UPDATE releases SET meta = '{"git": "true"}'"#).await;
    let pushed = demo.succeeds("-a demo info").await;
    assert_eq!(pushed.rows()[1], "Git URL: https://git.gold.test/demo.git");
    demo.check("-a nope info", 1, &["2| error: app \"nope\" not found"]).await;
}

#[tokio::test]
async fn listings_print_json_without_keys() {
    let demo = Demo::running().await;
    assert_eq!(demo.json("apps --json").await[0]["id"], demo.id);
    let info = demo.json("-a demo info --json").await;
    assert_eq!(info["processes"]["web"]["up"], 1);
    assert_eq!(info["state"], demo.get("/apps/demo/status").await.ok()["state"]);
    demo.succeeds("-a demo meta set k=v").await;
    assert_eq!(demo.json("-a demo meta --json").await["k"], "v");
    demo.user.write_rc(&demo.user.read_rc().replace("\"key\"", "\"s3cret\""));
    let clusters = demo.json("cluster --json").await;
    assert_eq!(json!([demo.json("cluster default --json").await]), clusters);
    assert!(
        clusters[0]["default"] == true && !clusters.to_string().contains("s3cret"),
        "{clusters}"
    );
}

#[tokio::test]
async fn delete_names_the_data_before_it_prompts() {
    let (demo, postgres, redis) = with_summary().await;
    let output = demo.user.flynn_answering("-a demo delete", "no\n").await;
    let lines = [
        "Deleting demo also deletes:",
        "  its releases, variables, git repository and images",
        "  route other.test/docs",
        "  route demo.example.test",
        "  volume web:/data on host0, with its files (see `flynn volume restore --help`)",
        &format!(
            "  resource postgres {postgres} (`flynn resource removed postgres` shows whether it can be restored)"
        ),
        "Kept:",
        &format!("  resource redis {redis}, shared with peer"),
        "Other apps that are affected:",
        &format!("  copy: its variables refer to resource postgres {postgres}"),
        "  peer: its route demo.example.test/blog uses this app's domain or service",
    ];
    assert!(output.status == 0 && output.err.lines().eq(lines), "{output:?}");
    demo.assert_unchanged();
}

#[tokio::test]
async fn rename_updates_only_the_apps_remotes() {
    let mut release = release();
    release["processes"]["web"]["service"] = json!("demo-web");
    let demo = Demo::with(release, json!({})).await;
    let user = &demo.user;
    for command in [
        "init -q",
        "remote add live https://git.gold.test/demo.git",
        "remote add test https://git.gold.test/demo-test.git",
        "remote add origin https://elsewhere.test/demo.git",
        "config branch.main.remote live",
    ] {
        git(user, command);
    }
    let lines = [
        "2| Renamed demo to store",
        "2| Added routes: store.example.test",
        "2| Changed git remote live to https://git.gold.test/store.git",
        "2| Unchanged:",
        "2|   routes: demo.example.test (see `flynn route remove`)",
        "2|   internal addresses: demo-web.discoverd",
        "2|   releases, variables, databases, volumes and logs",
        "2|   FLYNN_APP_NAME in running jobs (see `flynn restart`)",
        "2| The name demo stays reserved until store is deleted.",
        "2| Use the new name in scripts and image names. In other clones, run `flynn -a store remote add`.",
    ];
    demo.check("-a live rename store", 0, &lines).await;
    assert_eq!(demo.get("/apps/store").await.field("id"), demo.id);
    assert_eq!(git(user, "config --get-all remote.live.url"), "https://git.gold.test/store.git\n");
    assert_eq!(git(user, "config branch.main.remote"), "live\n");
    assert_eq!(git(user, "remote -v").matches("/demo").count(), 4);
}

#[tokio::test]
async fn open_prints_the_url_and_passes_it_to_the_browser_as_one_argument() {
    let mut demo = Demo::start().await;
    let shop = demo.empty_app("shop").await;
    // The default domain below that of the user's cluster comes first, then the oldest that serves the app.
    demo.add_route("shop", "shop.gold.test", json!({})).await;
    for app in ["shop", &shop] {
        demo.check(&format!("-a {app} open"), 0, &["1| http://shop.gold.test/"]).await;
    }
    demo.succeeds("-a demo route remove demo.example.test").await;
    demo.fails("-a demo open", "demo has no domain").await;
    demo.add_route("demo", "*.demo.test", json!({})).await;
    demo.add_route("demo", "www.demo.test", json!({"redirect_to": "demo.test"})).await;
    demo.add_route("demo", "demo.test", json!({})).await;
    demo.add_route("demo", "later.test", json!({})).await;
    demo.check("-a demo open", 0, &["1| http://demo.test/"]).await;

    demo.user.environment.browser = Some("/no/such/browser".into());
    let output = demo.succeeds("-a demo open /a~b?c=$(d)&e").await;
    assert!(output.out == "http://demo.test/a%20b?c=$(d)&e\n", "{output:?}");
    assert!(output.err.starts_with("warning: could not open the URL"), "{output:?}");
    // `test` succeeds with one argument, and fails with these words as several.
    demo.user.environment.path = std::env::var_os("PATH");
    demo.user.environment.browser = Some("/no/such/browser:test".into());
    demo.check("-a demo open ;false", 0, &["1| http://demo.test/;false"]).await;
}

#[tokio::test]
async fn unknown_and_invalid_names_are_reported() {
    let demo = Demo::start().await;
    let invalid = [
        "2| error: invalid app name \"My_App\": expected lowercase letters and digits, with single dashes between them",
        "2| hint: use my-app",
    ];
    for command in ["create My_App", "-a demo rename My_App", "import -n My_App"] {
        demo.check(command, 1, &invalid).await;
    }
    let unset = "2| warning: metadata key \"nope\" is not set in demo";
    demo.check("-a demo meta unset nope", 0, &[unset]).await;
    for command in ["-a demo delete -y other", "delete --confirm other"] {
        demo.fails(command, "flynn -a other delete").await;
    }
    demo.assert_unchanged();
    git(&demo.user, "init -q");
    let added = demo.flynn("-a nope remote add").await;
    assert!(added.err.starts_with("warning: app \"nope\" not found\nCreated"), "{added:?}");
}
