//! The secrets and databases of Rails and Laravel apps.

use controller_api::{BuildFinding, Risk};
use serde_json::{Value, json};

use crate::controller::{DOCKERBUILDER, RUNNER};
use crate::world::{Work, World};

type Files<'a> = &'a [(&'a str, &'a str)];

const RAILS: Files<'static> = &[("Gemfile", ""), ("config/application.rb", "")];
const LARAVEL: Files<'static> = &[("artisan", ""), ("composer.json", "{}")];

async fn push(world: &World, work: &Work, files: Files<'_>) -> (Value, String) {
    for (name, text) in files {
        work.write(name, text);
    }
    work.commit("next").await;
    let output = work.push_ok(&world.url(), &["master"]).await;
    let env = world.controller.state().releases.last().unwrap()["env"].clone();
    (env, output)
}

/// Pushes to an app that has only variables. Returns its variables afterwards, and the output.
async fn first_push(framework: Files<'_>, files: Files<'_>, env: Value) -> (Value, String) {
    let world = World::start_with(&[("DOCKERBUILDER_IMAGE_ID", DOCKERBUILDER)], |_| {}).await;
    let work = world.repository("work").await;
    world.controller.state().releases.push(json!({"id": RUNNER, "env": env}));
    let pushed = push(&world, &work, &[framework, files].concat()).await;
    world.stop().await;
    pushed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_is_generated_once_and_never_printed() {
    for (files, name, length) in [(RAILS, "SECRET_KEY_BASE", 64), (LARAVEL, "APP_KEY", 51)] {
        let (world, work) = World::with_repository().await;
        let (first, output) = push(&world, &work, files).await;
        let secret = first[name].as_str().unwrap();
        assert_eq!(secret.len(), length);
        assert!(output.contains(&format!("Generated {name}")), "{output}");
        assert!(!output.contains(secret), "{output}");
        let (second, output) = push(&world, &work, &[]).await;
        assert_eq!(second, first);
        assert!(!output.contains(name), "{output}");
        world.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_that_has_code_gets_only_the_command() {
    let (world, work) = World::with_repository().await;
    push(&world, &work, &[]).await;
    let (env, output) = push(&world, &work, RAILS).await;
    assert!(env["SECRET_KEY_BASE"].is_null());
    assert!(output.contains("env set SECRET_KEY_BASE=$(openssl rand -hex 64)"), "{output}");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rails_keeps_a_secret_that_it_has() {
    let (env, _) = first_push(RAILS, &[], json!({"RAILS_MASTER_KEY": "k"})).await;
    assert_eq!(env, json!({"RAILS_MASTER_KEY": "k"}));
    let secrets = "test:\n  secret_key_base: a\nproduction:\n  secret_key_base: <%= ENV['SECRET_KEY_BASE'] %>";
    let mount = r#"{"files": {"/rails/config/master.key": {"source": "Gemfile"}}}"#;
    let cases: [(Files<'_>, bool); 10] = [
        (&[("config/master.key", "k")], false),
        (&[("app.json", mount)], false),
        (&[("app.json", r#"{"env": {"RAILS_MASTER_KEY": {"required": true}}}"#)], false),
        (&[("config/initializers/secret_token.rb", "A::B.config.secret_key_base = 'a'")], false),
        (&[("config/secrets.yml", "production:\n  secret_key_base: a")], false),
        (&[("Dockerfile", "FROM a\nENV A=1 \\\n  SECRET_KEY_BASE=a")], false),
        (&[("config/secrets.yml", secrets)], true),
        (&[(".env", "# SECRET_KEY_BASE=a\nRAILS_MASTER_KEY=\nOLD_SECRET_KEY_BASE=a")], true),
        (&[("Dockerfile", "FROM a\nRUN \\\n  SECRET_KEY_BASE=a rake")], true),
        (
            &[
                ("Dockerfile", "FROM a"),
                (".dockerignore", "/config/credentials/*.key"),
                ("config/credentials/production.key", "k"),
            ],
            true,
        ),
    ];
    for (files, is_generated) in cases {
        let (env, output) = first_push(RAILS, files, json!({})).await;
        assert_eq!(env["SECRET_KEY_BASE"].is_string(), is_generated, "{files:?}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn laravel_keeps_a_key_that_it_has() {
    for (file, length) in [
        ((".env", "APP_KEY=base64:YQ=="), None),
        (("config/app.php", "  'key' => env('APP_KEY', 'committed'),"), None),
        ((".env", "APP_KEY=\r\n"), Some(51)),
        (("config/app.php", "  'key' => env('APP_KEY'),\n  'cipher' => 'AES-128-CBC',"), Some(31)),
    ] {
        let (env, output) = first_push(LARAVEL, &[file], json!({})).await;
        assert_eq!(env["APP_KEY"].as_str().map(str::len), length, "{file:?}: {output}");
        assert_eq!(output.contains(&format!("because {}", file.0)), length.is_none(), "{output}");
    }
}

const DATABASES: &str = r#"
base: &base
  adapter: postgresql
  pool: <%= ENV.fetch("POOL") { 5 } %>
  <% if true %>
  encoding: unicode
  <% end %>
production:
  primary: &main
    <<: *base
    database: shop
  cache:
    <<: *main
    database: shop_cache
  queue:
    <<: *main
    database: shop_queue
  cable:
    <<: *main
    url: <%= ENV["DATABASE_URL"] %>
  reader:
    <<: *main
    replica: true
"#;

#[tokio::test(flavor = "multi_thread")]
async fn the_missing_databases_of_rails_are_named() {
    let add = "flynn -a demo resource add postgres";
    let single = "production:\n  adapter: postgresql\n  database: shop";
    let sqlite = "production:\n  primary:\n    adapter: sqlite3\n    database: a.sqlite3";
    let cache = " --as CACHE_DATABASE";
    for (file, env, options) in [
        (DATABASES, json!({}), &["", cache, " --as QUEUE_DATABASE"][..]),
        (DATABASES, json!({"DATABASE_URL": "a", "QUEUE_DATABASE_URL": "b"}), &[cache]),
        (DATABASES, json!({"PGHOST": "own"}), &[]),
        (single, json!({}), &[""]),
        (sqlite, json!({}), &[]),
    ] {
        let (_, output) = first_push(RAILS, &[("config/database.yml", file)], env).await;
        let named = output.lines().filter_map(|line| Some(line.split_once(add)?.1.trim_end()));
        assert_eq!(Vec::from_iter(named), options, "{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_findings_of_an_image_belong_to_its_release() {
    let world = World::start_with(&[("DOCKERBUILDER_IMAGE_ID", DOCKERBUILDER)], |_| {}).await;
    let work = world.repository("work").await;
    let findings = [BuildFinding::new(Risk::TemporarySqlite, "see app.py".to_owned())];
    let stored =
        || world.controller.state().releases.last().unwrap()["meta"]["git.findings"].clone();

    world.controller.state().plan.errors = BuildFinding::to_report(&findings);
    let (_, output) = push(&world, &work, &[("Dockerfile", "FROM a")]).await;
    assert!(!output.contains("flynn-findings"), "{output}");
    assert_eq!(BuildFinding::parse_list(stored().as_str().unwrap()), findings);

    world.controller.state().plan.errors.clear();
    push(&world, &work, &[]).await;
    assert!(stored().is_null());
    world.stop().await;
}
