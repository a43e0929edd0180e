//! Decides which ended jobs leave the list: each app keeps its newest few, and so does the host. Schedulers
//! read the whole list in every round, so it must not grow with the number of apps that ever ran here.

use std::collections::BTreeMap;

use kit_clock::Wall;
use kit_ids::JobId;

/// How many ended jobs of one app stay in the list.
pub const KEPT_PER_APP: usize = 25;
/// How many ended jobs of all apps stay in the list after their [`EndedJob::listed_until`].
pub const KEPT_PER_HOST: usize = 25;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndedJob {
    pub job: JobId,
    /// Its app; jobs without one count as jobs of one app.
    pub app: String,
    pub at: Wall,
    /// Until when only jobs of its own app can displace it; `None` for no time limit.
    pub listed_until: Option<Wall>,
}

/// The jobs that leave the list, oldest first within their app.
pub fn evictions(ended: &[EndedJob], keep: usize) -> Vec<JobId> {
    let mut by_app: BTreeMap<&str, Vec<&EndedJob>> = BTreeMap::new();
    for job in ended {
        by_app.entry(&job.app).or_default().push(job);
    }
    let mut leaving = Vec::new();
    for jobs in by_app.values_mut() {
        jobs.sort_by_key(|ended| (ended.at, ended.job.clone()));
        let excess = jobs.len().saturating_sub(keep);
        leaving.extend(jobs[..excess].iter().map(|ended| ended.job.clone()));
    }
    leaving
}

/// The jobs whose time in the list is over, except the newest `keep`. The oldest come first.
pub fn expired_jobs(ended: &[EndedJob], keep: usize, now: Wall) -> Vec<JobId> {
    let mut jobs: Vec<&EndedJob> = ended.iter().filter(|job| job.listed_until.is_some()).collect();
    jobs.sort_by_key(|ended| (ended.at, &ended.job));
    jobs.truncate(jobs.len().saturating_sub(keep));
    jobs.retain(|ended| ended.listed_until <= Some(now));
    jobs.into_iter().map(|ended| ended.job.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    #[test]
    fn old_jobs_of_any_app_expire() {
        let time = |seconds| Wall::from_epoch(Duration::from_secs(seconds));
        let limits = [None, Some(10), Some(11), Some(5), Some(5)];
        let ended = (0..).zip(limits).map(|(number, until)| EndedJob {
            job: format!("host1-{number}").parse().unwrap(),
            app: number.to_string(),
            at: time(number),
            listed_until: until.map(time),
        });
        let expired = expired_jobs(&ended.collect::<Vec<_>>(), 1, time(10));
        assert_eq!(expired.iter().map(JobId::as_str).collect::<Vec<_>>(), ["host1-1", "host1-3"]);
    }

    proptest! {
        #[test]
        fn the_newest_of_each_app_stay(times in prop::collection::vec((0_u8..3, 0_u64..50), 0..80), keep in 0_usize..30) {
            let ended: Vec<EndedJob> = times.iter().enumerate().map(|(number, (app, at))| EndedJob {
                job: format!("host1-{number}").parse().unwrap(),
                app: app.to_string(),
                at: Wall::from_epoch(Duration::from_secs(*at)),
                listed_until: None,
            }).collect();
            let leaving = evictions(&ended, keep);
            for app in ["0", "1", "2"] {
                let of_app: Vec<_> = ended.iter().filter(|ended| ended.app == app).collect();
                let (gone, kept): (Vec<_>, Vec<_>) =
                    of_app.iter().partition(|ended| leaving.contains(&ended.job));
                prop_assert_eq!(kept.len(), of_app.len().min(keep));
                let newest_gone = gone.iter().map(|ended: &&&EndedJob| ended.at).max();
                let oldest_kept = kept.iter().map(|ended: &&&EndedJob| ended.at).min();
                if let (Some(gone), Some(kept)) = (newest_gone, oldest_kept) {
                    prop_assert!(gone <= kept);
                }
            }
        }
    }
}
