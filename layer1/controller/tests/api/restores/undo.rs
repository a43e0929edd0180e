//! What a replacement inherits, and its undo. `switches` checks the places that hold credentials.

use controller_api::resource_variables::password_in;
use controller_api::{OperationKind, OperationRequest, Restore};
use fixture::JobBehaviour::Serve;
use fixture::{Call, On, Reply, eventually};
use kit_http::ApiError;
use serde_json::json;

use super::responses::NEW;
use super::world::{World, assert_has, copy, follow, replace};

const OLD: &str = "web:/data=old postgres=old jobs=1";

/// An app whose data has changed since the backup.
async fn prepare() -> World {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.back_up().await;
    world.write("shop", "postgres", "new").await;
    world.write_files("shop", "new").await;
    world
}

/// The undo's result, or why the request was refused.
async fn undo(world: &World, restore: &Restore) -> Result<Restore, String> {
    let api = world.admin.api();
    let started = api.undo_restore(&restore.id).await.map_err(|error| error.to_string())?;
    assert_has(&world.admin.get("/audit").await.body, started.id.as_str());
    let done = follow(&api, started).await;
    done.error.clone().map_or(Ok(done), Err)
}

async fn operate(world: &World, request: &OperationRequest) {
    let api = world.api();
    let started = api.start_operation("shop", request).await.unwrap();
    assert_eq!(api.follow_operation(started, |_| {}).await.unwrap().error, None);
}

async fn on_database(world: &World, kind: OperationKind) -> OperationRequest {
    let resource = world.api().app_resources("shop").await.unwrap().remove(0).id;
    OperationRequest { resource, ..OperationRequest::new(kind, "postgres") }
}

/// The data of the open databases, and that of the kept ones.
fn databases(world: &World) -> [Vec<String>; 2] {
    [false, true].map(|is_kept| {
        let all = world.provider("postgres").databases().into_iter();
        let selected = all.filter(|it| it.removed_at.is_some() == is_kept);
        selected.map(|it| String::from_utf8(it.data).unwrap()).collect()
    })
}

#[tokio::test]
async fn a_replaced_database_is_not_purged_during_an_undo() {
    let world = prepare().await;
    let restore = world.run(&replace("shop", &["postgres"])).await;
    let api = world.admin.api();
    let purge = async || {
        let copy = api.kept_copies("postgres").await.unwrap().remove(0);
        assert_eq!(copy.reason, controller_api::KeptReason::Replaced);
        let request = controller_api::PurgeRequest { id: copy.removed.id, server: None };
        api.purge_copy("postgres", &request).await.map_err(|error| error.to_string())
    };
    let pause = world.provider("postgres").pause_before(Call::UndoRemoval);
    let meanwhile = async {
        pause.reached().await;
        assert_has(&purge().await.unwrap_err(), "its undo");
        drop(pause);
    };
    let (undone, ()) = tokio::join!(undo(&world, &restore), meanwhile);
    purge().await.unwrap();
    assert_eq!(databases(&world), [vec!["new".to_owned()], Vec::new()]);
    assert_has(&undo(&world, &undone.unwrap()).await.unwrap_err(), "no longer kept");
}

#[tokio::test]
async fn a_replacement_keeps_the_size_the_server_and_the_logins() {
    let world = World::start().await;
    world.shop("shop", &["postgres"]).await;
    world.sql("UPDATE volumes SET size = 50").await;
    world.back_up().await;
    world.team_server("sales", "17").await;
    world.restore(&replace("shop", &["postgres"])).await;
    let (_, newer) = world.team_server("sales", "18").await;
    let mut upgrade = on_database(&world, OperationKind::Move).await;
    upgrade.options.version = Some("18".to_owned());
    operate(&world, &upgrade).await;
    let path = async || {
        let id = on_database(&world, OperationKind::Move).await.resource.unwrap();
        format!("/apps/shop/resources/{id}")
    };
    let reader = async || {
        let mut urls = world.get(&format!("{}/urls", path().await)).await.ok();
        urls["read_only"]["primary"].take()
    };
    assert_eq!(world.put(&format!("{}/read-only-login", path().await), "").await.status, 200);
    let set = json!({"set": {"REPORTS": reader().await}});
    world.patch("/apps/shop/env", &set.to_string()).await.ok();
    world.settle("shop").await;
    world.sql("UPDATE volumes SET size = 200").await;

    let restore = world.run(&replace("shop", &["postgres", "web:/data"])).await;
    assert_eq!(restore.error, None);
    assert_eq!(world.api().persistent_volumes("shop").await.unwrap()[0].size, 200);
    assert_eq!(newer.databases().len(), 2);
    assert_eq!(reader().await, world.env("shop").await["REPORTS"]);
    undo(&world, &restore).await.unwrap();
    assert_eq!(reader().await, world.env("shop").await["REPORTS"]);

    // The previous release has the password without its URL.
    let password = async || password_in(reader().await.as_str().unwrap()).unwrap().to_owned();
    let set = json!({"set": {"RO_PASSWORD": password().await}, "unset": ["REPORTS"]});
    world.patch("/apps/shop/env", &set.to_string()).await.ok();
    world.settle("shop").await;
    undo(&world, &world.run(&replace("shop", &[])).await).await.unwrap();
    assert_eq!(world.env("shop").await["RO_PASSWORD"], password().await);
}

#[tokio::test]
async fn an_undo_returns_to_the_data_and_the_release() {
    let world = prepare().await;
    let api = world.api();
    let scale = async |count: u32| {
        let id = api.app_release("shop").await.unwrap().id.unwrap();
        let body = json!({"processes": {"web": count}}).to_string();
        world.put(&format!("/apps/shop/formations/{id}"), &body).await.ok();
        world.settle("shop").await;
    };
    let set_color = async |color: &str| {
        world.patch("/apps/shop/env", &json!({"set": {"COLOR": color}}).to_string()).await.ok();
        world.settle("shop").await;
    };

    set_color("blue").await;
    scale(2).await;
    let resource = api.app_resources("shop").await.unwrap().remove(0).id;
    let whole = world.run(&replace("shop", &[])).await;
    assert_eq!(world.state("shop").await, OLD);
    operate(&world, &on_database(&world, OperationKind::Rotate).await).await;
    let undone = undo(&world, &whole).await.unwrap();
    assert_eq!(world.state("shop").await, "web:/data=new postgres=new jobs=2");
    assert_eq!(world.env("shop").await["COLOR"], "blue");
    assert_eq!(api.app_resources("shop").await.unwrap()[0].id, resource);
    assert_eq!(databases(&world), [["new"], ["old"]]);
    assert_eq!(world.count("volumes WHERE kept_until > now() + interval '6 days'").await, 1);
    assert_has(&undo(&world, &whole).await.unwrap_err(), "already undone");

    // An undo is a restore, so it can be undone.
    undo(&world, &undone).await.unwrap();
    assert_eq!(world.state("shop").await, OLD);

    // Only the data returns, and the release stays.
    world.write("shop", "postgres", "newer").await;
    let part = world.run(&replace("shop", &["postgres"])).await;
    set_color("green").await;
    undo(&world, &part).await.unwrap();
    assert_eq!(world.state("shop").await, "web:/data=old postgres=newer jobs=1");
    assert_eq!(world.env("shop").await["COLOR"], "green");
}

#[tokio::test]
async fn a_refused_or_failed_undo_loses_nothing() {
    let world = prepare().await;
    let api = world.admin.api();
    let provider = world.provider("postgres");
    let refused = async |restore: &Restore, cause: &str| {
        assert_has(&undo(&world, restore).await.unwrap_err(), cause);
        assert_eq!(world.state("shop").await, OLD, "{cause}");
    };
    let password = world.env("shop").await["PGPASSWORD"].clone();
    let pause = provider.pause_before(Call::Restore);
    let started = api.start_restore(&replace("shop", &[])).await.unwrap();
    pause.reached().await;
    assert_has(&undo(&world, &started).await.unwrap_err(), "still running");
    drop(pause);
    let first = follow(&api, started).await;
    assert!(!fixture::dump(&world).contains(&password));
    let deployer = world.user("bob", "deployer", On::Team("sales")).await;
    assert!(deployer.api().undo_restore(&first.id).await.unwrap_err().is_not_found());

    provider.fail_next(Call::UndoRemoval, ApiError::validation_plain("damaged"));
    refused(&first, "damaged").await;
    // The volume expires after the database was reopened.
    let pause = provider.pause_after(Call::UndoRemoval);
    let started = api.undo_restore(&first.id).await.unwrap();
    pause.reached().await;
    assert_eq!(api.undo_restore(&first.id).await.unwrap().id, started.id);
    assert_eq!(world.count("worker_jobs WHERE task ->> 'kind' = 'restore'").await, 0);
    world.sql("UPDATE volumes SET kept_until = now() WHERE kept_until IS NOT NULL").await;
    drop(pause);
    assert_has(&follow(&api, started).await.error.unwrap(), "no longer kept");
    assert_eq!(databases(&world), [["old"], ["new"]]);
    world
        .sql(
            "UPDATE volumes SET kept_until = now() + interval '1 day' WHERE kept_until IS NOT NULL",
        )
        .await;

    for (only, cause) in
        [("postgres", "postgres database was"), ("web:/data", "volume web:/data was")]
    {
        let second = world.run(&replace("shop", &[only])).await;
        refused(&first, &format!("{cause} removed or replaced since")).await;
        undo(&world, &second).await.unwrap();
    }
    refused(&world.run(&copy("shop")).await, "has replaced nothing").await;

    let edit = async |set: &str| {
        world.sql(&format!("UPDATE restores SET {set} WHERE id = '{}'", first.id)).await;
    };
    edit(r#"report = report || '{"undoable_until": "2020-01-01T00:00:00Z"}'"#).await;
    refused(&first, "only until 2020-01-01").await;
    // A controller deletes old records when it starts.
    controller::start(crate::support::config(&world.database), &world.tasks).await.unwrap();
    let record = format!("restores WHERE id = '{}' AND progress IS NOT NULL", first.id);
    eventually("the record is erased", async || world.count(&record).await == 0).await;
    edit("report = report - 'undoable_until'").await;
    refused(&first, "version 0.5.0").await;
}

#[tokio::test]
async fn an_undo_that_does_not_respond_is_reverted() {
    let world = super::responses::prepare(crate::responses::WORKS).await;
    let restore = world.run(&replace("shop", &[])).await;
    let release = world.release("shop").await;
    world.scheduler.set_behaviour(release["id"].as_str().unwrap(), crate::responses::WORKS);
    world.scheduler.set_rule(|_| Serve(Reply::Status(500)));
    world.sql("UPDATE apps SET deploy_timeout = 1").await;
    assert_has(&undo(&world, &restore).await.unwrap_err(), "The undo was reverted");
    assert_eq!(world.state("shop").await, OLD);
    assert_eq!(world.release("shop").await, release);
    assert_eq!(databases(&world), [["old"], ["new"]]);

    world.sql("UPDATE apps SET deploy_timeout = 120").await;
    world.scheduler.set_rule(|_| crate::responses::WORKS);
    undo(&world, &restore).await.unwrap();
    assert_eq!(world.state("shop").await, NEW);
}

#[tokio::test]
async fn an_undo_is_refused_if_a_job_could_not_mount_its_volumes() {
    let world = prepare().await;
    world.add_volume("shop", "'', 'web', '/cache'").await;
    let move_to = async |host: &str| {
        world.sql(&format!("UPDATE volumes SET host_id = '{host}' WHERE kept_until IS NULL")).await;
    };
    let restore = world.run(&replace("shop", &["web:/data"])).await;
    move_to("host1").await;
    let refusal = undo(&world, &restore).await.unwrap_err();
    assert_has(&refusal, "web:/data is on host host0, but web:/cache is now on host host1");
    move_to("host0").await;
    undo(&world, &restore).await.unwrap();

    move_to("gone").await;
    let restore = world.run(&replace("shop", &["web:/data"])).await;
    assert_has(&undo(&world, &restore).await.unwrap_err(), "host gone, which is unavailable");
    assert_has(&world.state("shop").await, "web:/data=old");
}

#[tokio::test]
async fn an_undo_shows_a_changed_write_only_shared_variable_as_outdated() {
    let world = prepare().await;
    world.patch("/teams/sales/env", r#"{"write_only": {"CHANGED": "1", "SAME": "1"}}"#).await.ok();
    world.patch("/apps/shop/env", r#"{"shared": {"A": "CHANGED", "B": "SAME"}}"#).await.ok();
    world.settle("shop").await;
    let restore = world.run(&replace("shop", &[])).await;
    world.patch("/teams/sales/env", r#"{"write_only": {"CHANGED": "2"}}"#).await.ok();
    undo(&world, &restore).await.unwrap();
    let uses = world.get("/apps/shop/shared-env").await.ok();
    assert_eq!([0, 1].map(|it| uses[it]["outdated"] == true), [true, false], "{uses}");
}

#[tokio::test]
async fn an_undo_is_refused_if_one_of_the_apps_uses_a_fork() {
    let world = prepare().await;
    let url = world.env("shop").await["DATABASE_URL"].clone();
    world.app_with("reports", json!({}), json!({})).await;
    world.app_with("unattached", json!({"env": {"COPY": url}}), json!({})).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name IN ('reports', 'unattached')").await;
    let api = world.api();
    let attach = on_database(&world, OperationKind::Attach).await;
    let started = api.start_operation("reports", &attach).await.unwrap();
    assert_eq!(api.follow_operation(started, |_| {}).await.unwrap().error, None);
    let restore = world.run(&replace("shop", &["postgres"])).await;
    assert_has(
        &json!(restore.messages).to_string(),
        "unattached still has the replaced database's URL, in variable COPY.",
    );

    operate(&world, &on_database(&world, OperationKind::Fork).await).await;
    assert_has(&undo(&world, &restore).await.unwrap_err(), "removed or replaced since");
    assert_eq!(world.connect("reports", "postgres").await.unwrap().data, b"old");
}

#[tokio::test]
async fn a_cluster_restore_fails_an_unfinished_undo_and_backup_setup() {
    let world = prepare().await;
    let api = world.admin.api();
    let restore = world.run(&replace("shop", &["postgres"])).await;
    let pause = world.provider("postgres").pause_after(Call::UndoRemoval);
    let started = api.undo_restore(&restore.id).await.unwrap();
    pause.reached().await;
    let setup = "INSERT INTO backup_setups VALUES (gen_random_uuid(), '{}', '{}', '{}')";
    world.sql(&format!("BEGIN; {setup}; {} COMMIT", crate::schedules::lifecycle::RESTORE)).await;
    drop(pause);
    let failed = "report ->> 'status' = 'failed' AND finished_at IS NOT NULL AND progress IS NULL";
    assert_eq!(world.count(&format!("backup_setups WHERE {failed}")).await, 1);
    assert_has(&follow(&api, started).await.error.unwrap(), "the restore of the cluster");
    assert_eq!(world.state("shop").await, "web:/data=new postgres=old jobs=1");
    assert_eq!(databases(&world), [["old"], ["new"]]);
}
