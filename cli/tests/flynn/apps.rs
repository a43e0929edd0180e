//! `flynn info`, `open`, `rename`, `delete` and `meta`, and invalid app names.

use serde_json::{Value, json};

use crate::answers::{A, D, Q, R, demo};
use crate::controller::Controller;
use crate::invocation::TestUser;

const NO_APP: [(&str, &str); 2] =
    [("flynn-not-found", "app \"nope\" not found"), ("flynn-not-found-kind", "app")];

fn route(domain: &str, path: &str) -> Value {
    json!({"type": "http", "domain": domain, "path": path, "port": 0, "has_certificate": false})
}

async fn with_summary() -> Controller {
    let controller = demo().await;
    let info = json!({
        "app": {"id": A, "name": "demo"},
        "release": {"id": R, "number": 12, "description": "Deploy 3f2a1c9", "meta": {"git": "true"}},
        "processes": {"web": {"desired": 2, "up": 1}, "worker": {}},
        "resources": [
            {"id": D, "provider": "postgres", "referenced_by": ["copy"]},
            {"id": Q, "provider": "redis", "shared_with": ["peer"]},
        ],
        "routes": [route("other.test", "/docs"), route("demo.gold.test", "")],
        "volumes": [{"job_type": "web", "path": "/data", "host_id": "host1"}],
        "maintenance": true,
        "dependent_routes": [{"app": "peer", "route": route("demo.gold.test", "/blog")}],
    });
    controller.answer("GET /apps/demo/info", &info.to_string());
    controller
}

fn git(user: &TestUser, words: &str) -> String {
    let mut git = std::process::Command::new("git");
    git.args(words.split(' ')).current_dir(user.home.path()).env("HOME", user.home.path());
    String::from_utf8_lossy(&git.output().expect("git is installed").stdout).into_owned()
}

async fn json_of(user: &TestUser, words: &str) -> Value {
    serde_json::from_str(&user.flynn(words).await.out).expect("JSON")
}

#[tokio::test]
async fn info_shows_everything_that_belongs_to_the_app() {
    let controller = with_summary().await;
    let user = TestUser::with(&controller);
    let lines = [
        "1| === demo",
        "1| Git URL:  https://git.gold.test/demo.git",
        "1| Web URL:  http://demo.gold.test",
        "1| ",
        "1| Release:      v12 (Deploy 3f2a1c9)",
        "1| Processes:    web=2 (1 up)",
        "1|               worker=0 (0 up)",
        &format!("1| Databases:    postgres {D}"),
        &format!("1|               redis {Q} (shared with peer)"),
        "1| Domains:      other.test/docs",
        "1|               demo.gold.test",
        "1| Volumes:      web:/data on host1",
        "1| Maintenance:  on",
    ];
    TestUser::check(&user.flynn("-a demo info").await, 0, &lines);
    controller.answer_headers("GET /apps/nope/info", 404, &NO_APP, "");
    TestUser::check(&user.flynn("-a nope info").await, 1, &["2| error: app \"nope\" not found"]);
    // An older controller has no summary.
    TestUser::check(&user.flynn("-a gone info").await, 1, &["2| controller: resource not found"]);
}

#[tokio::test]
async fn listings_print_json_without_keys() {
    let user = TestUser::with(&with_summary().await);
    assert_eq!(json_of(&user, "apps --json").await[0]["id"], A);
    assert_eq!(json_of(&user, "-a demo info --json").await["processes"]["web"]["up"], 1);
    assert_eq!(json_of(&user, "-a demo meta --json").await, json!({"k": "v"}));
    let clusters = json_of(&user, "cluster --json").await;
    assert_eq!(json!([json_of(&user, "cluster default --json").await]), clusters);
    assert!(clusters[0]["default"] == true && !clusters.to_string().contains("kk"), "{clusters}");
}

#[tokio::test]
async fn delete_names_the_data_before_it_prompts() {
    let controller = with_summary().await;
    let output = TestUser::with(&controller).flynn_answering("-a demo delete", "no\n").await;
    let lines = [
        "Deleting demo also deletes:",
        "  its releases, variables, git repository and images",
        "  route other.test/docs",
        "  route demo.gold.test",
        "  volume web:/data on host1, with its files (see `flynn volume restore --help`)",
        &format!(
            "  resource postgres {D} (`flynn resource removed postgres` shows whether it can be restored)"
        ),
        "Kept:",
        &format!("  resource redis {Q}, shared with peer"),
        "Other apps that are affected:",
        &format!("  copy: its variables refer to resource postgres {D}"),
        "  peer: its route demo.gold.test/blog uses this app's domain or service",
    ];
    assert_eq!(output.err.lines().collect::<Vec<_>>(), lines);
    assert!(output.status == 0 && controller.changes().is_empty(), "{output:?}");
}

#[tokio::test]
async fn rename_updates_only_the_apps_remotes() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let old = user.flynn("-a demo rename store").await;
    assert!(old.status == 1 && old.err.contains("flynn-host update"), "{old:?}");
    let renamed = json!({
        "app": {"id": A, "name": "store"}, "old_name": "demo", "services": ["demo-web"],
        "added_routes": [route("store.gold.test", "")], "kept_routes": [route("demo.gold.test", "")],
    });
    controller.answer("POST /apps/demo/rename", &renamed.to_string());
    for command in [
        "init -q",
        "remote add live https://git.gold.test/demo.git",
        "remote add test https://git.gold.test/demo-test.git",
        "remote add origin https://elsewhere.test/demo.git",
        "config branch.main.remote live",
    ] {
        git(&user, command);
    }
    let lines = [
        "2| Renamed demo to store",
        "2| Added routes: store.gold.test",
        "2| Changed git remote live to https://git.gold.test/store.git",
        "2| Unchanged:",
        "2|   routes: demo.gold.test (see `flynn route remove`)",
        "2|   internal addresses: demo-web.discoverd",
        "2|   releases, variables, databases, volumes and logs",
        "2|   FLYNN_APP_NAME in running jobs (see `flynn restart`)",
        "2| The name demo stays reserved until store is deleted.",
        "2| Use the new name in scripts and image names. In other clones, run `flynn -a store remote add`.",
    ];
    TestUser::check(&user.flynn("-a live rename store").await, 0, &lines);
    assert_eq!(git(&user, "config --get-all remote.live.url"), "https://git.gold.test/store.git\n");
    assert_eq!(git(&user, "config branch.main.remote"), "live\n");
    assert_eq!(git(&user, "remote -v").matches("/demo").count(), 4);
}

#[tokio::test]
async fn open_prints_the_url_and_passes_it_to_the_browser_as_one_argument() {
    let controller = demo().await;
    let routes = json!([
        {"type": "http", "domain": "shop.gold.test", "path": "/"},
        {"type": "http", "domain": "demo.test", "path": "/"},
        {"type": "http", "domain": "www.demo.test", "redirect_to": "demo.test"},
        {"type": "http", "domain": "*.demo.test"},
    ]);
    controller.answer("GET /apps/shop/routes", &routes.to_string());
    controller.answer("GET /apps/demo/routes", &routes.to_string());
    controller.answer("GET /apps/bot/routes", "[]");
    controller.answer("GET /apps/bot", r#"{"name":"bot"}"#);
    controller.answer("GET /apps/shop", r#"{"name":"shop"}"#);
    controller.answer(&format!("GET /apps/{Q}"), r#"{"name":"shop"}"#);
    let mut user = TestUser::with(&controller);
    TestUser::check(&user.flynn("-a demo open").await, 0, &["1| http://demo.test/"]);
    for app in ["shop", Q] {
        let output = user.flynn(&format!("-a {app} open")).await;
        TestUser::check(&output, 0, &["1| http://shop.gold.test/"]);
    }
    let none = user.flynn("-a bot open").await;
    assert!(none.status == 1 && none.err.contains("bot has no domain"), "{none:?}");

    user.environment.browser = Some("/no/such/browser".into());
    let output = user.flynn("-a demo open /a~b?c=$(d)&e").await;
    assert_eq!((output.status, output.out.as_str()), (0, "http://demo.test/a%20b?c=$(d)&e\n"));
    assert!(output.err.starts_with("warning: could not open the URL"), "{output:?}");
    // `test` succeeds with one argument, and fails with these words as several.
    user.environment.path = std::env::var_os("PATH");
    user.environment.browser = Some("/no/such/browser:test".into());
    TestUser::check(&user.flynn("-a demo open ;false").await, 0, &["1| http://demo.test/;false"]);
}

#[tokio::test]
async fn unknown_and_invalid_names_are_reported() {
    let controller = demo().await;
    let user = TestUser::with(&controller);
    let invalid = [
        "2| error: invalid app name \"My_App\": expected lowercase letters and digits, with single dashes between them",
        "2| hint: use my-app",
    ];
    for command in ["create My_App", "-a demo rename My_App", "import -n My_App"] {
        TestUser::check(&user.flynn(command).await, 1, &invalid);
    }
    let unset = "2| warning: metadata key \"nope\" is not set in demo";
    TestUser::check(&user.flynn("-a demo meta unset nope").await, 0, &[unset]);
    for command in ["-a demo delete -y other", "delete --confirm other"] {
        let output = user.flynn(command).await;
        assert!(output.status == 1 && output.err.contains("flynn -a other delete"), "{output:?}");
    }
    assert!(controller.changes().is_empty());
    controller.answer_headers("GET /apps/nope", 404, &NO_APP, "");
    git(&user, "init -q");
    let added = user.flynn("-a nope remote add").await;
    assert!(added.err.starts_with("warning: app \"nope\" not found\nCreated"), "{added:?}");
}
