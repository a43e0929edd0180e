//! What a former team keeps of an app, and how that is taken away.

use fixture::{Call, FakeProvider, TestCluster};
use kit_http::ApiError;
use serde_json::json;

use crate::invocation::TestUser;

/// The app `shop` in the team `old`, with a database on that team's server. The team `new` has an empty server.
struct Setup {
    cluster: TestCluster,
    user: TestUser,
    old: FakeProvider,
    new: FakeProvider,
}

impl Setup {
    async fn start() -> Self {
        let cluster = TestCluster::start().await;
        let user = TestUser::of(&cluster);
        cluster.team("old").await;
        cluster.team("new").await;
        let (_, old) = cluster.team_server("old", "17").await;
        let (_, new) = cluster.team_server("new", "17").await;
        cluster.app("shop").await;
        cluster.api().move_app("shop", "old").await.unwrap();
        cluster.settle("shop").await;
        let added = user.flynn("-a shop resource add postgres").await;
        assert_eq!(added.status, 0, "{added:?}");
        Self { cluster, user, old, new }
    }

    /// Moves the app without its database, as only the API can.
    async fn move_only_the_app(&self) {
        let request = r#"{"team": "new", "move_databases": false, "rotate_passwords": false}"#;
        self.cluster.put("/apps/shop/team", request).await.ok();
    }

    async fn password(&self) -> String {
        self.cluster.env("shop").await["PGPASSWORD"].clone()
    }

    /// Whether the servers of `old` and of `new` accept a password.
    fn accept(&self, password: &str) -> [bool; 2] {
        [&self.old, &self.new]
            .map(|server| server.databases().iter().any(|it| server.accepts(&it.id, password)))
    }

    /// The team whose server has the database, and those that know its password, as `doctor` gets them.
    async fn exposure(&self) -> Vec<(Option<String>, Vec<String>)> {
        let exposed = self.cluster.api().exposed_databases().await.unwrap();
        exposed.into_iter().map(|it| (it.server_team, it.password_teams)).collect()
    }
}

#[tokio::test]
async fn a_move_takes_the_database_and_its_password_from_the_former_team() {
    let setup = Setup::start().await;
    let known = setup.password().await;
    assert_eq!(setup.user.flynn("-a shop build key").await.status, 0);
    let output = setup.user.flynn("-a shop team move new").await;
    assert_eq!(output.status, 0, "{output:?}");
    let warnings = Vec::from_iter(output.err.lines().filter(|line| line.starts_with("warning: ")));
    assert!(warnings.iter().any(|line| line.ends_with("review `flynn -a shop build key`")));
    assert!(!warnings.iter().any(|line| line.contains("postgres")), "{output:?}");
    assert_eq!(setup.exposure().await, []);
    assert_eq!(setup.accept(&known), [false, false]);
    assert_eq!(setup.accept(&setup.password().await), [false, true]);

    // The app stays in its team while the former server keeps the old copy.
    let refused = setup.user.flynn("-a shop team move old").await;
    let purge = refused.err.split('`').find_map(|part| part.strip_prefix("flynn resource purge "));
    assert!(refused.status == 1 && purge.is_some(), "{refused:?}");
    assert_eq!(setup.cluster.get("/apps/shop").await.ok()["team"], "new");
    let purged = setup.user.flynn(&format!("resource purge -y {}", purge.unwrap())).await;
    assert_eq!(purged.status, 0, "{purged:?}");
    let output = setup.user.flynn("-a shop team move old").await;
    assert_eq!(output.status, 0, "{output:?}");
}

#[tokio::test]
async fn one_request_moves_the_database_and_then_rotates_its_password() {
    let setup = Setup::start().await;
    let api = setup.cluster.api();
    let known = setup.password().await;
    let pause = setup.old.pause_before(Call::Export);
    let moved = setup.cluster.put("/apps/shop/team", r#"{"team": "new"}"#).await.ok();
    let moved: controller_api::MovedApp = serde_json::from_value(moved).unwrap();
    assert_eq!(moved.exposed, []);
    assert!(moved.restart.is_some());
    pause.reached().await;
    assert!(api.running_deployment("shop").await.unwrap().is_none(), "the move waits for it");
    let waited = "SELECT 1 FROM worker_jobs JOIN operations ON operations.id::text = task ->> 'id' \
         WHERE request ->> 'kind' = 'rotate' AND due_at > operations.created_at + interval '1 second'";
    let client = setup.cluster.database.pool().client().await.unwrap();
    let has_waited = async || !client.query(waited, &[]).await.unwrap().is_empty();
    fixture::eventually("the rotation waits for the move", has_waited).await;
    // A repeated request joins the operations.
    let again = api.move_app("shop", "new").await.unwrap().operations;
    assert!(again.iter().map(|it| &it.id).eq(moved.operations.iter().map(|it| &it.id)));
    drop(pause);

    assert_eq!(moved.operations.len(), 2);
    for operation in moved.operations {
        assert_eq!(api.follow_operation(operation, |_| {}).await.unwrap().error, None);
    }
    assert_eq!(setup.accept(&setup.password().await), [false, true]);
    assert_eq!(setup.accept(&known), [false, false]);
    assert_eq!(setup.exposure().await, []);
}

#[tokio::test]
async fn the_password_is_rotated_even_if_the_database_cannot_move() {
    let setup = Setup::start().await;
    let known = setup.password().await;
    setup.old.fail_next(Call::Export, ApiError::validation_plain("damaged"));
    let output =
        setup.user.flynn("-a shop team move new --move-databases --rotate-passwords").await;
    assert!(output.status == 1 && output.err.contains("damaged"), "{output:?}");
    assert_eq!(setup.accept(&known), [false, false]);
    assert_eq!(setup.accept(&setup.password().await), [true, false]);
    assert_eq!(setup.exposure().await, [(Some("old".to_owned()), Vec::new())]);

    // The former team's server has had the new password too.
    let known = setup.password().await;
    let output = setup.user.flynn("-a shop team move new").await;
    assert_eq!(output.status, 0, "{output:?}");
    assert_eq!(setup.exposure().await, []);
    assert_eq!(setup.accept(&known), [false, false]);
}

#[tokio::test]
async fn a_team_that_keeps_another_teams_removed_database_is_deleted_only_when_confirmed() {
    let mut setup = Setup::start().await;
    setup.move_only_the_app().await;
    assert_eq!(setup.user.flynn("-a shop resource remove postgres -y").await.status, 0);
    let output = setup.user.flynn("team remove old").await;
    assert!(output.status == 1 && output.err.contains("restore: shop (postgres)"), "{output:?}");
    setup.user.environment.reads_from_terminal = true;
    assert_eq!(setup.user.flynn_answering("team remove old", "no\n").await.status, 1);
    assert_eq!(setup.cluster.api().removed_resources("postgres").await.unwrap().len(), 1);
    TestUser::check(&setup.user.flynn("team remove old --yes").await, 0, &["2| Deleted team old."]);
}

#[tokio::test]
async fn a_server_that_keeps_another_teams_removed_database_needs_a_second_confirmation() {
    let mut setup = Setup::start().await;
    let remove =
        format!("resource servers remove {}", setup.cluster.env("shop").await["FLYNN_POSTGRES"]);
    setup.move_only_the_app().await;
    assert_eq!(setup.user.flynn("-a shop resource remove postgres -y").await.status, 0);
    setup.user.environment.reads_from_terminal = true;
    let output = setup.user.flynn_answering(&remove, "yes\nno\n").await;
    assert!(output.status == 1 && output.err.contains("restore: shop (postgres)"), "{output:?}");
    let output = setup.user.flynn_answering(&remove, "yes\nyes\n").await;
    assert_eq!(output.status, 0, "{output:?}");
    assert_eq!(setup.cluster.api().removed_resources("postgres").await.unwrap(), []);
}

/// The app `shop` in the team `default`, with one running job, and the empty team `new`.
async fn without_database() -> (TestCluster, TestUser) {
    let cluster = TestCluster::start().await;
    cluster.team("new").await;
    cluster.app("shop").await;
    let user = TestUser::of(&cluster);
    (cluster, user)
}

async fn running_jobs(cluster: &TestCluster) -> Vec<controller_api::JobUuid> {
    let jobs = cluster.api().jobs("shop").await.unwrap().into_iter();
    let running = jobs.filter(|job| job.state == Some(controller_api::JobState::Up));
    running.filter_map(|job| job.uuid).collect()
}

#[tokio::test]
async fn a_move_replaces_the_running_jobs() {
    let (cluster, user) = without_database().await;
    let before = running_jobs(&cluster).await;

    let output = user.flynn("-a shop team move new").await;

    assert_eq!(output.status, 0, "{output:?}");
    let after = running_jobs(&cluster).await;
    assert!(before.len() == 1 && after.len() == 1 && before != after, "{before:?} {after:?}");
}

#[tokio::test]
async fn a_move_is_refused_while_a_job_would_stay_in_the_former_network() {
    let (cluster, user) = without_database().await;
    cluster.kill_worker().await;
    cluster.api().restart("shop", "").await.unwrap();
    let refused = user.flynn("-a shop team move new").await;
    assert!(refused.status == 1 && refused.err.contains("during a deployment"), "{refused:?}");

    let uuid = crate::demo::uuid(1);
    let release = cluster.release("shop").await;
    for process_type in ["", "slugbuilder"] {
        let job = json!({
            "id": format!("host0-{uuid}"), "uuid": uuid, "host_id": "host0", "app": release["app_id"],
            "release": release["id"], "state": "up",
        });
        cluster.put(&format!("/apps/shop/jobs/{uuid}"), &job.to_string()).await.ok();
        cluster
            .sql(&format!("UPDATE jobs SET type = '{process_type}' WHERE uuid = '{uuid}'"))
            .await;
        let refused = user.flynn("-a shop team move new").await;
        let command = format!("`flynn -a shop kill host0-{uuid}`");
        assert!(refused.status == 1 && refused.err.contains(&command), "{refused:?}");
    }
    assert_eq!(cluster.api().app("shop").await.unwrap().team_name(), "default");
}

#[tokio::test]
async fn a_move_replaces_the_jobs_even_if_the_database_operations_fail() {
    let setup = Setup::start().await;
    let before = running_jobs(&setup.cluster).await;
    let known = setup.password().await;
    setup.old.fail_next(Call::Rotate, ApiError::validation_plain("damaged"));

    let request = r#"{"team": "new", "move_databases": false}"#;
    let moved = setup.cluster.put("/apps/shop/team", request).await.ok();
    let mut moved: controller_api::MovedApp = serde_json::from_value(moved).unwrap();
    let api = setup.cluster.api();
    let rotation = api.follow_operation(moved.operations.remove(0), |_| {}).await.unwrap();

    assert!(rotation.error.is_some() && setup.password().await == known, "{rotation:?}");
    let after = running_jobs(&setup.cluster).await;
    assert!(before.len() == 1 && after.len() == 1 && before != after, "{before:?} {after:?}");
}

#[tokio::test]
async fn a_move_is_refused_until_the_drains_and_alert_channels_are_removed() {
    let (cluster, user) = without_database().await;
    let drain = "INSERT INTO drains (id, app_id, format, url) \
         SELECT gen_random_uuid(), id, 'json', 'https://logs.example/' FROM apps WHERE name = 'shop'";
    let to = json!({"type": "webhook", "url": "https://alerts.example/", "from": "", "to": []});
    let channel = format!(
        "INSERT INTO alert_channels (app_id, destination) SELECT id, '{to}' FROM apps WHERE name = 'shop'"
    );

    for (insert, command) in [(drain, "drain remove"), (channel.as_str(), "alert remove")] {
        cluster.sql(insert).await;
        let refused = user.flynn("-a shop team move new").await;
        assert!(refused.status == 1 && refused.err.contains(command), "{refused:?}");

        let fix = refused.err.split('`').nth(1).unwrap().trim_start_matches("flynn ");
        let output = user.flynn(fix).await;
        assert_eq!(output.status, 0, "{fix}: {output:?}");
    }

    let output = user.flynn("-a shop team move new").await;
    assert_eq!(output.status, 0, "{output:?}");
}

#[tokio::test]
async fn a_redis_server_moves_with_its_app_and_gets_a_new_password() {
    let (cluster, user) = without_database().await;
    assert_eq!(user.flynn("-a shop resource add redis").await.status, 0);
    let before = cluster.env("shop").await;
    let name = &before["FLYNN_REDIS"];
    let kind = controller_api::ServerKind::Dedicated;
    let server = controller_api::App::team_server(name, "default", kind, "redis", "redis", "redis");
    cluster.post("/apps", &json!({ "name": name }).to_string()).await.ok();
    let meta = json!(server.meta);
    cluster.sql(&format!("UPDATE apps SET meta = '{meta}' WHERE name = '{name}'")).await;
    cluster.sql(&format!("UPDATE resources SET server = '{name}'")).await;

    let output = user.flynn("-a shop team move new").await;

    assert_eq!(output.status, 0, "{output:?}");
    assert_eq!(cluster.api().app(name).await.unwrap().team_name(), "new");
    assert_ne!(cluster.env("shop").await["REDIS_PASSWORD"], before["REDIS_PASSWORD"]);
    assert_eq!(cluster.api().exposed_databases().await.unwrap(), []);
}
