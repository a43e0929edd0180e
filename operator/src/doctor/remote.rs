//! The checks as the controller runs them in its own job, for `GET /hosts` and `GET /doctor`.

use chrono::Utc;
use controller_api::{ClusterHost, HostState, Timestamp};
use discoverd_api::Servers;

use super::finding::Finding;
use super::gather::{self, Contacts};
use super::report::{HostReport, JobState, NoResponse};
use super::{DISCOVERD_PORT, Diagnosis};

/// All hosts that discoverd or another host knows, ordered by address.
pub async fn cluster_hosts() -> Vec<ClusterHost> {
    gather::gather_hosts(&contacts()).await.hosts.iter().map(describe).collect()
}

/// Queries all components and applies the rules.
pub async fn diagnose_cluster() -> controller_api::Diagnosis {
    let diagnosis = Diagnosis::new(gather::gather(&contacts()).await);
    controller_api::Diagnosis {
        healthy: diagnosis.is_healthy(),
        summary: diagnosis.summary(),
        findings: diagnosis.findings.iter().map(Finding::to_wire).collect(),
        checked_at: Timestamp(Utc::now()),
    }
}

fn contacts() -> Contacts {
    Contacts {
        local: std::env::var(host_api::HOST_API_VARIABLE).unwrap_or_default(),
        configured: [].into(),
        hosts: [].into(),
        discoverd: Servers::from_env(),
        host_port: host_api::PORT,
        discoverd_port: DISCOVERD_PORT,
    }
}

fn describe(host: &HostReport) -> ClusterHost {
    let state = match &host.response {
        Ok(response) if response.draining => HostState::Draining,
        Ok(_) if host.registered => HostState::Ready,
        Ok(_) => HostState::Unregistered,
        Err(NoResponse::NoDaemon) => HostState::Stopped,
        Err(NoResponse::Unreachable(_)) => HostState::Unreachable,
    };
    let response = host.response.as_ref().ok();
    let resources = response.and_then(|response| response.resources);
    let active = response.map(|it| it.jobs.iter().filter(|job| job.state == JobState::Active));
    ClusterHost {
        id: host.id.clone(),
        address: host.ip,
        state,
        version: response.map(|response| response.version.clone()),
        jobs: active.map(|jobs| jobs.count() as u64),
        memory: resources.map(|resources| resources.memory),
        cpu: resources.map(|resources| resources.cpu),
        encryption: response.and_then(|it| Some(it.encryption.as_ref()?.mode.to_string())),
        tags: response.map(|response| response.tags.clone()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::report::{HostResponse, JobReport};

    #[test]
    fn a_host_is_described_by_its_response() {
        let host = |registered, response| {
            describe(&HostReport { ip: [192, 0, 2, 1].into(), id: None, registered, response })
        };
        let exited = JobState::Done { ago: std::time::Duration::ZERO };
        let jobs = vec![JobReport::default(), JobReport { state: exited, ..JobReport::default() }];
        let running = HostResponse { jobs, ..HostResponse::default() };
        let draining = HostResponse { draining: true, ..HostResponse::default() };
        for (host, want) in [
            (host(true, Ok(running.clone())), (HostState::Ready, Some(1))),
            (host(false, Ok(running)), (HostState::Unregistered, Some(1))),
            (host(true, Ok(draining)), (HostState::Draining, Some(0))),
            (host(true, Err(NoResponse::NoDaemon)), (HostState::Stopped, None)),
            (
                host(false, Err(NoResponse::Unreachable(String::new()))),
                (HostState::Unreachable, None),
            ),
        ] {
            assert_eq!((host.state, host.jobs), want);
        }
    }
}
