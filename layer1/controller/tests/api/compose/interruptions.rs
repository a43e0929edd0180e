//! `up` and `down`, interrupted in every stage. A canceled one keeps what it has done, and the same command completes it.

use controller_api::{ComposeRequest, ComposeSource};
use fixture::eventually;

use super::world::{SHOP, World, changes, down, follow, run, source, steps};
use crate::stages::{Rounds, TRAPPED, Tier};

const SERVICES: [&str; 4] = ["cache", "db", "migrate", "web"];

fn up() -> ComposeRequest {
    let yaml = SHOP.replace("volumes:\n  data:", "  cache: {image: 'redis:7'}\nvolumes:\n  data:");
    let yaml = yaml.replace("COLOR: red", "CACHE_URL: 'redis://cache:6379'");
    ComposeRequest::up(ComposeSource { managed: ["cache".to_owned()].into(), ..source(&yaml) })
}

fn live_databases(world: &World) -> usize {
    world.provider("redis").databases().iter().filter(|it| it.removed_at.is_none()).count()
}

async fn interrupt_up(tier: Tier) {
    let world = World::start().await;
    let api = world.api();
    let mut rounds = Rounds::start(&world, "compose_operations", tier).await;
    while let Some(round) = rounds.next() {
        let project = &round.name;
        let jobs = world.host.jobs().len();
        let mut started = None;
        let start =
            async || started.insert(api.start_compose(project, &up()).await.unwrap()).id.clone();
        let outcome = rounds.run(&round, start).await;
        let done = follow(&api, started.unwrap()).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {done:#?}");
        let mut distinct = steps(&done);
        distinct.sort();
        distinct.dedup();
        assert_eq!(distinct.len(), done.steps.len(), "{round:?}: {done:#?}");
        if outcome.is_canceled {
            assert_eq!(run(&api, project, &up()).await.error, None, "{round:?}");
        } else {
            assert_eq!(world.host.jobs().len(), jobs + 1, "{round:?}");
            assert_eq!(api.app_release(&format!("{project}-web")).await.unwrap().number, 1);
        }
        assert_eq!(changes(&api.plan_compose(project, &up()).await.unwrap()), "", "{round:?}");
        assert_eq!(live_databases(&world), 1, "{round:?}");
        assert_eq!(run(&api, project, &down(&SERVICES)).await.error, None, "{round:?}");
    }
}

#[tokio::test]
async fn every_stage_of_up() {
    interrupt_up(Tier::Stages).await;
}

#[tokio::test]
async fn every_commit_of_up() {
    interrupt_up(Tier::Commits).await;
}

/// The rounds reach this point only by chance, because the run's commits are not those of the operation.
#[tokio::test]
async fn a_job_that_a_killed_worker_has_not_sent_runs_once() {
    let world = World::start().await;
    let api = world.api();
    let lock = world.database.pool().client().await.unwrap();
    let trap = "CREATE FUNCTION trap() RETURNS trigger LANGUAGE plpgsql AS \
          $$ BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NEW; END $$; \
        CREATE TRIGGER trap BEFORE UPDATE ON runs FOR EACH ROW WHEN (NEW.job_id IS NOT NULL) EXECUTE FUNCTION trap(); \
        SELECT pg_advisory_lock(7)";
    lock.batch_execute(trap).await.unwrap();
    let started = api.start_compose("shop", &up()).await.unwrap();
    eventually("the worker stores the job's ID", async || world.count(TRAPPED).await > 0).await;
    let jobs = world.host.jobs().len();
    world.kill_worker().await;
    lock.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
    let stored = "runs WHERE job_id IS NOT NULL";
    eventually("the ID is committed", async || world.count(stored).await == 1).await;
    assert_eq!(world.host.jobs().len(), jobs);

    world.sql("UPDATE runs SET check_at = now()").await;
    world.start_worker().await;
    assert_eq!(follow(&api, started).await.error, None);
    assert_eq!(world.host.jobs().len(), jobs + 1);
}

#[tokio::test]
async fn every_commit_of_down() {
    let world = World::start().await;
    let api = world.api();
    let mut rounds = Rounds::start(&world, "compose_operations", Tier::Commits).await;
    while let Some(round) = rounds.next() {
        let project = &round.name;
        assert_eq!(run(&api, project, &up()).await.error, None);
        let start = async || api.start_compose(project, &down(&SERVICES)).await.unwrap().id;
        let outcome = rounds.run(&round, start).await;
        assert_eq!(outcome.error.is_some(), outcome.is_canceled, "{round:?}: {outcome:?}");
        if outcome.is_canceled {
            let left = api.compose_project(project).await.unwrap().services;
            let names = Vec::from_iter(left.iter().map(|it| it.name.as_str()));
            assert_eq!(run(&api, project, &down(&names)).await.error, None, "{round:?}");
        }
        assert_eq!(world.count("apps WHERE deleted_at IS NULL").await, 0, "{round:?}");
        assert_eq!(world.count("compose_projects").await, 0, "{round:?}");
        assert_eq!(live_databases(&world), 0, "{round:?}");
    }
}
