//! What a service needs in order to match its definition. The plan shows it, and the worker decides it again just
//! before it acts.

use std::collections::BTreeMap;

use compose_plan::{Desired, Service, Volume};
use controller_api::Release;
use kit_ids::ArtifactId;
use kit_pg::GenericClient;

use super::project::{Member, Members};
use super::release::{META_OPERATION, PROCESS_TYPE};
use super::routes;
use crate::apps::releases;
use crate::error::Result;
use crate::store;

pub(crate) struct Difference {
    /// The app's current release, or an empty one.
    pub(crate) current: Release,
    /// Whether that is not based on what the project deployed last, as after a rollback of the app alone.
    pub(crate) has_drifted: bool,
    pub(crate) needs_release: bool,
    pub(crate) jobs_now: u32,
    pub(crate) jobs: u32,
    /// The causes that are not changes of the definition.
    pub(crate) reasons: Vec<String>,
}

impl Difference {
    /// `artifact` is None if the image has yet to be pulled or built.
    pub(crate) async fn new(
        db: &impl GenericClient,
        (members, member): (&Members, &Member),
        (desired, service): (&Desired, &Service),
        artifact: Option<&ArtifactId>,
    ) -> Result<Self> {
        let current = releases::current_or_empty(db, &member.app).await?;
        let (counts, runs) = store::desired::of_app(db, &member.app).await?;
        let jobs_now = counts.processes.get(PROCESS_TYPE).copied().filter(|_| runs).unwrap_or(0);
        let mut jobs = if service.once { 0 } else { service.replicas };
        let Some(deployed) = &member.state.deployed else {
            let (has_drifted, needs_release, reasons) = (true, true, Vec::new());
            return Ok(Self { current, has_drifted, needs_release, jobs_now, jobs, reasons });
        };
        let mut reasons = Vec::new();
        let has_drifted = current.artifacts != [deployed.artifact.clone()]
            || current.meta.get(META_OPERATION).map(String::as_str)
                != Some(deployed.operation.as_str());
        if has_drifted {
            reasons.push("replace a release that was deployed outside the project".to_owned());
        }
        for name in service.databases.intersection(&deployed.service.databases) {
            let database = members.get(name).and_then(|it| it.database.as_ref());
            if !database.is_some_and(|it| it.apps.contains(&member.id)) {
                reasons.push(format!("attach the database {name}"));
            }
        }
        if member.state.is_stale && !service.once {
            reasons.push("restart".to_owned());
        }
        let needs_release = !reasons.is_empty()
            || artifact != Some(&deployed.artifact)
            || of_release(&deployed.service) != of_release(service)
            || routes::ports(&deployed.service) != routes::ports(service)
            || deployed.volumes != volumes(desired, service);
        // A count that was set by hand stays until the file changes it, unless it is zero.
        if (deployed.service.replicas, deployed.service.once) == (service.replicas, service.once) {
            if jobs_now > 0 && !service.once {
                jobs = jobs_now;
            } else if jobs != jobs_now {
                reasons.push(if jobs > 0 { "start" } else { "stop" }.to_owned());
            }
        }
        Ok(Self { current, has_drifted, needs_release, jobs_now, jobs, reasons })
    }

    pub(crate) fn needs_deployment(&self) -> bool {
        self.needs_release || self.jobs != self.jobs_now
    }
}

/// The volumes that a service mounts.
pub(crate) fn volumes(desired: &Desired, service: &Service) -> BTreeMap<String, Volume> {
    let found = service.mounts.values().filter_map(|it| desired.volumes.get_key_value(&it.volume));
    found.map(|(name, volume)| (name.clone(), volume.clone())).collect()
}

/// The parts of a definition that its release contains, besides the image and the ports.
fn of_release(service: &Service) -> Service {
    Service {
        app: String::new(),
        names: Default::default(),
        source: Default::default(),
        replicas: 0,
        depends_on: Default::default(),
        routes: Default::default(),
        ..service.clone()
    }
}
