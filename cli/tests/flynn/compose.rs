//! `flynn compose`.

use fixture::{FakeBuilder, TestCluster};
use serde_json::{Value, json};

use crate::controller::Controller;
use crate::invocation::{CommandOutput, TestUser};

const SHOP: &str = "\
name: shop
services:
  web:
    image: shop:1
    ports: ['8080:80']
    environment: {GREETING: '${GREETING:-hello}'}
    depends_on: [store]
  store:
    image: store:1
    volumes: ['data:/data']
volumes:
  data:
";

/// A cluster that completes builds, and a user in an empty directory.
pub(crate) struct Setup {
    pub(crate) cluster: TestCluster,
    pub(crate) builder: FakeBuilder,
    pub(crate) user: TestUser,
}

impl Setup {
    pub(crate) async fn start() -> Self {
        let cluster = TestCluster::start().await;
        crate::demo::start_router(&cluster).await;
        Self { builder: FakeBuilder::start(&cluster).await, user: TestUser::of(&cluster), cluster }
    }

    async fn with_shop() -> Self {
        let setup = Self::start().await;
        setup.write("compose.yaml", SHOP);
        setup
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let path = self.user.home.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub(crate) fn export(&mut self, name: &str, value: &str) {
        self.user.environment.variables.insert(name.to_owned(), value.to_owned());
    }

    pub(crate) async fn succeeds(&self, words: &str) -> CommandOutput {
        let output = self.user.flynn(words).await;
        assert_eq!(output.status, 0, "{words}: {output:?}");
        output
    }

    pub(crate) async fn fails(&self, words: &str, cause: &str) -> CommandOutput {
        let output = self.user.flynn(words).await;
        assert!(output.status == 1 && output.err.contains(cause), "{words}: {output:?}");
        output
    }

    pub(crate) async fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.succeeds(words).await.out).unwrap()
    }

    async fn has_app(&self, name: &str) -> bool {
        self.cluster.api().app(name).await.is_ok()
    }
}

#[tokio::test]
async fn a_project_is_deployed_updated_rolled_back_and_deleted() {
    let mut setup = Setup::with_shop().await;
    let plan = setup.succeeds("compose plan").await;
    assert!(plan.rows().contains(&"create web".to_owned()), "{plan:?}");
    setup.fails("compose up", "stdin is not a terminal\nhint: pass -y").await;
    assert!(!setup.has_app("shop-web").await);

    let up = setup.succeeds("compose up -y").await;
    assert!(up.rows().last().unwrap().contains("://shop-web."), "{up:?}");
    assert!(up.err.contains("built shop:1") && up.err.contains("revision 1"), "{up:?}");
    let ps = setup.succeeds("compose ps").await;
    assert!(ps.rows()[1].starts_with("store shop-store store:1 "), "{ps:?}");
    assert!(setup.succeeds("compose ls").await.rows()[1].starts_with("shop default 2 1 up"));
    // Without changes there is nothing to confirm.
    setup.succeeds("compose up").await;

    setup.export("GREETING", "hi");
    setup.succeeds("compose up -y").await;
    assert_eq!(setup.cluster.env("shop-web").await["GREETING"], "hi");
    setup.succeeds("compose rollback -y").await;
    assert_eq!(setup.cluster.env("shop-web").await["GREETING"], "hello");
    let history = setup.succeeds("compose history").await;
    assert!(history.rows()[1].contains("Roll back to revision 1"), "{history:?}");

    assert!(setup.succeeds("compose down -y").await.err.contains("Its data is kept"));
    assert!(setup.has_app("shop-store").await);
    setup.user.environment.reads_from_terminal = true;
    let declined = setup.user.flynn_answering("compose down -v", "no\n").await;
    assert!(
        declined.status == 1 && declined.rows().contains(&"delete store".to_owned()),
        "{declined:?}"
    );
    assert!(setup.has_app("shop-store").await);
    let deleted = setup.user.flynn_answering("compose down -v", "yes\n").await;
    assert!(deleted.status == 0 && !setup.has_app("shop-store").await, "{deleted:?}");
    setup.fails("compose ps", "`flynn compose list` shows the projects").await;

    assert!(deleted.err.contains("UTC: flynn compose -p shop restore"), "{deleted:?}");
    assert!(setup.succeeds("compose ls --deleted").await.rows()[1].starts_with("shop default"));
    setup.fails("compose -p shpo restore", "deleted project \"shpo\" not found").await;
    let restored = setup.succeeds("compose restore").await;
    assert!(restored.out.contains("://shop-web."), "{restored:?}");
    setup.succeeds("compose down -v -y").await;
}

#[tokio::test]
async fn the_first_up_of_an_internal_service_carries_its_consent() {
    let setup = Setup::start().await;
    let text = "name: shop\nservices: {web: {image: shop}}\nnetworks: {default: {internal: true}}";
    setup.write("compose.yaml", text);

    setup.fails("compose up -y", "pass --accept internet-access").await;
    setup.succeeds("compose up -y --accept internet-access").await;
    assert!(setup.succeeds("-a shop-web consent").await.out.contains("internet-access"));
    let audit = setup.succeeds("audit --all --json").await;
    assert!(audit.out.contains("internet-access shop-web"), "{audit:?}");
}

#[tokio::test]
async fn an_orphan_is_deleted_only_on_request() {
    let setup = Setup::with_shop().await;
    setup.succeeds("compose up -y").await;
    setup.write("compose.yaml", "name: shop\nservices: {web: {image: 'shop:1'}}");
    let kept = setup.succeeds("compose up -y").await;
    assert!(
        kept.err.contains("its data are kept") && setup.has_app("shop-store").await,
        "{kept:?}"
    );
    setup.fails("compose up --remove-orphans", "confirmation required").await;
    setup.succeeds("compose up -y --remove-orphans").await;
    assert!(!setup.has_app("shop-store").await);
}

#[tokio::test]
async fn removing_orphans_deletes_no_data_without_volumes() {
    let setup = Setup::start().await;
    let text = "name: shop\nservices: {cache: {image: redis}, web: {image: shop, environment: ['URL=redis://cache']}}";
    setup.write("compose.yaml", text);
    setup.succeeds("compose up -y --managed cache").await;
    setup.write("compose.yaml", "name: shop\nservices: {other: {image: shop}}");
    let kept = setup.succeeds("compose up -y --remove-orphans").await;
    assert!(kept.out.contains("service cache is kept: redis database"), "{kept:?}");
    assert!(setup.has_app("shop-cache").await && !setup.has_app("shop-web").await);
    setup.succeeds("compose up -y --remove-orphans --volumes").await;
    assert!(!setup.has_app("shop-cache").await);
}

#[tokio::test]
async fn files_and_names_are_selected_as_in_docker() {
    let mut setup = Setup::start().await;
    setup.write(
        "My_App/compose.yaml",
        "services: {web: {image: 'shop:${TAG:-1}'}, debug: {image: x, profiles: [dev]}}",
    );
    setup.write("My_App/more.yaml", "services: {extra: {image: x}}");
    setup.write("My_App/src/.keep", "");
    setup.write("prod.env", "TAG=7\n");
    let summary = |plan: Value| {
        let services = plan["services"].as_array().unwrap().iter();
        let mut apps: Vec<_> = services.map(|it| it["app"].as_str().unwrap().to_owned()).collect();
        apps.sort();
        apps.join(" ")
    };
    let words = "compose -f My_App/compose.yaml plan -f My_App/more.yaml --profile dev --env-file prod.env --json";
    let plan = setup.json(words).await;
    assert!(plan.to_string().contains("shop:7"), "{plan}");
    assert_eq!(summary(plan), "my-app-debug my-app-extra my-app-web");
    setup.fails("compose ps", "hint: select a deployed project with -p").await;

    setup.user.environment.directory.push("My_App/src");
    assert_eq!(summary(setup.json("compose plan --json").await), "my-app-web");
    setup.export("COMPOSE_FILE", "../more.yaml");
    setup.export("COMPOSE_PROJECT_NAME", "other");
    assert_eq!(summary(setup.json("compose plan --json").await), "other-extra");
    assert_eq!(summary(setup.json("compose plan -p third --json").await), "third-extra");
}

#[tokio::test]
async fn refusals_are_listed_together_and_escaped() {
    let setup = Setup::start().await;
    let text = "services:\n  web:\n    image: x\n    privileged: true\n    volumes: [\"/etc/\\e[2J:/x\"]\n";
    setup.write("compose.yaml", text);
    let output = setup.fails("compose -p shop up -y", "compose.yaml:4: service web").await;
    assert!(output.err.contains("compose.yaml:5: ") && !output.err.contains('\x1b'), "{output:?}");
    assert!(!setup.has_app("shop-web").await);
    setup.fails("compose -p shop plan --json", "was refused").await;
    setup.fails("compose up --domain shop.example.com", "SERVICE[:PORT][=DOMAIN]").await;
}

#[tokio::test]
async fn a_context_is_uploaded_and_a_domain_is_routed() {
    let setup = Setup::start().await;
    setup.write("compose.yaml", "name: shop\nservices: {web: {build: app}}");
    setup.write("app/Dockerfile", "FROM scratch\n");
    let first = setup.succeeds("compose up -y --domain web:3000=shop.example.org").await;
    assert!(
        first.err.contains("uploading") && first.out.contains("://shop.example.org"),
        "{first:?}"
    );
    assert!(!setup.succeeds("compose up").await.err.contains("uploading"));
    assert_eq!(setup.builder.built().len(), 1);
    setup.succeeds("compose up -y --pull").await;
    assert_eq!(setup.builder.built().len(), 2);
}

#[tokio::test]
async fn a_managed_database_is_offered_in_a_terminal() {
    let mut setup = Setup::start().await;
    let text = "name: shop\nservices:\n  web: {image: shop, environment: {URL: 'postgres://u:secret@db/u'}}\n  \
        db: {image: 'postgres:17', environment: {POSTGRES_USER: u, POSTGRES_PASSWORD: secret}}\n";
    setup.write("compose.yaml", text);
    setup.user.environment.reads_from_terminal = true;
    let output = setup.user.flynn_answering("compose up", "yes\nyes\n").await;
    assert!(output.status == 0 && output.out.contains("with a managed postgres"), "{output:?}");
    assert_eq!(setup.json("compose ps --json").await[0]["kind"], "database");
    let declined = setup.user.flynn_answering("compose down -v", "no\n").await;
    assert!(declined.out.contains("service db is deleted: postgres database"), "{declined:?}");
}

#[tokio::test]
async fn a_detached_operation_is_followed_or_canceled() {
    let setup = Setup::with_shop().await;
    setup.builder.pause();
    let cancel = async {
        let is_running =
            async || setup.user.flynn("compose ps").await.err.contains("(up) is running");
        fixture::eventually("the operation runs", is_running).await;
        setup.succeeds("compose cancel").await;
    };
    tokio::join!(setup.fails("compose up -y -d", "cancel"), cancel);
    setup.fails("compose wait", "cancel").await;
    setup.fails("compose cancel", "no running operation").await;

    setup.builder.fail("shop:1", "no such image");
    setup.builder.resume();
    setup.fails("compose up -y", "no such image").await;
    setup.write("compose.yaml", &SHOP.replace("shop:1", "shop:2"));
    setup.succeeds("compose up -y -d").await;
    assert!(setup.succeeds("compose wait").await.out.contains("://shop-web."));
}

#[tokio::test]
async fn logs_are_merged_and_resumed() {
    let setup = Setup::with_shop().await;
    setup.succeeds("compose up -y").await;
    let services = setup.json("compose ps --json").await;
    let proxy = Controller::in_front_of(&setup.cluster).await;
    let user = TestUser::at(&proxy.url, fixture::KEY);
    let call = |service: usize, rest: &str| {
        let app = services[service]["app_id"].as_str().unwrap();
        format!("GET /apps/{app}/log?source=app%2Cflynn&stream_types=stdout%2Cstderr{rest}")
    };
    let lines = |seconds: &[u32]| -> String {
        let time = |second| format!("2021-01-01T00:00:0{second}Z");
        let line = |at| json!({"job_id": "a", "msg": format!("line {at}"), "timestamp": time(at)});
        seconds.iter().map(|at| line(at).to_string()).collect()
    };
    proxy.answer(&call(0, ""), &lines(&[2])).answer(&call(1, ""), &lines(&[1, 3]));
    let merged = ["1| web   | line 1", "1| store | line 2", "1| web   | line 3"];
    TestUser::check(&user.flynn("compose -p shop logs").await, 0, &merged);

    let follow = call(1, "&lines=10000&follow=true");
    proxy.answer(&follow, &lines(&[0, 1, 3, 4])).answer_status(&follow, 503, "");
    proxy.answer(&follow, &lines(&[1, 3, 4, 5])).answer_status(&follow, 403, "");
    let output = user.flynn("compose -p shop logs -f web").await;
    assert_eq!(output.out, "web | line 1\nweb | line 3\nweb | line 4\nweb | line 5\n");
    setup.fails("compose logs db", "hint: it has store, web").await;
}

#[tokio::test]
async fn a_repository_is_deployed_through_a_private_app() {
    let setup = Setup::start().await;
    setup.builder.pause();
    let linked = setup.succeeds("compose -p shop link -f deploy/compose.yaml --managed db").await;
    assert!(linked.err.contains("flynn -a shop forge connect"), "{linked:?}");
    let up = "compose up --git https://git.example.org/me/shop.git#main --profile prod -d";
    setup.fails(up, "confirmation required").await;
    assert_eq!(setup.succeeds(&format!("{up} -y")).await.out, "1\n");
    let app = setup.cluster.api().app("shop").await.unwrap();
    let link = app.compose_link().unwrap();
    assert!(
        app.private && link.managed.contains("db") && link.profiles.contains("prod"),
        "{link:?}"
    );
    assert_eq!(link.compose_files, ["deploy/compose.yaml"]);
}

#[tokio::test]
async fn a_project_is_exported_and_imported_under_another_name() {
    let setup = Setup::start().await;
    let own = format!("shop-web.{}", fixture::DOMAIN);
    let yaml = "
name: shop
services:
  cache: {image: 'redis:7'}
  store: {image: 'store:1', volumes: ['data:/data'], environment: ['CACHE=redis://cache']}
  web:
    image: shop:1
    ports: ['8080:80']
    environment: ['CACHE=redis://cache', 'SITE=https://OWN']
    volumes: ['data:/data:ro', './app.conf:/etc/app.conf:ro']
    depends_on: [store]
volumes:
  data:
";
    setup.write("compose.yaml", &yaml.replace("OWN", &own));
    setup.write("app.conf", "setting");
    setup.succeeds("compose up -y --managed cache --domain web=shop.test").await;
    let url = setup.cluster.env("shop-web").await["REDIS_URL"].clone();
    setup.write("app.conf", &url);
    setup.succeeds("compose up -y").await;
    setup.succeeds("-a shop-web env set --write-only TOKEN=hidden").await;
    let provider = setup.cluster.provider("redis");
    provider.set_data(&provider.databases()[0].id, b"sessions");
    // The fake images have no layers to download.
    setup.cluster.sql("UPDATE artifacts SET meta = meta - 'blobstore'").await;
    let image = setup.user.flynn("-a shop-web export --oci image.tar").await;
    for left_out in
        ["configuration files, so mount them when you run it: /etc/app.conf", "run it: /data"]
    {
        assert!(image.err.contains(left_out), "{image:?}");
    }

    setup.succeeds("compose export -q --no-volumes -o e.tar").await;
    setup
        .fails("import -q -f e.tar", "the name shop is in use: choose another one\nhint: use -n")
        .await;
    let imported = setup.succeeds("import -q -f e.tar -n copy").await;
    assert!(imported.err.contains("references to them: TOKEN"), "{imported:?}");
    assert!(
        imported.out.contains("://copy-web.") && !imported.out.contains("shop.test"),
        "{imported:?}"
    );
    let (web, store) = (setup.cluster.env("copy-web").await, setup.cluster.env("copy-store").await);
    assert_eq!(web["SITE"], format!("https://{}", own.replace("shop-", "copy-")));
    let cache = provider.connect(&web["REDIS_URL"]).unwrap();
    assert_eq!((&cache.data[..], provider.databases().len()), (&b"sessions"[..], 2));
    assert!(web["CACHE"].contains(&cache.password) && web["CACHE"] == store["CACHE"], "{web:?}");
    let api = setup.cluster.api();
    let (release, owner) =
        (api.app_release("copy-web").await.unwrap(), api.app("copy-store").await.unwrap());
    assert_eq!(release.processes["web"].volumes[0].app, owner.id.unwrap().as_str());
    let services = api.compose_project("copy").await.unwrap().services;
    assert_eq!(Vec::from_iter(services.iter().map(|it| it.jobs.desired)), [0, 1, 1]);

    // After a change outside the project, the whole definition is deployed again.
    setup.cluster.sql("UPDATE releases SET meta = meta - 'compose.operation'").await;
    setup.succeeds("compose -p copy rollback -y 1").await;
    for release in [release, api.app_release("copy-web").await.unwrap()] {
        let file = controller_api::files::get(&release, "/etc/app.conf").unwrap();
        assert_eq!(file.content, web["REDIS_URL"].as_bytes());
    }

    let imported = setup.succeeds("import -q -r -f e.tar -n second").await;
    assert!(imported.err.contains("route shop.test was not added"), "{imported:?}");
}

#[tokio::test]
async fn single_services_are_pulled_started_restarted_and_stopped() {
    let setup = Setup::with_shop().await;
    let counts = async || {
        let services = setup.cluster.api().compose_project("shop").await.unwrap().services;
        Vec::from_iter(services.iter().map(|it| it.jobs.desired))
    };
    setup.succeeds("compose pull").await;
    assert_eq!((counts().await, setup.builder.built().len()), (vec![0, 0], 2));
    setup.fails("compose up -y shop", "no service \"shop\": use one of store, web").await;
    setup.succeeds("compose up -y --build --wait --no-deps web").await;
    assert_eq!(counts().await, [0, 1]);
    setup.succeeds("compose up -y web").await;
    assert_eq!((counts().await, setup.builder.built().len()), (vec![1, 1], 2));
    assert!(setup.cluster.api().compose_project("shop").await.unwrap().revisions.is_empty());
    setup.succeeds("compose stop store").await;
    assert_eq!(counts().await, [0, 1]);
    let refused = setup.fails("compose restart web store", "store: it is not running").await;
    assert!(!refused.err.contains("Restarting"), "{refused:?}");
    setup.fails("compose exec -T nothing ls -l", "has no service \"nothing\"").await;
    setup.succeeds("compose up -y").await;
    assert_eq!(counts().await, [1, 1]);
    setup.succeeds("compose stop").await;
    setup.fails("compose restart", "no service is running").await;
}

#[tokio::test]
async fn a_restart_names_the_service_and_says_whether_requests_are_held() {
    let setup = Setup::start().await;
    let yaml = "
name: shop
services:
  api: {image: 'api:1', volumes: [/data], environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
  site: {image: 'site:1', volumes: [/data], ports: ['8080:80']}
  game: {image: 'game:1', volumes: [/data], ports: ['3053:3053/udp']}
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
";
    setup.write("compose.yaml", yaml);
    setup.succeeds("compose up -y --managed db").await;
    let err = setup.succeeds("compose restart").await.err;
    for part in [
        "shop-api is unavailable",
        "Restarting api...",
        "holds requests for shop-site",
        "shop-game is unavailable",
    ] {
        assert!(err.contains(part) && !err.contains("web"), "{err}");
    }
    let err = setup.succeeds("compose up -y -d --force-recreate site").await.err;
    assert!(err.contains("site: Deploying") && !err.contains("api: Deploying"), "{err}");
}

#[tokio::test]
async fn run_works_before_the_first_up_and_starts_only_dependencies() {
    let setup = Setup::with_shop().await;
    setup.succeeds("compose run --rm -d -e MODE=setup web install --force").await;
    let services = setup.cluster.api().compose_project("shop").await.unwrap().services;
    assert_eq!(Vec::from_iter(services.iter().map(|it| it.jobs.desired)), [1, 0]);
    let config = setup.cluster.host.jobs().pop().unwrap()["config"].take();
    assert!(config["args"].to_string().ends_with(r#""install","--force"]"#), "{config}");
    assert!(!config["args"].to_string().contains("--process"), "{config}");
    assert_eq!(
        [&config["env"]["MODE"], &config["env"]["GREETING"]],
        [&json!("setup"), &json!("hello")]
    );
    setup.succeeds("compose up -y").await;
    let services = setup.cluster.api().compose_project("shop").await.unwrap().services;
    assert!(services.iter().all(|it| it.jobs.desired == 1), "{services:?}");
}

#[tokio::test]
async fn the_plan_names_a_pulled_image_beside_other_changes() {
    let mut setup = Setup::with_shop().await;
    let count = async |setup: &Setup| {
        let plan = setup.succeeds("compose up --dry-run").await;
        format!("{}{}", plan.out, plan.err).matches("deploy another image").count()
    };
    setup.succeeds("compose up -y").await;
    setup.succeeds("compose stop").await;
    assert_eq!(count(&setup).await, 0);
    setup.builder.set_image("shop:1", json!({"env": {"IMAGE": "moved-tag"}}));
    setup.succeeds("compose pull web").await;
    assert_eq!(count(&setup).await, 1);
    setup.export("GREETING", "changed");
    assert_eq!(count(&setup).await, 1);
}

#[tokio::test]
async fn run_uses_the_files_and_leaves_a_running_service_as_it_is() {
    let mut setup = Setup::with_shop().await;
    let api = setup.cluster.api();
    let last_job = |setup: &Setup| setup.cluster.host.jobs().pop().unwrap()["config"].to_string();
    setup.builder.set_image("shop:2", json!({"env": {"IMAGE": "second-image"}}));
    setup.succeeds("compose up -y").await;
    let deployed = api.app_release("shop-web").await.unwrap();
    setup.succeeds("compose run -d web migrate").await;
    assert_eq!(api.app_releases("shop-web").await.unwrap().len(), 1);

    setup.export("GREETING", "second-greeting");
    setup.succeeds("compose run -d web migrate").await;
    assert!(last_job(&setup).contains("second-greeting"), "{}", last_job(&setup));
    setup.write("compose.yaml", &SHOP.replace("shop:1", "shop:2").replace("8080:80", "8080:81"));
    setup.succeeds("compose pull web").await;
    setup.succeeds("compose run -d web migrate").await;
    assert!(last_job(&setup).contains("second-image"), "{}", last_job(&setup));
    assert_eq!(api.app_release("shop-web").await.unwrap(), deployed);
    assert_eq!(api.compose_project("shop").await.unwrap().services[1].jobs.desired, 1);

    setup.succeeds("compose up -y").await;
    assert_eq!(setup.cluster.env("shop-web").await["GREETING"], "second-greeting");
    assert_eq!(setup.builder.built().len(), 3);
}

#[tokio::test]
async fn run_names_the_undeployed_files_that_it_copies_into_a_volume() {
    let mut setup = Setup::start().await;
    let create = axum::routing::post(async |info: axum::Json<Value>| info);
    let volumes = axum::Router::new().route("/storage/providers/default/volumes", create);
    setup.cluster.host.extend(volumes);
    let service = "{image: 'shop:1', volumes: ['./data:/data'], environment: ['A=${A:-1}']}";
    setup.write("compose.yaml", &format!("name: shop\nservices: {{web: {service}}}"));
    setup.write("data/same", "1");
    setup.write("data/edited", "1");
    setup.succeeds("compose up -y").await;
    setup.export("A", "2");
    let output = setup.succeeds("compose run -d web migrate").await;
    assert!(!output.err.contains("undeployed files"), "{output:?}");

    setup.write("data/edited", "2");
    setup.write("data/new", "1");
    let output = setup.succeeds("compose run -d web migrate").await;
    let warning = "warning: web: The job copies these undeployed files into volumes that the running service \
                   uses: /data/edited, /data/new\n";
    assert!(output.err.contains(warning), "{output:?}");
}

#[tokio::test]
async fn a_service_runs_the_image_that_another_one_builds() {
    let setup = Setup::start().await;
    setup.write(
        "compose.yaml",
        "name: shop\nservices: {cron: {image: shop}, web: {build: app, image: shop}}",
    );
    let api = setup.cluster.api();
    for version in 1..=2 {
        setup.write("app/Dockerfile", &format!("FROM scratch\nENV VERSION={version}\n"));
        setup.succeeds("compose pull").await;
        setup.succeeds("compose up -y").await;
        assert_eq!(setup.builder.built().len(), version);
        let cron = api.app_release("shop-cron").await.unwrap();
        assert_eq!(cron.artifacts, api.app_release("shop-web").await.unwrap().artifacts);
    }
}

#[tokio::test]
async fn commands_for_jobs_name_a_managed_database_as_such() {
    let setup = Setup::start().await;
    let yaml = "
name: shop
services:
  web: {image: 'shop:1', environment: {URL: 'postgres://postgres:s3cr3t-value@db/postgres'}}
  db: {image: 'postgres:17', environment: {POSTGRES_PASSWORD: s3cr3t-value}}
";
    setup.write("compose.yaml", yaml);
    setup.succeeds("compose up -y --managed db").await;
    for words in ["exec db psql", "restart db", "stop db"] {
        setup.fails(&format!("compose {words}"), "is a managed database").await;
    }
}

#[tokio::test]
async fn config_prints_the_interpolated_files() {
    let mut setup = Setup::with_shop().await;
    setup.export("GREETING", "5$");
    let config = setup.json("compose config").await;
    assert!(config["services"]["web"]["environment"].to_string().contains("5$$"), "{config}");
    assert_eq!(setup.succeeds("compose config --services").await.out, "store\nweb\n");
}

#[tokio::test]
async fn the_source_is_printed_and_compared() {
    let setup = Setup::start().await;
    let file = |tag: u32| format!("services:\n  web:\n    image: shop:{tag}\n");
    setup.write("compose.yaml", &file(1));
    setup.succeeds("compose -p shop up -y").await;
    setup.fails("compose -p shop diff", "no two revisions").await;
    setup.write("compose.yaml", &file(2));
    setup.succeeds("compose -p shop up -y").await;
    assert_eq!(setup.succeeds("compose -p shop source").await.out, file(2));
    assert_eq!(
        setup.succeeds("compose -p shop source --revision 1 compose.yaml").await.out,
        file(1)
    );
    setup.fails("compose -p shop source other.yaml", "it has compose.yaml").await;
    let output = setup.succeeds("compose -p shop diff").await;
    assert!(output.out.ends_with("-    image: shop:1\n+    image: shop:2\n"), "{output:?}");
}
