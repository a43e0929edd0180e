//! `flynn import --heroku`, with the mock in `tests/heroku`.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};

use fixture::TestCluster;
use serde_json::{Value, json};

use crate::invocation::TestUser;

const MOCK: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/heroku");
const TOKEN: &str = "HRKU-test-token";
const VARIABLES: &str = "/apps/shop/config-vars";

struct Mock(Child);

impl Mock {
    /// Points the user to a new mock.
    fn start(user: &mut TestUser, responses: &Value) -> Self {
        let file = user.home.path().join("responses.json");
        std::fs::write(&file, responses.to_string()).unwrap();
        let mut command = Command::new("python3");
        command.arg(format!("{MOCK}/api.py")).arg(file).arg(user.home.path().join("requests.log"));
        let mut mock = Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        let url = BufReader::new(mock.0.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        assert!(url.starts_with("http://127.0.0.1:"), "{url}");
        set(user, "HEROKU_API_URL", &url);
        set(user, "HEROKU_API_KEY", TOKEN);
        mock
    }
}

impl Drop for Mock {
    /// Waiting closes its input.
    fn drop(&mut self) {
        drop(self.0.wait());
    }
}

fn set(user: &mut TestUser, name: &str, value: &str) {
    user.environment.variables.insert(name.to_owned(), value.to_owned());
}

fn responses() -> Value {
    serde_json::from_str(include_str!("../../../tests/heroku/responses.json")).unwrap()
}

fn requests(user: &TestUser) -> String {
    std::fs::read_to_string(user.home.path().join("requests.log")).unwrap_or_default()
}

#[tokio::test]
async fn an_app_is_imported_once_with_new_databases_and_stopped_workers() {
    let cluster = TestCluster::start().await;
    cluster.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let mut user = TestUser::of(&cluster);
    let mut responses = responses();
    // The fake host delivers nothing.
    responses["/apps/shop/log-drains"] = json!([
        {"url": "https://user:s3cret@127.0.0.1:1/logs", "addon": null},
        {"url": "syslog://127.0.0.1:2", "addon": {"name": "papertrail-5"}},
    ]);
    let _mock = Mock::start(&mut user, &responses);
    let output = user.flynn("import --heroku shop").await;
    assert_eq!(output.status, 0, "{output:?}");
    let expected = "\
Created shop from the Heroku app shop:
  Variables:  6
  Database:   postgres, new and empty, as DATABASE_URL, HEROKU_POSTGRESQL_RED_URL
  Database:   redis, new and empty, as CELERY_BROKER_URL, REDIS_URL
  Process:    web=2, with 512MB of memory
  Process:    worker=0, with 1GB of memory, stopped until the switch
  Buildpack:  heroku/python
  Domain:     shop.test
  Domain:     www.shop.test
  Drain:      127.0.0.1:1

Not copied:
  variable feature-flag: a name must consist of letters, digits, _ and dots, and not start with a digit
  add-on scheduler:standard: add its jobs with `flynn cron add`
  add-on sendgrid:starter: its variables are copied, and work until you remove it from Heroku
  variable CACHE_URL: it has the credentials of a database on Heroku. Set it with `flynn env set --reference`
  buildpack heroku/metrics: it works only on Heroku
  drain of the add-on papertrail-5: add one with `flynn drain add`
  the code, the data of all databases, certificates, collaborators, pipelines and webhooks

Next, in the app's repository:
  flynn -a shop remote add
  heroku config:get DATABASE_URL -a shop | flynn -a shop pg restore --from -
  git push flynn main

At the switch, after you have stopped all dynos on Heroku:
  heroku config:get DATABASE_URL -a shop | flynn -a shop pg restore --from -
  flynn -a shop scale worker=1
  flynn -a shop route check
";
    assert_eq!(output.out, expected, "{}", output.err);
    assert!(!output.err.contains("s3cret") && !output.err.contains("password"), "{output:?}");

    let release = cluster.release("shop").await;
    let env = &release["env"];
    for name in ["SECRET_KEY", "SIGNING_KEY", "GREETING", "EMPTY", "log.level", "SENDGRID_API_KEY"]
    {
        assert_eq!(env[name], responses[VARIABLES][name], "{name}");
    }
    assert!(!env.to_string().contains("heroku.test"), "{env}");
    assert_eq!(env["BUILDPACK_URL"], "heroku/python");
    assert_eq!(env["HEROKU_POSTGRESQL_RED_URL"], env["DATABASE_URL"]);
    assert_eq!(env["CELERY_BROKER_URL"], env["REDIS_URL"]);
    assert!(env["DATABASE_URL"].is_string() && env["REDIS_URL"].is_string(), "{env}");
    assert_eq!(release["processes"]["worker"]["resources"]["memory"]["limit"], 1 << 30);
    let routes = cluster.api().app_routes("shop").await.unwrap();
    let mut domains = Vec::from_iter(routes.iter().map(|route| route.domain.as_str()));
    domains.sort();
    assert_eq!(domains, ["shop.example.test", "shop.test", "www.shop.test"]);
    let drains = cluster.api().drains(Some("shop")).await.unwrap();
    assert_eq!(Vec::from_iter(drains.iter().map(|drain| drain.format.as_str())), ["logplex"]);

    // A change that a repeated import must keep.
    let set = user.flynn("-a shop env set --reference CACHE_URL=${REDIS_URL}/1").await;
    assert_eq!(set.status, 0, "{set:?}");
    let release = cluster.release("shop").await;
    let lines = ["1| shop is already imported from the Heroku app shop. Nothing was changed."];
    TestUser::check(&user.flynn("import --heroku shop").await, 0, &lines);
    assert_eq!(cluster.release("shop").await, release);
    let requests = requests(&user);
    assert!(requests.lines().all(|line| line.starts_with("GET ")), "{requests}");
    assert!(requests.contains(" 206\n") && requests.contains(" 429\n"), "{requests}");
}

#[tokio::test]
async fn an_app_with_internal_routing_is_private() {
    let cluster = TestCluster::start().await;
    let mut user = TestUser::of(&cluster);
    let mut responses = responses();
    responses["/apps/shop"]["internal_routing"] = json!(true);
    for list in ["addons", "addon-attachments", "log-drains"] {
        responses[format!("/apps/shop/{list}")] = json!([]);
    }
    let _mock = Mock::start(&mut user, &responses);

    let output = user.flynn("import --heroku shop").await;
    let end = "\
The app has no route. To add one for the networks that may reach it:
  flynn -a shop route add shop.test --allow NETWORKS
  flynn -a shop route add www.shop.test --allow NETWORKS
  flynn -a shop route check
";
    assert!(output.out.ends_with(end), "{output:?}");
    assert!(cluster.api().app("shop").await.unwrap().private);
    assert_eq!(cluster.api().app_routes("shop").await.unwrap(), []);
}

#[tokio::test]
async fn every_database_gets_a_command_that_copies_it() {
    let cluster = TestCluster::start().await;
    let mut user = TestUser::of(&cluster);
    let mut responses = responses();
    responses[VARIABLES] = json!({
        "DATABASE_URL": "postgres://u:p@main.heroku.test/shop",
        "FOLLOWER_URL": "postgres://u:p@follower.heroku.test/shop",
        "JAWSDB_URL": "mysql://u:p@mysql.heroku.test/shop",
        "ORMONGO_URL": "mongodb://u:p@mongodb.heroku.test/shop",
    });
    let attachment = |name| json!({"name": name, "addon": {"name": name, "app": {"name": "shop"}}});
    responses["/apps/shop/addon-attachments"] =
        json!(["DATABASE", "FOLLOWER", "JAWSDB", "ORMONGO"].map(attachment));
    responses["/apps/shop/addons"] = json!([]);
    let _mock = Mock::start(&mut user, &responses);
    let output = user.flynn("import --heroku shop").await;
    assert!(output.status == 0 && output.err.contains("If one is a follower"), "{output:?}");
    for command in [
        "DATABASE_URL -a shop | flynn -a shop pg restore --from -\n",
        "FOLLOWER_URL -a shop | flynn -a shop pg restore --db FOLLOWER_URL --from -\n",
        "| flynn -a shop mysql restore  # see heroku config:get JAWSDB_URL",
        "ORMONGO_URL -a shop)\" --archive | flynn -a shop mongodb restore\n",
    ] {
        assert_eq!(output.out.matches(command).count(), 2, "{command} in {}", output.out);
    }
    let env = cluster.release("shop").await["env"].take();
    assert!(env["DATABASE_URL"].as_str().unwrap().starts_with("postgres"), "{env}");
    assert!(env["FOLLOWER_URL"].is_string() && env["FOLLOWER_URL"] != env["DATABASE_URL"], "{env}");
}

#[tokio::test]
async fn a_dry_run_needs_no_cluster_and_names_what_is_shared_or_left_out() {
    let mut user = TestUser::new();
    let mut responses = responses();
    responses["/apps/shop"]["space"] = json!({"name": "vault"});
    responses[VARIABLES] = json!({
        "BILLING_URL": "postgres://u:billing-password@db.heroku.test/billing",
        "JDBC_URL": "jdbc:postgresql://db.heroku.test/billing?password=billing-password",
        "LEGACY_URL": "mysql://u:s3cret@db.example.test/shop",
        "UNSET": null,
    });
    responses["/apps/shop/addons"] = json!([]);
    responses["/apps/shop/addon-attachments"] =
        json!([{"name": "BILLING", "addon": {"name": "postgresql-6", "app": {"name": "billing"}}}]);
    responses["/apps/shop/formation"] = json!([{"type": "web", "quantity": 1, "size": "Huge"}]);
    responses["/apps/shop/domains"] = json!([]);
    let buildpacks = [
        (3, "https://user:s3cret@git.example.test/own.git#v1"),
        (0, "https://github.com/heroku/heroku-buildpack-nodejs.git"),
        (1, "urn:buildpack:heroku-community/apt"),
        (2, "urn:buildpack:other/chrome"),
    ];
    responses["/apps/shop/buildpack-installations"] = json!(
        buildpacks.map(|(ordinal, url)| json!({"ordinal": ordinal, "buildpack": {"url": url}}))
    );
    let _mock = Mock::start(&mut user, &responses);
    let lines = [
        "1| Would create store from the Heroku app shop:",
        "1|   Variables:  1",
        "1|   Database:   postgres, new and empty, as BILLING_URL",
        "1|   Process:    web=1",
        "1|   Buildpack:  heroku/nodejs",
        "1|   Buildpack:  heroku-community/apt",
        "1|   Buildpack:  git.example.test/own.git#v1",
        "1|   Access:     private, because it is in the Private Space vault",
        "1| ",
        "1| Not copied:",
        "1|   variable JDBC_URL: it has the credentials of a database on Heroku. …",
        "1|   dyno size \"Huge\" of web: set its memory with `flynn limit set`",
        "1|   buildpack other/chrome: add the URL of its git repository to BUILDPACK_URL",
        "1|   the code, the data of all databases, …",
        "2| warning: postgresql-6 belongs to the Heroku app billing: the new database is not shared with it",
        "2| warning: LEGACY_URL points to a database that is not an add-on: …",
    ];
    TestUser::check(&user.flynn("import --heroku shop -n store --dry-run").await, 0, &lines);
}

#[tokio::test]
async fn errors_name_the_next_step_and_no_secret() {
    let mut user = TestUser::new();
    let mut responses = responses();
    responses[VARIABLES] = json!("s3cret");
    let _mock = Mock::start(&mut user, &responses);
    let command = "import --heroku shop --dry-run";
    let lines = [
        "2| error: could not read /apps/shop/config-vars from Heroku: unexpected JSON at column 8",
    ];
    TestUser::check(&user.flynn(command).await, 1, &lines);
    let lines = [
        "2| error: could not read /apps/blog from Heroku: Couldn't find that app.",
        "2| hint: `heroku apps --all` lists your apps",
    ];
    TestUser::check(&user.flynn("import --heroku blog --dry-run").await, 1, &lines);
    for (token, error) in [
        ("expired", "could not read /apps/shop from Heroku: Invalid credentials provided."),
        ("", "HEROKU_API_KEY is not set"),
        ("two\nlines", "invalid HEROKU_API_KEY: expected one word"),
    ] {
        set(&mut user, "HEROKU_API_KEY", token);
        let lines =
            [&format!("2| error: {error}"), "2| hint: …HEROKU_API_KEY=$(heroku auth:token)`"];
        TestUser::check(&user.flynn(command).await, 1, &lines);
    }
    // This address reaches the mock too, but does not count as loopback.
    let url = user.environment.variables["HEROKU_API_URL"].replace("127.0.0.1", "0.0.0.0");
    set(&mut user, "HEROKU_API_URL", &url);
    set(&mut user, "HEROKU_API_KEY", TOKEN);
    let lines = ["2| error: invalid HEROKU_API_URL: expected an https:// URL"];
    TestUser::check(&user.flynn(command).await, 1, &lines);
}

#[tokio::test]
async fn variables_are_read_from_json() {
    let cluster = TestCluster::start().await;
    cluster.post("/apps", r#"{"name": "shop"}"#).await.ok();
    let user = TestUser::of(&cluster);
    let command = "-a shop env set --file -";
    let mut variables = responses()[VARIABLES].take();
    let refused = user.flynn_answering(command, &variables.to_string()).await;
    assert!(refused.err.contains("invalid variable name \"feature-flag\""), "{refused:?}");
    let lines = ["2| error: -: the value of A is not a string"];
    TestUser::check(&user.flynn_answering(command, r#"{"A": ["s3cret"]}"#).await, 1, &lines);
    variables.as_object_mut().unwrap().remove("feature-flag");
    let output = user.flynn_answering(command, &format!("{variables:#}\n")).await;
    assert_eq!(output.status, 0, "{output:?}");
    assert_eq!(cluster.release("shop").await["env"], variables);
}
