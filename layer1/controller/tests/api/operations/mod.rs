//! Operations on resources: their results, their rights, and what failures of providers and deployments leave.

mod completeness;
mod copies;
mod interruptions;
mod moves;
mod offboarding;
mod purges;
mod source;
mod world;

use controller_api::OperationKind::{Add, Attach, Detach, Fork, Remove, Rotate};
use controller_api::OperationStatus::{Complete, Failed, Running};
use controller_api::{Operation, OperationRequest};
use fixture::{Call, JobBehaviour, On, TestCluster, eventually};
use kit_http::ApiError;
use serde_json::json;

use self::world::World;

fn texts(operation: &Operation) -> String {
    Vec::from_iter(operation.messages.iter().map(|message| message.text.as_str())).join("\n")
}

#[tokio::test]
async fn a_rotation_replaces_earlier_passwords_only_in_attached_apps() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let stale = json!({"env": {"URL": format!("{}?pool=5", world.url)}});
    cluster.app_with("stale", stale, json!({})).await;
    // An older client was interrupted before it deployed the new password.
    cluster.post(&format!("{}/credentials", world.path()), "").await.ok();
    cluster.post("/apps", r#"{"name": "bare"}"#).await.ok();
    cluster.put(&format!("{}/apps/bare", world.path()), "").await.ok();

    let refused = cluster.api().start_operation(&world.owner, &world.request(Rotate)).await;
    assert!(refused.unwrap_err().to_string().contains("has no copy of the current password"));
    let done = world.run(&world.owner, &world.plain_request(Rotate)).await;
    assert_eq!(done.status, Complete, "{done:?}");
    for app in [&world.owner, &world.attached] {
        assert_eq!(world.databases_of(app).await, [world.resource.external_id.as_str()]);
    }
    assert_eq!(cluster.env("stale").await["URL"], format!("{}?pool=5", world.url));
    assert!(world.provider().connect(&world.url).is_none());
    assert_eq!(cluster.get("/apps/bare/release").await.status, 404);

    let deployed = async |app: &str| cluster.api().deployments(app).await.unwrap()[0].created_at;
    assert!(deployed(&world.owner).await < deployed(&world.attached).await);

    cluster.turn_encryption_off().await;
    let stored = "SELECT (SELECT string_agg(operations::text, '') FROM operations) \
         || (SELECT string_agg(audit_entries::text, '') FROM audit_entries)";
    let client = cluster.database.pool().client().await.unwrap();
    let stored: String = client.query_one(stored, &[]).await.unwrap().get(0);
    for password in
        [&world.resource.env["PGPASSWORD"], &cluster.env(&world.owner).await["PGPASSWORD"]]
    {
        assert!(!stored.contains(password), "{stored}");
    }
}

/// Every app can list the users of a PostgreSQL server.
#[tokio::test]
async fn a_rotation_skips_apps_that_know_only_the_user() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let guess = world.url.replace(&world.resource.env["PGPASSWORD"], &"0".repeat(32));
    cluster.app_with("stranger", json!({"env": {"URL": guess}}), json!({})).await;
    assert_eq!(world.run(&world.owner, &world.request(Rotate)).await.status, Complete);
    world.assert_apps_connect().await;
    assert_eq!(cluster.env("stranger").await["URL"], guess);
}

#[tokio::test]
async fn a_fork_reveals_nothing_of_the_password_that_it_replaces() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let [user, password] = ["PGUSER", "PGPASSWORD"].map(|name| &world.resource.env[name]);
    // If the real password replaced the first guess, the second one would overlap its first digit.
    let (first, prefix) = ("x".repeat(32), "z".repeat(31));
    let env = json!({
        "PGUSER": user,
        "A": format!("p://{user}:{first}@h"),
        "B": format!("p://{user}:{prefix}{}@h", &password[..1]),
        "C": format!("{prefix}{first}"),
    });
    cluster.app_with("stranger", json!({"env": env}), json!({})).await;
    let own = cluster.post("/providers/postgres/resources", r#"{"apps": ["stranger"]}"#).await;
    let own = own.field("id").parse().unwrap();
    let done = world.run("stranger", &OperationRequest::for_resource(Fork, "postgres", &own)).await;
    assert_eq!(done.status, Complete, "{done:?}");
    let release = cluster.release("stranger").await.to_string();
    assert!(!release.contains(&password[1..]), "{release}");
}

/// The dashboard shows only warnings, and the resource may have data.
#[tokio::test]
async fn adding_an_unused_resource_again_is_a_warning() {
    let cluster = TestCluster::start().await;
    cluster.app_with("shop", json!({}), json!({})).await;
    cluster.post("/providers/postgres/resources", r#"{"apps": ["shop"]}"#).await.ok();
    let api = cluster.api();
    let started = api.start_operation("shop", &OperationRequest::new(Add, "postgres")).await;
    let done = api.follow_operation(started.unwrap(), |_| {}).await.unwrap();
    let notice = &done.messages[0];
    assert!(notice.is_warning && notice.text.starts_with("Using resource"), "{done:?}");
}

#[tokio::test]
async fn a_rotation_skips_apps_that_are_deleted_meanwhile() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    cluster.app("unrelated").await;
    let pause = world.provider().pause_after(Call::Rotate);
    let started = world.start(&world.owner, &world.request(Rotate)).await;
    pause.reached().await;
    for app in ["unrelated", &world.attached] {
        assert_eq!(cluster.delete(&format!("/apps/{app}")).await.status, 200);
    }
    drop(pause);
    assert_eq!(world.follow(started).await.status, Complete);
    for app in [&world.owner, &world.copy] {
        assert_eq!(world.databases_of(app).await, [world.resource.external_id.as_str()]);
    }
}

#[tokio::test]
async fn a_rotation_waits_for_running_deployments_and_for_its_own_earlier_call() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    cluster.scheduler.set_rule(|release| match release.env.contains_key("SLOW") {
        true => JobBehaviour::Hang,
        false => JobBehaviour::Work,
    });
    let mut release = cluster.release(&world.owner).await;
    (release["id"], release["env"]["SLOW"]) = (json!(null), json!("1"));
    let slow = cluster.post("/releases", &release.to_string()).await.field("id");
    let deploy = format!("/apps/{}/deploy", world.owner);
    cluster.post(&deploy, &json!({"id": slow}).to_string()).await.ok();

    let pause = world.provider().pause_before(Call::Rotate);
    let started = world.start(&world.owner, &world.request(Rotate)).await;
    let says = async |text: &str| {
        texts(&cluster.api().operation(&world.owner, &started.id).await.unwrap()).contains(text)
    };
    eventually("it waits", async || says("Another deployment of a-owner is in progress").await)
        .await;
    cluster.scheduler.set_rule(|_| JobBehaviour::Work);
    pause.reached().await;
    world.replace_worker().await;
    eventually("it retries", async || says("Retrying: another restore or change").await).await;
    drop(pause);
    assert_eq!(world.follow(started).await.status, Complete);
    assert_eq!(cluster.env(&world.owner).await["SLOW"], "1");
    world.assert_apps_connect().await;
}

#[tokio::test]
async fn a_rotation_that_fails_halfway_is_repeated_and_a_refused_one_changes_nothing() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let before = world.snapshot().await;
    world.provider().fail_next(Call::Rotate, ApiError::conflict("a restore is running"));
    let refused = world.run(&world.owner, &world.request(Rotate)).await;
    assert_eq!(refused.error.as_deref(), Some("a restore is running"));
    assert_eq!(world.snapshot().await, before);
    assert!(cluster.get(&format!("{}/usage", world.path())).await.json()["problem"].is_null());

    world.provider().fail_next(Call::Rotate, ApiError::unknown());
    assert_eq!(world.run(&world.owner, &world.request(Rotate)).await.status, Complete);
    world.assert_apps_connect().await;
}

#[tokio::test]
async fn a_rotation_reports_the_apps_that_its_author_may_not_deploy() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let ada = cluster.user("ada", "admin", On::App(&world.owner)).await;
    let pause = world.provider().pause_after(Call::Rotate);
    let body = serde_json::to_string(&world.plain_request(Rotate)).unwrap();
    let started = ada.post(&format!("/apps/{}/operations", world.owner), &body).await.ok();
    pause.reached().await;
    // The owner must get the password although nobody has the right to deploy it any more.
    cluster.sql("DELETE FROM grants").await;
    drop(pause);
    let done = world.follow(serde_json::from_value(started).unwrap()).await;
    assert_eq!(done.error.as_deref(), Some("cannot deploy the new password to all apps"));
    assert!(
        texts(&done).contains("An attached app that you cannot see still has the old password")
    );
    assert_eq!(world.databases_of(&world.owner).await.len(), 1);
    for app in [&world.attached, &world.copy] {
        assert_eq!(cluster.env(app).await["DATABASE_URL"], world.url);
        assert!(!texts(&done).contains(app), "{done:?}");
    }
    let usage = cluster.get(&format!("{}/usage", world.path())).await;
    assert!(usage.field("problem").starts_with("the last rotation failed"));

    // A viewer of the owner does not learn the names of the other apps.
    let repaired = world.run(&world.owner, &world.plain_request(Rotate)).await;
    assert!(texts(&repaired).contains("a-attached has the new password"), "{repaired:?}");
    let bob = cluster.user("bob", "viewer", On::App(&world.owner)).await;
    let seen = bob.get(&format!("/apps/{}/operations", world.owner)).await.body;
    assert!(
        seen.contains("a-owner has the new password") && !seen.contains("a-attached"),
        "{seen}"
    );
}

#[tokio::test]
async fn rights_are_checked_at_the_start_and_when_the_task_runs() {
    let cluster = TestCluster::start_without_worker().await;
    let world = World::new(&cluster, "a").await;
    let before = world.snapshot().await;
    let start = async |user: &fixture::User, app: &str, request: OperationRequest| {
        let body = serde_json::to_string(&request).unwrap();
        user.post(&format!("/apps/{app}/operations"), &body).await
    };
    let guest = cluster.user("guest", "admin", On::App(&world.attached)).await;
    for kind in [Rotate, Remove] {
        assert_eq!(start(&guest, &world.attached, world.request(kind)).await.status, 403, "{kind}");
    }
    let stranger = cluster.user("stranger", "admin", On::App(&world.copy)).await;
    for kind in [Attach, Fork, Rotate] {
        let refused = start(&stranger, &world.copy, world.request(kind)).await;
        assert!(
            refused.field("message").ends_with("is not a resource of provider postgres"),
            "{kind}"
        );
    }

    let ada = cluster.user("ada", "admin", On::App(&world.owner)).await;
    let mut started = Vec::new();
    for request in [world.request(Remove), OperationRequest::new(Add, "postgres")] {
        started.push(start(&ada, &world.owner, request).await.ok());
    }
    cluster.sql("UPDATE grants SET role = 'deployer'").await;
    cluster.start_worker().await;
    for started in started {
        let done = world.follow(serde_json::from_value(started).unwrap()).await;
        assert!(done.error.unwrap().contains("requires the role admin"));
    }
    assert_eq!(world.snapshot().await, before);
}

#[tokio::test]
async fn a_repeated_request_joins_and_a_conflicting_one_is_refused() {
    let cluster = TestCluster::start_without_worker().await;
    let world = World::new(&cluster, "a").await;
    let first = world.start(&world.owner, &world.request(Rotate)).await;
    assert_eq!(world.start(&world.owner, &world.request(Rotate)).await.id, first.id);
    for (app, kind) in [(&world.owner, Remove), (&world.owner, Fork), (&world.attached, Detach)] {
        let refused = cluster.api().start_operation(app, &world.request(kind)).await.unwrap_err();
        assert!(refused.is_conflict(), "{kind}: {refused}");
    }
    assert_eq!(cluster.post(&format!("{}/credentials", world.path()), "").await.status, 409);
    assert_eq!(cluster.delete(&world.path()).await.status, 409);
    let usage = cluster.get(&format!("{}/usage", world.path())).await;
    assert!(usage.field("problem").starts_with("an operation (rotate) is running"));

    let client = cluster.database.pool().client().await.unwrap();
    let count = async |condition: &str| {
        let query = format!("SELECT 1 FROM worker_jobs WHERE {condition}");
        client.query(&query, &[]).await.unwrap().len()
    };

    // The later task is claimed only after the held one was passed over.
    let later = r#"{"kind": "blob_cleanup", "files": []}"#;
    cluster
        .sql(&format!(
            "INSERT INTO hold DEFAULT VALUES; INSERT INTO worker_jobs (task) VALUES ('{later}')"
        ))
        .await;
    cluster.start_worker().await;
    eventually("the later task is done", async || {
        count("task ->> 'kind' = 'blob_cleanup'").await == 0
    })
    .await;
    assert_eq!(count("task ->> 'kind' = 'operation' AND claimed_by IS NULL").await, 1);
    assert_eq!(cluster.api().operations(&world.owner).await.unwrap()[0].status, Running);
    let add = json!({"kind": "add", "provider": "postgres"}).to_string();
    assert_eq!(cluster.post("/apps/a-copy/operations", &add).await.status, 412);
    assert_eq!(cluster.delete("/hold").await.status, 200);
    assert_eq!(world.follow(first).await.status, Complete);
}

#[tokio::test]
async fn invalid_requests_and_too_many_are_refused() {
    let cluster = TestCluster::start_without_worker().await;
    let world = World::new(&cluster, "a").await;
    let (path, id) = (format!("/apps/{}/operations", world.owner), &world.resource.id);
    assert_eq!(
        cluster.delete(&format!("{}/apps/{}", world.path(), world.attached)).await.status,
        200
    );
    for (mut body, message) in [
        (json!({"kind": "rotate"}), "resource is required for the kind rotate"),
        (json!({"kind": "add", "resource": id}), "resource does not apply to the kind add"),
        (json!({"kind": "add", "name": "a-b"}), "name is invalid"),
        (json!({"kind": "add", "name": "database"}), "a-owner already has DATABASE_URL"),
        (json!({"kind": "detach", "resource": id}), "no other app has this resource"),
        (
            json!({"kind": "recover", "database": "d", "at": "2999-01-01T00:00:00Z"}),
            "at is in the future",
        ),
    ] {
        body["provider"] = json!("postgres");
        let refused = cluster.post(&path, &body.to_string()).await;
        assert!(
            refused.status == 400 && refused.field("message").starts_with(message),
            "{refused:?}"
        );
    }
    for number in 0..=50 {
        let body = json!({"kind": "add", "provider": "postgres", "name": format!("N{number}")});
        assert_eq!(
            cluster.post(&path, &body.to_string()).await.status,
            if number < 50 { 200 } else { 429 }
        );
    }
}

#[tokio::test]
async fn a_fork_switches_process_types_and_can_be_switched_back() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let before = world.snapshot().await.apps;
    let done = world.run(&world.owner, &world.request(Fork)).await;
    assert_eq!((done.status, &done.replaced), (Complete, &world.resource.id), "{done:?}");
    let databases = world.databases_of(&world.owner).await;
    assert!(databases.len() == 1 && databases[0] != world.resource.external_id, "{databases:?}");
    for app in [&world.attached, &world.copy] {
        assert!(texts(&done).contains(&format!("{app} still uses the old database")), "{done:?}");
    }
    let back = OperationRequest { replace: done.resource, ..world.request(Attach) };
    assert_eq!(world.run(&world.owner, &back).await.status, Complete);
    assert_eq!(world.snapshot().await.apps, before);
}

#[tokio::test]
async fn a_failed_copy_or_removal_changes_nothing() {
    let cluster = TestCluster::start().await;
    let world = World::new(&cluster, "a").await;
    let before = world.snapshot().await;
    for (kind, call) in [(Fork, Call::Restore), (Fork, Call::Create), (Remove, Call::Remove)] {
        world.provider().fail_next(call, ApiError::validation_plain("it does not work"));
        let done = world.run(&world.owner, &world.request(kind)).await;
        assert!(
            done.status == Failed && done.error.as_ref().unwrap().ends_with("it does not work"),
            "{done:?}"
        );
        assert_eq!(world.snapshot().await, before, "{kind}");
        assert_eq!(world.provider().databases().len(), 1, "{kind}");
    }
    // The last deployment has restored the variables, and a newer change must not replace such a one.
    let check = "DO $$ BEGIN ASSERT (SELECT owner FROM deployments ORDER BY created_at DESC LIMIT 1) = 'resource'; END $$";
    cluster.sql(check).await;
}

#[tokio::test]
async fn a_database_for_an_app_that_is_deleted_meanwhile_is_removed() {
    let cluster = TestCluster::start().await;
    cluster.app("brief").await;
    let (api, provider) = (cluster.api(), cluster.provider("postgres"));
    let pause = provider.pause_after(Call::Create);
    api.start_operation("brief", &OperationRequest::new(Add, "postgres")).await.unwrap();
    pause.reached().await;
    assert_eq!(cluster.delete("/apps/brief").await.status, 200);
    drop(pause);
    eventually("it is removed", async || provider.databases()[0].removed_at.is_some()).await;
    assert_eq!(cluster.get("/resources").await.json(), json!([]));
}
