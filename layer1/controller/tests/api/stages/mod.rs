//! The one test of all operations: it runs an example once to learn its stages, and then again for every stage and every
//! kind of interruption. An example only starts its operation, and checks that the result is complete or undone:
//!
//! ```text
//! let mut rounds = Rounds::start(&cluster, "operations", Tier::Stages).await;
//! while let Some(round) = rounds.next() {
//!     let outcome = rounds.run(&round, async || start(&round.name).await.id).await;
//! }
//! ```
//!
//! A step reads everything from the database, so an interruption before a commit covers all points since the previous
//! one, also those after a call to a provider or a host.

mod released;

use std::collections::VecDeque;

use fixture::{Call, FakeProvider, TestCluster, eventually};
use kit_ids::OperationId;
use serde_json::Value;

use crate::resources::count;

/// The tables of the operations that have an example.
const TABLES: [&str; 5] =
    ["backup_setups", "backups", "compose_operations", "operations", "restores"];

/// Logs the stage of each commit. At the commit that `trap` names, it waits for the test's lock, and may then fail.
const TRAP: &str = "CREATE TABLE commits (number serial, stage text); CREATE SEQUENCE trap_count; \
    CREATE TABLE trap (stage text, number int, fails bool); \
    CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE armed trap; BEGIN \
      INSERT INTO commits (stage) VALUES (OLD.progress ->> 'stage'); \
      SELECT * INTO armed FROM trap WHERE stage IS NULL \
        OR stage = OLD.progress ->> 'stage' AND stage IS DISTINCT FROM NEW.progress ->> 'stage'; \
      IF FOUND THEN IF nextval('trap_count') = armed.number THEN \
        IF armed.fails THEN RAISE serialization_failure; END IF; \
        PERFORM pg_advisory_xact_lock(7); \
      END IF; END IF; RETURN NEW; END $$";
pub(crate) const TRAPPED: &str = "pg_locks JOIN pg_database ON pg_database.oid = database \
    WHERE datname = current_database() AND locktype = 'advisory' AND objid = 7 AND NOT granted";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    /// An update and a cancellation before the last commit of each stage.
    Stages,
    /// Every interruption before every commit. Only the full tier runs these tests.
    Commits,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    Kill,
    /// The worker is killed, and the operation is stored as 0.5.0 would have left it.
    Update,
    /// The commit fails, so that the same worker repeats the step.
    Repeat,
    /// The worker is killed, and the operation is canceled before the next one starts.
    Cancel,
}

#[derive(Clone, Debug)]
enum Point {
    Nowhere,
    EndOf(String),
    Commit(usize),
    Before(Call),
    After(Call),
}

#[derive(Debug)]
pub(crate) struct Round {
    /// A unique name for its apps.
    pub(crate) name: String,
    point: Point,
    interruption: Interruption,
}

#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) id: OperationId,
    pub(crate) error: Option<String>,
    /// Whether the cancellation came in time, so that the operation must be undone.
    pub(crate) is_canceled: bool,
}

pub(crate) struct Rounds<'a> {
    cluster: &'a TestCluster,
    table: &'static str,
    tier: Tier,
    provider: Option<&'a FakeProvider>,
    has_updates: bool,
    pending: VecDeque<(Point, Interruption)>,
    started: usize,
    canceled: usize,
}

pub(crate) async fn cancel(cluster: &TestCluster, id: &OperationId) {
    cluster.post(&format!("/operations/{id}/cancel"), "").await.ok();
}

impl<'a> Rounds<'a> {
    pub(crate) async fn start(cluster: &'a TestCluster, table: &'static str, tier: Tier) -> Self {
        assert!(TABLES.contains(&table));
        cluster.turn_encryption_off().await;
        cluster.sql(TRAP).await;
        cluster
            .sql(&format!("CREATE TRIGGER trap BEFORE UPDATE OF report ON {table} FOR EACH ROW EXECUTE FUNCTION trap()"))
            .await;
        let pending = [(Point::Nowhere, Interruption::Kill)].into();
        Self {
            cluster,
            table,
            tier,
            provider: None,
            has_updates: true,
            pending,
            started: 0,
            canceled: 0,
        }
    }

    /// For an operation that 0.5.0 did not have.
    pub(crate) fn without_updates(self) -> Self {
        Self { has_updates: false, ..self }
    }

    /// Also kills the worker while the provider is handling each of these calls.
    pub(crate) fn add_calls(&mut self, provider: &'a FakeProvider, calls: &[Call]) {
        self.provider = Some(provider);
        let points = calls.iter().flat_map(|call| [Point::Before(*call), Point::After(*call)]);
        self.pending.extend(points.map(|point| (point, Interruption::Kill)));
    }

    pub(crate) fn next(&mut self) -> Option<Round> {
        let Some((point, interruption)) = self.pending.pop_front() else {
            assert!(self.canceled > 0, "no cancellation came in time");
            return None;
        };
        self.started += 1;
        Some(Round { name: format!("n{}", self.started), point, interruption })
    }

    /// Starts an operation, interrupts it, and waits until it has finished.
    pub(crate) async fn run(
        &mut self,
        round: &Round,
        start: impl AsyncFnOnce() -> OperationId,
    ) -> Outcome {
        let cluster = self.cluster;
        let lock = cluster.database.pool().client().await.unwrap();
        let fails = round.interruption == Interruption::Repeat;
        let mut pause = None;
        let mut trap = "NULL, 0".to_owned();
        match &round.point {
            Point::Nowhere => {}
            Point::EndOf(stage) => trap = format!("'{stage}', 1"),
            Point::Commit(number) => trap = format!("NULL, {number}"),
            Point::Before(call) => pause = self.provider.map(|it| it.pause_before(*call)),
            Point::After(call) => pause = self.provider.map(|it| it.pause_after(*call)),
        }
        let arm = format!(
            "DELETE FROM commits; SELECT setval('trap_count', 1, false), pg_advisory_lock(7); \
             INSERT INTO trap VALUES ({trap}, {fails})"
        );
        lock.batch_execute(&arm).await.unwrap();
        let id = start().await;
        let unfinished = format!("{} WHERE id = '{id}' AND finished_at IS NULL", self.table);
        let has_finished = async || count(cluster, &unfinished).await == 0;
        let is_trapped = async || count(cluster, TRAPPED).await > 0;
        let what = format!("the operation stops in {round:?}");
        match &pause {
            Some(pause) => pause.reached().await,
            None => eventually(&what, async || is_trapped().await || has_finished().await).await,
        }
        let is_stopped = pause.is_some() || is_trapped().await;
        assert!(is_stopped || !matches!(round.point, Point::EndOf(_)), "{round:?} was not reached");
        if is_stopped {
            cluster.kill_worker().await;
        }
        drop(pause);
        lock.batch_execute("DELETE FROM trap; SELECT pg_advisory_unlock(7)").await.unwrap();
        let is_requested = is_stopped && round.interruption == Interruption::Cancel;
        if is_requested {
            cancel(cluster, &id).await;
        } else if is_stopped && round.interruption == Interruption::Update {
            released::store_as_0_5_0(cluster, self.table, &id).await;
        }
        if is_stopped {
            cluster.start_worker().await;
        }
        eventually(&format!("the operation finishes in {round:?}"), has_finished).await;
        if matches!(round.point, Point::Nowhere) {
            let logged =
                lock.query("SELECT stage FROM commits ORDER BY number", &[]).await.unwrap();
            self.plan(logged.iter().map(|row| row.get(0)).collect());
        }
        let outcome = self.check(round, id, is_requested).await;
        self.canceled += usize::from(outcome.is_canceled);
        outcome
    }

    /// `stages` has the stage of each commit of an undisturbed run.
    fn plan(&mut self, mut stages: Vec<String>) {
        use Interruption::{Cancel, Kill, Repeat, Update};
        let (points, interruptions): (Vec<_>, &[_]) = match self.tier {
            Tier::Commits => {
                ((1..=stages.len()).map(Point::Commit).collect(), &[Kill, Update, Repeat, Cancel])
            }
            Tier::Stages => {
                self.pending.push_back((Point::Commit(1), Cancel));
                stages.dedup();
                let restart = if self.has_updates { &[Update, Cancel] } else { &[Kill, Cancel] };
                (stages.into_iter().map(Point::EndOf).collect(), restart)
            }
        };
        for point in points {
            let selected = interruptions.iter().filter(|it| self.has_updates || **it != Update);
            self.pending.extend(selected.map(|interruption| (point.clone(), *interruption)));
        }
    }

    /// What holds for every finished operation.
    async fn check(&self, round: &Round, id: OperationId, is_requested: bool) -> Outcome {
        let db = self.cluster.database.pool().client().await.unwrap();
        let query = format!(
            "SELECT report::text, progress IS NULL OR report ? 'undoable_until' FROM {} WHERE id = '{id}'",
            self.table
        );
        let row = db.query_one(&query, &[]).await.unwrap();
        let text: String = row.get(0);
        let report: Value = serde_json::from_str(&text).unwrap();
        let context = format!("{round:?}: {report:#}");
        assert!(row.get::<_, bool>(1), "its secrets are still stored: {context}");
        for left in
            [format!("worker_jobs WHERE task ->> 'id' = '{id}'"), "resource_orders".to_owned()]
        {
            assert_eq!(count(self.cluster, &left).await, 0, "{left} in {context}");
        }
        let error = report["error"].as_str().map(str::to_owned);
        assert_eq!(
            report["status"],
            if error.is_some() { "failed" } else { "complete" },
            "{context}"
        );
        let is_canceled =
            error.as_ref().is_some_and(|it| it.starts_with("canceled by cluster key"));
        let is_too_late = text.contains("could not be canceled");
        assert!(!(is_canceled && is_too_late), "{context}");
        assert!(is_requested || !(is_canceled || is_too_late), "{context}");
        assert!(!is_requested || error.is_some() || is_too_late, "{context}");
        Outcome { id, error, is_canceled }
    }
}

#[tokio::test]
async fn every_kind_of_operation_has_an_example() {
    let cluster = TestCluster::start_without_worker().await;
    let query = "SELECT table_name::text FROM information_schema.columns \
        WHERE table_schema = 'public' AND column_name IN ('principal', 'report', 'progress') \
        GROUP BY 1 HAVING count(*) = 3 ORDER BY 1";
    let rows = cluster.database.pool().client().await.unwrap().query(query, &[]).await.unwrap();
    assert_eq!(Vec::from_iter(rows.iter().map(|row| row.get::<_, String>(0))), TABLES);
}
