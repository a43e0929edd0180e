//! Incremental backups, against a fake bucket and a fake host.

mod host_directory;

use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use chrono::{TimeDelta, Utc};
use controller_api::RestoreKind::App;
use controller_api::{
    Alert, AnyOperation, BackupFrequency, BackupPolicy, BackupResult, BackupScheduleUpdate,
    BackupSettings, Client, ClusterBackup, OperationKind, OperationRequest, RestoreRequest, Run,
    RunState, Timestamp,
};
use fixture::{FakeBackups, On, TestCluster, eventually};
use kit_backup::age::Identity;
use kit_ids::VolumeId;

use crate::resources::count;
use crate::stages::{Rounds, Tier};

const PLAIN_KEY: &str = "repository/flynn-key";
const ENCRYPTED_KEY: &str = "repository/flynn-key.age";

struct World {
    cluster: TestCluster,
    backups: FakeBackups,
}

impl Deref for World {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

impl World {
    async fn start() -> Self {
        let cluster = TestCluster::start().await;
        let backups = FakeBackups::start_incremental(&cluster).await;
        Self { cluster, backups }
    }

    /// An app with these databases, and a volume that cannot be compressed.
    async fn shop(&self, name: &str, providers: &[&str]) -> VolumeId {
        self.app(name).await;
        let api = self.api();
        for provider in providers {
            let request = OperationRequest::new(OperationKind::Add, provider);
            let added = api.start_operation(name, &request).await.unwrap();
            assert_eq!(api.follow_operation(added, |_| {}).await.unwrap().error, None);
            let database = self.provider(provider).databases().pop().unwrap();
            self.provider(provider).set_data(&database.id, provider.as_bytes());
        }
        let id = VolumeId::random();
        self.sql(&format!(
            "INSERT INTO volumes (id, host_id, type, state, app_id, job_type, path) \
             SELECT '{id}', 'host0', 'data', 'created', id, 'web', '/data' FROM apps WHERE name = '{name}'"
        ))
        .await;
        self.backups.write_volume(&id, noise(300_000));
        id
    }

    async fn back_up(&self, app: &str) -> AnyOperation {
        follow(&self.api(), self.api().start_backup(App, app).await.unwrap()).await
    }

    async fn check(&self) -> AnyOperation {
        follow(&self.api(), self.api().start_backup_check().await.unwrap()).await
    }

    async fn run_schedule(&self) -> Run {
        let api = self.api();
        let id = api.run_scheduled_backup().await.unwrap().id;
        let run = async || api.run("controller", &id).await.unwrap();
        eventually("the run finishes", async || run().await.state.is_finished()).await;
        run().await
    }

    async fn results(&self, app: &str) -> Vec<BackupResult> {
        self.api().backup_overview(App, app).await.unwrap().results
    }

    async fn change(&self, change: impl FnOnce(&mut BackupSettings)) -> Result<bool, String> {
        let mut settings = self.api().backup_schedule().await.unwrap().settings;
        change(&mut settings);
        let update = BackupScheduleUpdate { settings, ..BackupScheduleUpdate::default() };
        let set = self.api().set_backup_schedule(&update).await;
        set.map(|it| it.settings.incremental).map_err(|error| error.to_string())
    }

    fn objects(&self, directory: &str) -> Vec<String> {
        let prefix = format!("repository/{directory}");
        self.backups.objects().into_iter().filter(|name| name.starts_with(&prefix)).collect()
    }
}

async fn follow(api: &Client, operation: AnyOperation) -> AnyOperation {
    let current = async || api.any_operation(&operation.id).await.unwrap();
    eventually("the operation finishes", async || current().await.finished_at.is_some()).await;
    current().await
}

fn noise(size: usize) -> Bytes {
    let mut content = vec![0; size];
    aws_lc_rs::rand::fill(&mut content).unwrap();
    content.into()
}

fn parts(result: &BackupResult) -> Vec<String> {
    let parts = result.parts.iter();
    parts
        .map(|it| format!("{} {}", it.label, it.error.clone().unwrap_or(it.bytes.to_string())))
        .collect()
}

#[tokio::test]
async fn a_set_has_a_snapshot_of_each_app_and_one_failure_affects_no_other() {
    let world = World::start().await;
    world.shop("shop", &["postgres", "mysql"]).await;
    let volume = world.shop("blog", &[]).await;
    world.change(|it| it.keep = 1).await.unwrap();
    let run = world.run_schedule().await;
    assert_eq!((run.state, run.error), (RunState::Succeeded, None));
    let first = world.results("shop").await.remove(0);
    assert_eq!(parts(&first), ["mysql 5", "postgres 8", "web:/data 300000"]);
    let event: ClusterBackup = world.api().http().get_json("/backup").await.unwrap();
    assert_eq!(Some(event.set), first.set);
    assert_eq!((event.location.as_str(), event.resources.len()), ("s3://backups", 2));

    let content = world.backups.read_volume(&volume);
    world.backups.lose_volume(&volume);
    let error = world.run_schedule().await.error.unwrap();
    assert!(error.contains("volume web:/data of app blog is not in the backup"), "{error}");
    let second = world.results("shop").await.remove(0);
    assert!(second.error.is_none() && second.added < first.added / 10, "{first:?} {second:?}");
    let schedule = world.api().backup_schedule().await.unwrap();
    assert_eq!(schedule.backup_error(), Some(error));
    let failures = schedule.repository.unwrap().failures;
    assert_eq!(
        Vec::from_iter(failures.iter().map(|it| (&*it.name, it.state()))),
        [("blog", "incomplete")]
    );
    let sets = world.api().backup_sets().await.unwrap();
    assert_eq!(Vec::from_iter(sets.iter().map(BackupResult::state)), ["incomplete", "complete"]);

    // The restored copy rebuilds its index, and leaves the original's snapshots alone.
    let before = world.results("shop").await;
    world.backups.write_volume(&volume, content);
    let original = "UPDATE apps SET meta = meta - 'flynn-cluster-id' WHERE name = 'controller'";
    world
        .sql(
            "DELETE FROM backup_results; UPDATE apps SET meta = meta || jsonb_build_object('flynn-cluster-id', 'copy', \
             'flynn-former-cluster-ids', id || '@9999999999') WHERE name = 'controller'",
        )
        .await;
    assert_eq!(world.run_schedule().await.error, None);
    assert_eq!(world.results("shop").await[1..], before);
    assert_eq!(world.objects("snapshots/").len(), 9);

    world.sql(original).await;
    assert_eq!(world.run_schedule().await.error, None);
    let kept = world.results("shop").await;
    assert!(!kept.contains(&first), "{kept:#?}");
}

#[tokio::test]
async fn the_time_of_a_set_selects_its_later_snapshots() {
    let world = World::start().await;
    let api = world.api();
    world.shop("blog", &["mysql"]).await;
    world.shop("shop", &[]).await;
    world.back_up("shop").await;
    let pause = world.provider("mysql").pause_before(fixture::Call::Dump);
    let delay = async {
        pause.reached().await;
        let second = Utc::now().timestamp();
        eventually("a second has begun", async || Utc::now().timestamp() > second).await;
        drop(pause);
    };
    assert_eq!(tokio::join!(world.run_schedule(), delay).0.error, None);
    let set = api.backup_sets().await.unwrap()[0].time;
    let results = world.results("shop").await;
    let [member, earlier] = &results[..] else { panic!("{results:#?}") };
    assert!(member.time > set);
    let between = Timestamp(set.0 + TimeDelta::milliseconds(500));
    for (from, expected) in [(set, member), (member.time, member), (between, earlier)] {
        let request = RestoreRequest { from: Some(from), ..RestoreRequest::new(App, "shop") };
        assert_eq!(api.preview_restore(&request).await.unwrap().from, expected.time, "{from}");
    }
}

#[tokio::test]
async fn a_team_is_alerted_while_its_schedule_has_no_repository() {
    let world = World::start().await;
    let api = world.api();
    world.shop("shop", &[]).await;
    world.sql("INSERT INTO egress_networks (network) VALUES ('127.0.0.1/32')").await;
    let receiver = fixture::serve(&world.tasks, axum::Router::new().fallback(async || ())).await;
    let channel = format!(r#"{{"url": "http://{receiver}/"}}"#);
    world.post("/apps/shop/alert-channels", &channel).await.ok();
    world.start_worker_with(|config| config.alert_interval = Duration::from_millis(50)).await;
    let daily = BackupPolicy { frequency: BackupFrequency::Daily, ..BackupPolicy::default() };
    api.set_backup_policy(App, "shop", &daily).await.unwrap();
    eventually("the first backup is stored", async || world.results("shop").await.len() == 1).await;
    let alerts_later = async || {
        let shift = "SELECT 1 FROM alert_rounds FOR UPDATE; \
            UPDATE alerts SET since = since - interval '1 hour', good_since = good_since - interval '1 hour'";
        world.sql(shift).await;
        serde_json::from_value::<Vec<Alert>>(world.get("/apps/shop/alerts").await.ok()).unwrap()
    };

    world.delete("/backup/schedule").await.ok();
    eventually("the alert fires", async || !alerts_later().await.is_empty()).await;
    let alert = alerts_later().await.remove(0);
    assert_eq!([alert.kind, alert.summary], ["backup-failed", "the backup of shop failed"]);
    assert!(alert.cause.contains("the cluster has no incremental backups"), "{}", alert.cause);
    let off = BackupPolicy { frequency: BackupFrequency::Off, ..daily };
    api.set_backup_policy(App, "shop", &off).await.unwrap();
    eventually("the alert is resolved", async || alerts_later().await.is_empty()).await;
}

#[tokio::test]
async fn only_a_teams_admins_back_up_its_apps_and_not_without_limit() {
    let world = World::start().await;
    let ann = world.user("ann", "admin", On::Team("sales")).await.api();
    let bob = world.user("bob", "deployer", On::Team("sales")).await.api();
    world.shop("shop", &["mysql"]).await;
    world.shop("blog", &[]).await;
    world.back_up("shop").await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'shop'").await;
    let refusal = async |api: &Client, app| api.start_backup(App, app).await.unwrap_err();
    assert!(refusal(&ann, "blog").await.is_not_found());
    assert!(ann.backup_overview(App, "blog").await.unwrap_err().is_not_found());
    assert!(refusal(&bob, "shop").await.to_string().contains("role admin"));
    assert!(refusal(&world.api(), "postgres").await.to_string().contains("system apps"));
    assert_eq!(ann.backup_overview(App, "shop").await.unwrap().results, []);

    assert_eq!(follow(&ann, ann.start_backup(App, "shop").await.unwrap()).await.error, None);
    let hourly = BackupPolicy { frequency: BackupFrequency::Hourly, ..BackupPolicy::default() };
    let endless = BackupPolicy { keep_monthly: 25, ..hourly };
    assert!(ann.set_backup_policy(App, "shop", &endless).await.is_err());
    ann.set_backup_policy(App, "shop", &hourly).await.unwrap();
    let finished = "backups WHERE team = 'sales' AND finished_at IS NOT NULL";
    eventually("the first hourly backup runs", async || count(&world, finished).await == 2).await;
    // Setting the policy again brings no backup forward.
    let overview = ann.set_backup_policy(App, "shop", &hourly).await.unwrap();
    assert!(overview.next_run_at.unwrap().0 > Utc::now() + TimeDelta::minutes(50));
    assert_eq!(Vec::from_iter(overview.results.iter().map(|it| it.is_manual)), [false, true]);

    world.sql("UPDATE backups SET report = report || '{\"added\": 3000000000}'").await;
    let error = follow(&ann, ann.start_backup(App, "shop").await.unwrap()).await.error.unwrap();
    assert!(error.contains("back up less often"), "{error}");
    assert_eq!(world.results("shop").await[0].state(), "failed");
    world
        .sql(
            "INSERT INTO backups (id, subject, team, principal, report, finished_at) \
             SELECT gen_random_uuid(), subject, team, principal, report, now() FROM backups, generate_series(1, 15)",
        )
        .await;
    assert!(refusal(&ann, "shop").await.to_string().contains("30 backups in the last hour"));
    world.sql(crate::hold::HOLD).await;
    assert!(refusal(&world.api(), "blog").await.to_string().contains("held copy"));
}

#[tokio::test]
async fn a_team_runs_one_backup_at_a_time() {
    let world = World::start().await;
    let api = world.api();
    world.user("ann", "admin", On::Team("sales")).await;
    world.shop("slow", &["mysql"]).await;
    world.shop("next", &[]).await;
    world.shop("other", &[]).await;
    world.sql("UPDATE apps SET team = 'sales' WHERE name = 'other'").await;
    let pause = world.provider("mysql").pause_before(fixture::Call::Dump);
    api.start_backup(App, "slow").await.unwrap();
    pause.reached().await;
    let error = api.start_backup(App, "slow").await.unwrap_err().to_string();
    assert!(error.contains("has not finished"), "{error}");
    let next = api.start_backup(App, "next").await.unwrap();
    assert_eq!(world.back_up("other").await.error, None);
    assert_eq!(world.results("next").await, []);
    drop(pause);
    assert_eq!(follow(&api, next).await.error, None);
}

#[tokio::test]
async fn a_check_reports_damage_until_a_backup_repairs_it() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up("shop").await;
    world.sql("UPDATE backup_repository SET due_at = now()").await;
    let status = async || world.api().backup_schedule().await.unwrap().repository.unwrap();
    eventually("the daily check runs", async || status().await.checked_at.is_some()).await;
    assert_eq!(status().await.error, None);

    let packs = world.objects("data/").into_iter();
    let packs = packs.map(|name| (world.backups.object(&name).unwrap(), name));
    let (content, name) = packs.max_by_key(|(content, _)| content.len()).unwrap();
    let mut damaged = content.to_vec();
    damaged[content.len() / 2] ^= 1;
    world.backups.set_object(&name, Some(Bytes::from(damaged)));
    let error = world.check().await.error.unwrap();
    assert!(error.contains("the repository is damaged"), "{error}");
    assert_eq!(status().await.error, Some(error));
    assert!(world.results("shop").await[0].error.as_ref().unwrap().contains("volume-"));

    assert_eq!(world.back_up("shop").await.error, None);
    assert_eq!(world.check().await.error, None);
    assert_eq!(status().await.error, None);
    assert!(world.results("shop").await.iter().all(|it| it.error.is_none()));
}

#[tokio::test]
async fn the_key_file_follows_the_recipients() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up("shop").await;
    let read = |name, identity: &[Identity]| {
        kit_backup::parse_key_file(&world.backups.object(name).unwrap(), identity).ok()
    };
    let password = read(PLAIN_KEY, &[]).unwrap();
    let identities = [Identity::generate(), Identity::generate()];
    for at in 0..2 {
        let encrypt_to = vec![identities[at].recipient().to_string()];
        // The repository stays without `incremental`.
        let change = |it: &mut BackupSettings| {
            *it = BackupSettings { encrypt_to, incremental: false, ..it.clone() };
        };
        assert_eq!(world.change(change).await, Ok(true));
        assert_eq!(world.objects("flynn-key"), [ENCRYPTED_KEY, "repository/flynn-key.age.sums"]);
        assert_eq!(read(ENCRYPTED_KEY, &identities[at..=at]).as_ref(), Some(&password));
    }
    assert_eq!(read(ENCRYPTED_KEY, &identities[..1]), None);
    assert_eq!(world.results("shop").await.len(), 1);
    assert!(world.change(|it| it.encrypt_to.clear()).await.unwrap_err().contains("would expose"));
    world.backups.set_object(ENCRYPTED_KEY, Some("damaged".into()));
    assert_eq!(world.check().await.error, None);
    assert_eq!(read(ENCRYPTED_KEY, &identities[1..]).as_ref(), Some(&password));
    world.backups.set_object(PLAIN_KEY, Some(password.clone().into()));
    assert!(world.check().await.error.unwrap().contains("does not match"));
    world.backups.set_object(PLAIN_KEY, None);

    assert!(
        world.change(|it| it.drill = false).await.unwrap_err().contains("cannot be incremental")
    );
    let write_only = |it: &mut BackupSettings| {
        *it = BackupSettings { drill: false, incremental: false, ..it.clone() };
    };
    assert_eq!(world.change(write_only).await, Ok(false));
    assert_eq!(count(&world, "backup_repository").await, 0);
    assert!(world.api().convert_backup_schedule().await.is_err());

    let mut settings = world.api().backup_schedule().await.unwrap().settings;
    settings.drill = true;
    settings.incremental = true;
    let mut update = BackupScheduleUpdate { settings, ..BackupScheduleUpdate::default() };
    let error = world.api().set_backup_schedule(&update).await.unwrap_err().to_string();
    assert!(error.contains("--identity"), "{error}");
    update.identity = Some(identities[1].expose());
    world.api().set_backup_schedule(&update).await.unwrap();
    eventually("the index is rebuilt", async || world.results("shop").await.len() == 1).await;
}

#[tokio::test]
async fn losses_are_reported_and_another_clusters_key_stays() {
    let world = World::start().await;
    world.shop("shop", &["mysql"]).await;
    world.post("/providers", r#"{"name": "outside", "url": "http://127.0.0.1:1/x"}"#).await.ok();
    world
        .sql("UPDATE resources SET provider_id = (SELECT id FROM providers WHERE name = 'outside')")
        .await;
    let error = world.back_up("shop").await.error.unwrap();
    assert!(error.contains("the database of app shop (outside) is not in the backup"), "{error}");

    assert_eq!(world.run_schedule().await.error, None);
    let state = async || world.api().backup_sets().await.unwrap()[0].state();
    let member = world.results("shop").await.remove(0).snapshot.unwrap();
    let member = format!("repository/snapshots/{member}");
    let content = world.backups.object(&member);
    for (content, expected) in
        [(Some("damaged".into()), "incomplete"), (content, "complete"), (None, "incomplete")]
    {
        world.backups.set_object(&member, content);
        assert_eq!(world.check().await.error.is_none(), expected == "complete");
        assert_eq!(state().await, expected);
    }
    assert_eq!(world.results("shop").await[0].state(), "failed");

    world.sql(r#"UPDATE apps SET meta = meta || '{"flynn-cluster-id": "other"}' WHERE name = 'controller'"#).await;
    let recipient = Identity::generate().recipient().to_string();
    let error = world.change(|it| it.encrypt_to = vec![recipient]).await.unwrap_err();
    assert!(error.contains("another cluster"), "{error}");
    assert_eq!(world.objects("flynn-key"), [PLAIN_KEY]);
}

#[tokio::test]
async fn every_stage_of_a_backup() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    let api = world.api();
    let mut rounds = Rounds::start(&world, "backups", Tier::Stages).await.without_updates();
    while let Some(round) = rounds.next() {
        let before = world.results("shop").await.len();
        let start = async || api.start_backup(App, "shop").await.unwrap().id;
        let outcome = rounds.run(&round, start).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {outcome:?}");
        let results = world.results("shop").await;
        assert_eq!(results.len(), before + usize::from(!outcome.is_canceled), "{round:?}");
        assert!(results.iter().all(|it| it.state() == "complete"), "{round:?}: {results:#?}");
    }
}

#[tokio::test]
async fn every_commit_of_a_check() {
    let world = World::start().await;
    world.shop("shop", &[]).await;
    world.back_up("shop").await;
    let api = world.api();
    let mut rounds = Rounds::start(&world, "backups", Tier::Commits).await.without_updates();
    while let Some(round) = rounds.next() {
        let outcome = rounds.run(&round, async || api.start_backup_check().await.unwrap().id).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {outcome:?}");
        assert_eq!(api.backup_schedule().await.unwrap().repository_error(), None, "{round:?}");
        assert_eq!(world.results("shop").await[0].state(), "complete", "{round:?}");
    }
}
