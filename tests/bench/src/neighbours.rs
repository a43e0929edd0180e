//! The 99th percentile latency of a quiet app: on an idle host, and beside misbehaving apps and clients.

use cluster_tests::neighbours::{self, JOBS, start_apps, start_jobs, stop_jobs, visitors};
use cluster_tests::on_default_platform;

use crate::figures::Series;

pub(crate) fn measure(rounds: usize, each: bool) {
    on_default_platform("bench", async |platform| {
        start_apps(&platform).await?;
        report("idle", rounds)?;
        for kind in JOBS.into_iter().filter(|_| each) {
            let jobs = start_jobs(&platform, &[kind]).await?;
            report(&format!("beside {kind:?}"), rounds)?;
            stop_jobs(&platform, &jobs).await?;
        }
        let _visitors = visitors()?;
        let jobs = start_jobs(&platform, &JOBS).await?;
        report("beside six misbehaving apps and slow clients", rounds)?;
        stop_jobs(&platform, &jobs).await
    });
}

fn report(when: &str, rounds: usize) -> anyhow::Result<()> {
    let mut latency = Series::default();
    for _ in 0..rounds {
        latency.add(neighbours::measure()?.as_secs_f64() * 1e3);
    }
    println!("neighbours, p99 {when}: {}", latency.summary("ms"));
    Ok(())
}
