//! No attempt runs twice, whatever happens between a worker and a host.

use controller_api::{NewSchedule, RunState};

use super::{Fault, Fixture, rare, until};

impl Fixture {
    /// Starts a run with these faults, which apply from the last to the first.
    async fn run_with(&self, schedule: &str, faults: &[Fault]) -> String {
        self.hosts.requests.lock().clear();
        *self.hosts.faults.lock() = faults.to_vec();
        self.api.run_schedule("demo", schedule).await.unwrap().id
    }

    /// Completes the run. Returns how many requests the hosts got, and how many different jobs these had.
    async fn complete(&self, run: &str) -> (usize, usize) {
        self.exit(&self.started(run).await, 0);
        assert_eq!(self.finished(run).await, "succeeded");
        let mut requests = self.hosts.requests.lock().clone();
        let count = requests.len();
        requests.dedup();
        (count, requests.len())
    }

    /// Changes a run as if time had passed, and has it checked.
    async fn age(&self, run: &str, column: &str, by: &str) {
        let set =
            format!("{column} = {column} - interval '{by}', check_at = now(), claim = claim + 1");
        self.server.sql(&format!("UPDATE runs SET {set} WHERE id = '{run}'")).await;
    }
}

#[tokio::test]
async fn a_job_goes_to_another_host_only_after_a_refusal() {
    let test = Fixture::start().await;
    let id = test.add(&rare("a")).await;
    for (fault, want) in
        [(Fault::Refuse, (2, 2)), (Fault::LoseRequest, (2, 1)), (Fault::LoseResponse, (1, 1))]
    {
        let run = test.run_with(&id, &[fault]).await;
        assert_eq!(test.complete(&run).await, want, "{fault:?}");
    }

    // A worker is paused until its lease has expired and another has sent the job. Then it gets a refusal.
    let run = test.run_with(&id, &[Fault::Stall]).await;
    until("the job is sent", async || test.hosts.requests.lock().first().cloned()).await;
    test.server.sql("UPDATE runs SET check_at = now()").await;
    test.started(&run).await;
    test.hosts.release.notify_one();
    assert_eq!(test.complete(&run).await, (2, 1));

    let run = test.run_with(&id, &[Fault::Refuse, Fault::LoseRequest]).await;
    assert!(test.finished(&run).await.ends_with("refused the job: the host is full"));

    let run = test.run_with(&id, &[Fault::Refuse; 500]).await;
    test.until_run(&run, "it waits", |run| run.state == RunState::Pending && run.error.is_some())
        .await;
    until("it is missed", async || {
        test.server.sql("UPDATE runs SET start_by = now()").await;
        test.api.run("demo", &run).await.unwrap().finished_at
    })
    .await;
    assert_eq!(test.finished(&run).await, "missed no host can take the job: the host is full");
    assert_eq!(test.hosts.jobs.lock().len(), 4);
    test.stop().await;
}

#[tokio::test]
async fn a_job_on_an_unreachable_host_blocks_its_schedule_until_it_cannot_be_running() {
    let test = Fixture::start().await;
    let id = test.add(&NewSchedule { time_limit: Some(3600), ..rare("a") }).await;
    let cut_off = async || {
        *test.hosts.is_down.lock() = false;
        let run = test.run_with(&id, &[]).await;
        let job = test.started(&run).await;
        *test.hosts.is_down.lock() = true;
        test.until_run(&run, "the host is unreachable", |run| run.error.is_some()).await;
        (run, job)
    };
    let (run, _) = cut_off().await;
    test.age(&run, "sent_at", "60 minutes").await;
    let next = test.make_due(&id, 5, 0).await;
    test.age(&run, "sent_at", "0 minutes").await;
    let skipped = test.finished(&next).await;
    assert!(skipped.starts_with("skipped") && skipped.ends_with("is unreachable)"), "{skipped}");
    test.age(&run, "sent_at", "11 minutes").await;
    assert!(test.finished(&run).await.ends_with("was lost, so the result is unknown"));

    let (run, _) = cut_off().await;
    test.api.cancel_run("demo", &run).await.unwrap();
    test.age(&run, "canceled_at", "1 minute").await;
    assert!(test.finished(&run).await.ends_with("so the job may still be running"));

    let (run, _) = cut_off().await;
    *test.hosts.members.lock() = vec!["other"];
    test.age(&run, "sent_at", "1 minute").await;
    assert!(test.finished(&run).await.ends_with("was lost, so the result is unknown"));

    *test.hosts.members.lock() = vec!["host0", "host1"];

    // The host returns with an empty disk.
    let (run, job) = cut_off().await;
    test.hosts.jobs.lock().remove(job.id.as_str());
    *test.hosts.is_down.lock() = false;
    assert!(test.finished(&run).await.ends_with("has lost the job"));
    assert_eq!(test.hosts.requests.lock().len(), 1);
    test.stop().await;
}

#[tokio::test]
async fn a_failed_fetch_of_the_output_is_retried() {
    let test = Fixture::start().await;
    let id = test.add(&rare("a")).await;
    // After one failure the worker stores the output. After many, the controller fetches it when it is read.
    for (failures, is_host_down) in [(1, true), (100, false)] {
        *test.hosts.is_down.lock() = false;
        *test.hosts.failing_searches.lock() = failures;
        let run = test.run_with(&id, &[]).await;
        test.complete(&run).await;
        let output = async || test.server.get(&format!("/apps/demo/runs/{run}/output")).await.body;
        *test.hosts.is_down.lock() = true;
        assert_eq!(output().await.contains("did not return all output"), !is_host_down);
        (*test.hosts.is_down.lock(), *test.hosts.failing_searches.lock()) = (is_host_down, 0);
        assert!(output().await.contains("éé"), "after {failures} failures");
    }
    test.stop().await;
}
