//! Compose projects, pure: from services to apps, volumes, routes and databases.

mod desired;
mod difference;
mod directories;
mod extension;
mod files;
mod findings;
mod input;
mod keys;
mod limits;
mod managed;
mod names;
mod order;
mod owners;
mod process;
mod routes;
mod storage;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use compose_file::Project;

pub use desired::*;
pub use difference::{Action, Change, difference, merge};
pub use directories::{DroppedFiles, dropped_files};
use extension::Extension;
pub use findings::Finding;
use findings::Findings;
pub use input::{Domain, Facts, Options};
pub use managed::Offer;
pub use names::{anonymous_volume, app_name, is_anonymous};

/// The most services of a project: a group has no more members.
const MAX_SERVICES: usize = 100;
/// Bounds the memory and time of planning. Each file and mount also counts as `MOUNT_BYTES`.
const MAX_FILE_MIB: usize = 32;
const MOUNT_BYTES: usize = 8 << 10;

#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// Incomplete if there are refusals.
    pub desired: Desired,
    pub refusals: Vec<Finding>,
    pub notes: Vec<Finding>,
    /// One for each service with a stock database image.
    pub offers: Vec<Offer>,
    /// The services whose networks are all `internal`. Unlike in Docker, their jobs reach the internet.
    pub internal: BTreeSet<String>,
}

/// What every step of planning reads.
struct Context<'a> {
    project: &'a Project,
    source: &'a dyn compose_file::Source,
    options: &'a Options,
    facts: &'a Facts,
    stored: &'a Desired,
    /// Has an entry for every service.
    extensions: BTreeMap<&'a str, Extension>,
    findings: &'a Findings,
    /// The bytes of files that have been read or copied so far.
    file_bytes: Cell<usize>,
}

impl Context<'_> {
    /// Counts a file or mount against the project's limit. A small project can mount one file thousands of times.
    fn admit(&self, bytes: usize) -> bool {
        self.file_bytes
            .set(self.file_bytes.get().saturating_add(bytes).saturating_add(MOUNT_BYTES));
        let fits = self.file_bytes.get() <= MAX_FILE_MIB << 20;
        if !fits {
            let message =
                format!("the mounts of all services exceed the limit of {MAX_FILE_MIB} MiB");
            self.findings.option("", "volumes").refuse(message, "copy files into images");
        }
        fits
    }
}

/// Plans a project. `source` has its mounted files, and `stored` is its last revision, or the default for a new one.
pub fn plan(
    project: &Project,
    source: &dyn compose_file::Source,
    options: &Options,
    facts: &Facts,
    stored: &Desired,
) -> Plan {
    let (findings, mut plan) = (Findings::default(), Plan::default());
    for warning in &project.warnings {
        let service = warning.service.as_deref().unwrap_or_default();
        findings.at(service, &warning.location, "").note(&warning.message);
    }
    let count = project.services.len();
    if count == 0 {
        let hint = "add a service, or select one of the profiles";
        findings.option("", "services").refuse("the project has no enabled service", hint);
    } else if count > MAX_SERVICES {
        let message = format!("the project has {count} services, and the limit is {MAX_SERVICES}");
        findings.option("", "services").refuse(message, "split the project");
    } else {
        let extensions = extension::read_all(project, &findings);
        let (findings, file_bytes) = (&findings, Cell::new(0));
        let context =
            Context { project, source, options, facts, stored, extensions, findings, file_bytes };
        translate(&context, &mut plan);
    }
    (plan.refusals, plan.notes) = findings.finish();
    plan
}

fn translate(context: &Context<'_>, plan: &mut Plan) {
    let desired = &mut plan.desired;
    keys::check_project(context);
    for (name, service) in &context.project.services {
        let planned = Service {
            source: process::source(context, service),
            process: process::settings(context, service),
            env: process::variables(context, service),
            limits: limits::translate(context, service),
            replicas: context.options.scale.get(name).copied().or(service.replicas).unwrap_or(1),
            ..Service::default()
        };
        desired.services.insert(name.clone(), planned);
    }
    names::assign(context, desired);
    order::assign(context, desired);
    storage::assign_mounts(context, desired);
    files::assign(context, desired);
    directories::order_readers(desired);
    names::assign_network_names(context, desired);
    routes::assign(context, desired);
    order::assign_updates(context, desired);
    for (name, service) in &context.project.services {
        keys::check_service(context, service, &desired.services[name]);
    }
    plan.offers = managed::assign(context, desired);
    let is_internal =
        |name: &&String| routes::is_internal(context, &context.project.services[*name]);
    plan.internal = desired.services.keys().filter(is_internal).cloned().collect();
    for name in context.options.scale.keys().filter(|it| !desired.services.contains_key(*it)) {
        let place = context.findings.option(name, "--scale");
        place.refuse("the project runs no such service", "name a service of an active profile");
    }
    order::note_new_rules(context, desired);
    owners::assign(context, desired);
    owners::note_unused(context, desired);
}
