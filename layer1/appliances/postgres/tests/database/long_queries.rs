//! An endless query loses its priority, and ends when its client is gone.

use std::time::{Duration, Instant};

use kit_tasks::Tasks;
use rustix::process::{Pid, getpriority_process};
use serde_json::Value;

use crate::single_server::{known_volume, provisioner, start, until_running};
use crate::support::{TIMEOUT, free_port, query, superuser};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_query_yields_to_others_and_ends_with_its_client() {
    let (volume, port, tasks) = (known_volume(), free_port(), Tasks::root("test"));
    until_running(&start(volume.path(), port, &tasks).await).await;
    let api = provisioner(port, &tasks).await;
    let app: Value = api.post_json("/databases", &Value::Null).await.unwrap();
    let url = app["env"]["DATABASE_URL"].as_str().unwrap();
    tokio::select! {
        ended = query(url, "DO $$ BEGIN LOOP PERFORM 1; END LOOP; END $$") => panic!("{ended:?}"),
        () = until_priorities(port, &[19]) => {}
    }
    until_priorities(port, &[]).await;
    tasks.shutdown(TIMEOUT).await;
}

/// Waits until the endless queries have these nice values.
async fn until_priorities(port: u16, wanted: &[i32]) {
    let started = Instant::now();
    loop {
        let endless = "SELECT pid FROM pg_stat_activity WHERE query LIKE 'DO %'";
        let pids = query(&superuser(port), endless).await.unwrap();
        let nice = |pid: &String| getpriority_process(Pid::from_raw(pid.parse().ok()?)).ok();
        let found: Vec<_> = pids.iter().filter_map(nice).collect();
        if found == wanted {
            return;
        }
        assert!(started.elapsed() < TIMEOUT, "{found:?} instead of {wanted:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
