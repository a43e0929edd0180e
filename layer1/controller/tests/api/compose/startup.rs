//! Docker's rules for starting services, and the options of `up` that restart or scale them.

use controller_api::{
    ComposeAction, ComposeGoal, ComposeOperation, ComposeRequest, ComposeSelection, Release,
};
use fixture::{JobBehaviour, On, eventually};

use super::world::{SHOP, World, changes, follow, refusals, run, steps, up};

fn only(service: &str, request: ComposeRequest) -> ComposeRequest {
    let services = [service.to_owned()].into();
    ComposeRequest {
        selection: Some(ComposeSelection { services, ..Default::default() }),
        ..request
    }
}

/// The variable `JOBS` says what becomes of a release's jobs.
fn as_defined(release: &Release) -> JobBehaviour {
    match release.env.get("JOBS").map(String::as_str) {
        Some("crash") => JobBehaviour::Crash,
        Some("hang") => JobBehaviour::Hang,
        _ => JobBehaviour::Work,
    }
}

async fn await_step(world: &World, operation: &ComposeOperation, step: &str) -> Vec<String> {
    let read = async || steps(&world.api().compose_operation("shop", &operation.id).await.unwrap());
    eventually(step, async || read().await.iter().any(|it| it == step)).await;
    read().await
}

#[tokio::test]
async fn services_restart_and_start_as_their_conditions_say() {
    let world = World::start().await;
    world.scheduler.set_rule(as_defined);
    let request = up("services:
  db: {image: 'shop:1', environment: [JOBS=hang]}
  init: {image: 'shop:1', depends_on: [db]}
  app: {image: 'shop:1', environment: [JOBS=crash], restart: always}
  proxy: {image: 'shop:1', depends_on: [app]}
  strict: {image: 'shop:1', depends_on: {db: {condition: service_healthy}}}");
    let started = world.api().start_compose("shop", &request).await.unwrap();
    await_step(&world, &started, "init: Deployed").await;
    eventually("the app has crashed often", async || {
        world.count("jobs WHERE exit_status = 3").await > 6
    })
    .await;
    let so_far = await_step(&world, &started, "proxy: Deployed").await.join("\n");
    assert!(!so_far.contains("strict: Deploying") && !so_far.contains("Failed"), "{so_far}");
    world.scheduler.set_rule(|_| JobBehaviour::Work);
    assert_eq!(follow(&world.api(), started).await.error, None);
    assert_eq!(world.api().app_status("shop-app").await.unwrap().problems, []);
}

#[tokio::test]
async fn a_service_keeps_restarting_after_the_timeout_unless_a_release_works() {
    let world = World::start().await;
    world.scheduler.set_rule(as_defined);
    let request = |jobs: &str| {
        up(&format!(
            "services: {{app: {{image: 'shop:1', restart: always, environment: [JOBS={jobs}]}}}}"
        ))
    };
    let error = async || run(&world.api(), "shop", &request("crash")).await.error.unwrap();
    world.apply(&request("work")).await;
    assert!(error().await.contains("failed to start"));
    assert_eq!(world.env("shop-app").await["JOBS"], "work");
    assert_eq!(world.count("deployments WHERE strategy <> 'one-down-one-up'").await, 0);

    world.apply(&super::world::down(&[])).await;
    // A deployment that times out before its first job has run is rolled back instead.
    let shorten_timeout = async || {
        let started =
            "deployments WHERE finished_at IS NULL AND startup ->> 'has_started' = 'true'";
        eventually("a job has run", async || world.count(started).await == 1).await;
        world.sql("UPDATE deployments SET deploy_timeout = 1 WHERE finished_at IS NULL").await;
    };
    // The second operation has nothing to change, and must not succeed either.
    for _ in 0..2 {
        let (text, ()) = tokio::join!(error(), shorten_timeout());
        assert!(text.contains("it keeps running, but is not up: timed out"), "{text}");
        assert_eq!(world.env("shop-app").await["JOBS"], "crash");
        assert_eq!(world.counts().await["app"], 1);
    }
    world.apply(&request("work")).await;
}

#[tokio::test]
async fn until_started_leaves_the_wait_for_health_to_the_next_command() {
    let world = World::start().await;
    world.scheduler.set_rule(as_defined);
    let request = up("services:
  db: {image: 'shop:1', environment: [JOBS=hang]}
  app: {image: 'shop:1', depends_on: {db: {condition: service_healthy}}}");
    let detached = ComposeRequest { until_started: true, ..request.clone() };
    let done = world.apply(&only("db", detached)).await;
    let warning = done.steps.iter().find(|step| step.is_warning).unwrap();
    assert!(warning.text.starts_with("it has started, but is not up yet: "), "{warning:?}");
    assert_eq!(world.count("deployments WHERE finished_at IS NULL").await, 0);
    assert_eq!(world.count("jobs WHERE state = 'starting'").await, 1);

    let mut prepare = only("app", request);
    prepare.selection.as_mut().unwrap().goal = Some(ComposeGoal::Prepare);
    assert_eq!(changes(&world.plan(&prepare).await), "create app, update db");
    let mut start = only("db", ComposeRequest::new(ComposeAction::Up));
    start.selection.as_mut().unwrap().goal = Some(ComposeGoal::Start);
    assert_eq!(changes(&world.plan(&start).await), "update db");
    start.until_started = true;
    assert_eq!(changes(&world.plan(&start).await), "");
    let started = world.api().start_compose("shop", &prepare).await.unwrap();
    let so_far = await_step(&world, &started, "db: Waiting until it is up").await.join("\n");
    assert!(!so_far.contains("app: Deploying"), "{so_far}");
    world.scheduler.set_rule(|_| JobBehaviour::Work);
    assert_eq!(follow(&world.api(), started).await.error, None);
    assert_eq!(world.current("db").await.number, 1);
}

#[tokio::test]
async fn options_apply_only_to_the_named_services() {
    let world = World::start().await;
    world.apply(&up(SHOP)).await;
    let apply = async |request: ComposeRequest, expected: &str| {
        assert_eq!(changes(&world.plan(&request).await), expected);
        world.apply(&request).await;
    };
    let forced = || ComposeRequest { force_recreate: true, ..up(SHOP) };
    apply(only("migrate", up(SHOP)), "update migrate").await;
    apply(only("migrate", forced()), "update migrate").await;
    apply(only("web", forced()), "update web").await;
    assert_eq!(world.host.jobs().len(), 3);
    for (service, number) in [("db", 1), ("migrate", 1), ("web", 2)] {
        assert_eq!(world.current(service).await.number, number, "{service}");
    }
    assert_eq!(changes(&world.plan(&forced()).await), "update db, update migrate, update web");

    let notes = world.plan(&only("migrate", super::world::down(&[]))).await.notes;
    assert!(matches!(&notes[..], [note] if note.service == "web"), "{notes:?}");

    let scaled = |name: &str| ComposeRequest { scale: [(name.to_owned(), 3)].into(), ..up(SHOP) };
    assert!(refusals(&world.plan(&scaled("www")).await).contains("no such service"));
    assert!(refusals(&world.plan(&only("db", scaled("web"))).await).contains("cannot scale it"));
    apply(scaled("web"), "update web").await;
    assert_eq!(world.counts().await["web"], 3);
    apply(up(SHOP), "update web").await;
    assert_eq!(world.counts().await["web"], 1);

    world.apply(&only("web", super::world::down(&[]))).await;
    for (app, hint) in [
        (
            "shop-migrate",
            "no running job: run the command in a new job with `flynn compose run migrate`",
        ),
        (
            "shop-web",
            "service web has no running job: start it with `flynn compose up web`, or run",
        ),
    ] {
        let error =
            world.api().exec(app, "web", &Default::default()).await.unwrap_err().to_string();
        assert!(error.contains(hint), "{error}");
    }
}

#[tokio::test]
async fn only_a_cluster_admin_allows_a_port_outside_the_range() {
    let world = World::start().await;
    let admin = world.user("admin", "admin", On::Team("team")).await.api();
    let mut request = up("services: {mail: {image: 'shop:1', ports: ['25:25']}}");
    request.source.as_mut().unwrap().team = "team".to_owned();
    let allowed = ComposeRequest { allow_ports: [25].into(), ..request.clone() };
    let text = refusals(&admin.plan_compose("shop", &allowed).await.unwrap());
    assert!(text.contains("outside the range 3000 to 3500"), "{text}");
    world.apply(&allowed).await;
    assert_eq!(run(&admin, "shop", &request).await.error, None);
    let urls = admin.compose_project("shop").await.unwrap().services.remove(0).urls;
    assert!(matches!(&urls[..], [url] if url.ends_with(":25")), "{urls:?}");
}

#[tokio::test]
async fn the_strategy_returns_with_the_file_after_a_failed_change() {
    let world = World::start().await;
    world.scheduler.set_rule(as_defined);
    let request = |keys: &str| {
        up(&format!("services: {{web: {{image: 'shop:1', ports: ['80:80'], {keys}}}}}"))
    };
    let stop_first = async || world.count("apps WHERE strategy = 'one-down-one-up'").await;
    world.apply(&request("")).await;
    let bad = request("environment: [JOBS=crash], deploy: {update_config: {order: stop-first}}");
    assert!(run(&world.api(), "shop", &bad).await.error.is_some());
    assert_eq!(stop_first().await, 1);
    world.apply(&request("")).await;
    assert_eq!(stop_first().await, 0);
}
