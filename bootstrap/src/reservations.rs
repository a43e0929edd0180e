//! The memory that the platform's jobs reserve, and how an operator's limits survive a change of it.
//!
//! A reservation covers what a job uses on a small cluster, including its share of the executable. Peaks are covered by
//! the limit: a host that runs out of memory kills builds and apps first.

use controller_api::{Resources, with_defaults};
use host_api::ResourceKind;

/// A component without large buffers.
pub(crate) const SMALL: i64 = 16 << 20;
/// A component whose memory grows with its connections.
pub(crate) const MEDIUM: i64 = 32 << 20;
/// The database servers, each with its driver.
pub(crate) const POSTGRES: i64 = 96 << 20;
pub(crate) const MARIADB: i64 = 128 << 20;
pub(crate) const MONGODB: i64 = 192 << 20;
/// A team's PostgreSQL server, which has small buffers until it is used.
pub(crate) const TEAM_POSTGRES: i64 = 48 << 20;
const LIMIT: i64 = 1 << 30;

/// Adds a memory request and the default limit, unless `resources` has its own.
pub(crate) fn with_request(mut resources: Resources, request: i64) -> Resources {
    if resources.get(ResourceKind::Memory).limit.is_none() {
        resources.set(ResourceKind::Memory, Some(request), Some(LIMIT));
    }
    resources
}

/// What this version wants, with the changes that an operator made to what an earlier version planned.
pub(crate) fn merge(planned: &Resources, current: &Resources, wanted: &Resources) -> Resources {
    let planned = with_defaults(planned.clone());
    let mut merged = wanted.clone();
    let changed = current.0.iter().filter(|(kind, it)| planned.0.get(*kind) != Some(it));
    merged.0.extend(changed.map(|(kind, it)| (kind.clone(), *it)));
    // An operator who set only the memory limit has not chosen a reservation.
    let (memory, wanted) = (merged.get(ResourceKind::Memory), wanted.get(ResourceKind::Memory));
    let is_chosen = memory.request < memory.limit
        && memory.request != planned.get(ResourceKind::Memory).request;
    if !is_chosen && wanted.request < wanted.limit {
        merged.set(ResourceKind::Memory, wanted.request.min(memory.limit), memory.limit);
    }
    merged
}

#[cfg(test)]
mod tests {
    use controller_api::reserved;
    use host_job::{Ledger, Reservation, WireDefaults};
    use kit_units::Bytes;

    use super::*;
    use crate::steps::{Action, AppSpec, ProcessSpec};

    /// Every process type of the platform, with the name of its app.
    fn processes() -> Vec<(&'static str, ProcessSpec)> {
        let mut all = Vec::new();
        for step in crate::steps::all() {
            if let Action::RunApp(spec) | Action::DeployApp(spec) = step.action {
                let AppSpec { name, processes, .. } = *spec;
                all.extend(processes.into_iter().map(|process| (name, process)));
            }
        }
        all
    }

    fn memory_of(spec: &ProcessSpec) -> u64 {
        reserved(&with_defaults(spec.process.resources.clone())).0
    }

    /// The reservations on a single host: of the jobs that always run, and of the `optional` apps.
    fn single_host(optional: &[&str]) -> Vec<u64> {
        let jobs = processes().into_iter().flat_map(|(app, spec)| {
            let count = spec.count.per_formation(true).max(optional.contains(&app).into());
            vec![memory_of(&spec); count as usize]
        });
        jobs.collect()
    }

    #[test]
    fn the_platform_reserves_at_most_600_mib_on_one_host() {
        let sum: u64 = single_host(&[]).iter().sum();
        assert!(sum <= Bytes::mib(600).0, "{} MiB", sum >> 20);
        for (app, spec) in processes() {
            let memory = spec.process.resources.get(ResourceKind::Memory);
            assert!(memory.request < memory.limit, "{app} {} has no request", spec.name);
        }
    }

    #[test]
    fn ten_apps_with_databases_a_build_and_a_deployment_fit_on_a_2_gb_server() {
        let default = WireDefaults::default().reservation;
        let mut jobs = single_host(&["redis", "postgres-backup", "flynn-postgres-17"]);
        // The provider creates the app of a Redis server, with this request.
        jobs.push(Bytes::mib(64).0);
        jobs.extend([default.memory.0; 10 + 1 + 1]);
        let memory = Bytes(Bytes::mib(1831).0 / 10 * 9);
        let mut ledger = Ledger::new(Reservation { memory, ..default });
        for (number, memory) in jobs.into_iter().map(Bytes).enumerate() {
            let job: kit_ids::JobId = format!("host1-job{number}").parse().unwrap();
            ledger.reserve(&job, Reservation { memory, ..default }).unwrap();
        }
    }

    #[test]
    fn new_reservations_do_not_replace_what_an_operator_set() {
        let memory = |(request, limit): (i64, i64)| {
            let mut resources = Resources::default();
            resources.set(ResourceKind::Memory, Some(request << 20), Some(limit << 20));
            resources
        };
        for (planned, current, wanted, expected) in [
            (None, (1024, 1024), (16, 1024), (16, 1024)),
            (None, (2048, 2048), (16, 1024), (16, 2048)),
            (None, (8, 8), (16, 1024), (8, 8)),
            (None, (512, 1024), (16, 1024), (512, 1024)),
            (Some((256, 4096)), (256, 4096), (160, 4096), (160, 4096)),
            (Some((256, 4096)), (256, 8192), (160, 4096), (160, 8192)),
            (Some((256, 4096)), (2048, 8192), (160, 4096), (2048, 8192)),
        ] {
            let planned = planned.map(memory).unwrap_or_default();
            let (mut current, mut expected) = (with_defaults(memory(current)), memory(expected));
            for resources in [&mut current, &mut expected] {
                resources.set(ResourceKind::MaxFd, Some(99_000), Some(99_000));
            }
            assert_eq!(merge(&planned, &current, &memory(wanted)), expected);
        }
    }
}
