//! Makes a job's supervisor register it under its short names. Pure.

use host_api::{GROUPS_SERVICE, INSTANCE_GROUP, INSTANCE_SHORT_NAMES, Job, JobNames};
use host_container::protocol::{JobSpec, ServiceSpec};

/// Adds the registration, which has no health check: as in Docker, a name resolves while the job's process runs.
pub(super) fn register(job: &Job, ip: std::net::Ipv4Addr, spec: &mut JobSpec) {
    let Some(JobNames { group: Some(group), own, .. }) = job.names() else { return };
    if own.is_empty() {
        return;
    }
    spec.instance_meta.insert(INSTANCE_GROUP.to_owned(), group.to_string());
    spec.instance_meta.insert(INSTANCE_SHORT_NAMES.to_owned(), Vec::from_iter(own).join(","));
    spec.services.push(ServiceSpec {
        name: GROUPS_SERVICE.to_owned(),
        create: true,
        proto: "tcp".to_owned(),
        addr: format!("{ip}:0"),
        check: None,
        waits_for_checks: false,
    });
}
