//! From a platform of an earlier version to this one, by the same steps as a bootstrap. Steps that
//! the earlier version did not have are done. Apps that it made are deployed again where this version has another image,
//! other processes or other variables for them.

use kit_errors::with_causes;

use super::{BootstrapError, find_hosts, run_step, tell};
use crate::actions::{self, Change, Context};
use crate::cluster::Host;
use crate::options::Options;
use crate::output::{Sink, StepState};
use crate::record::Record;
use crate::steps::{self, Action, Step};

/// Their update needs the scheduler and the worker of this version.
const LAST: [&str; 2] = ["discoverd", "postgres"];

/// Whether a run changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Deploys what differs, one component after the other. The first one that fails ends the run; the controller
    /// has then returned it to its old release.
    Apply,
    /// Only finds out what differs.
    Check,
}

/// What a run found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Updated {
    /// Steps whose result is of this version now, or would be.
    pub changed: Vec<String>,
    /// Components that keep their release, and why.
    pub kept: Vec<(String, String)>,
}

/// Updates the platform whose record is in the data directory.
pub async fn update(
    options: &Options,
    mode: UpdateMode,
    sink: &mut dyn Sink,
) -> Result<Updated, BootstrapError> {
    let mut record = Record::open(&options.data_dir)?;
    let hosts = find_hosts(options, sink).await?;
    let mut updated = Updated::default();
    let mut all = steps::all();
    all.sort_by_key(|step| LAST.contains(&step.id));
    if mode == UpdateMode::Apply {
        let (step, record) = ("recover", &mut record);
        let mut context = Context { step, hosts: &hosts, options, record, backup: None };
        let recovered = actions::recover(&mut context).await;
        recovered.map_err(|source| BootstrapError::Step { step, source })?;
    }
    until_it_answers(&all, &hosts, options, &mut record).await?;
    for step in &all {
        if !record.is_done(step.id) {
            if mode == UpdateMode::Apply {
                run_step(step, (&hosts, None), options, &mut record, sink).await?;
            }
            updated.changed.push(step.id.to_owned());
            continue;
        }
        let (id, hosts, record) = (step.id, &hosts[..], &mut record);
        let context = Context { step: id, hosts, options, record, backup: None };
        match actions::refresh(&step.action, context, mode).await {
            Ok(Change::None) => {}
            Ok(Change::Differs) => updated.changed.push(id.to_owned()),
            Ok(Change::Kept(reason)) => updated.kept.push((id.to_owned(), reason)),
            Ok(Change::Made) => {
                tell(sink, id, "update", StepState::Done, Some("is updated".into()));
                updated.changed.push(id.to_owned());
            }
            Err(source) => {
                tell(sink, id, "update", StepState::Error, Some(with_causes(&source).into()));
                return Err(BootstrapError::Step { step: id, source });
            }
        }
    }
    Ok(updated)
}

/// After a boot, database, controller and router take a moment to answer.
async fn until_it_answers(
    all: &[Step],
    hosts: &[Host],
    options: &Options,
    record: &mut Record,
) -> Result<(), BootstrapError> {
    for step in all.iter().filter(|step| matches!(step.action, Action::Wait(_))) {
        if record.is_done(step.id) {
            let context = Context { step: step.id, hosts, options, record, backup: None };
            let waited = actions::perform(&step.action, context).await;
            waited.map_err(|source| BootstrapError::Step { step: step.id, source })?;
        }
    }
    Ok(())
}

/// Whether a platform was made from this data directory that people can push to.
pub fn has_platform(options: &Options) -> Result<bool, BootstrapError> {
    Ok(Record::open(&options.data_dir)?.is_done("gitreceive"))
}
