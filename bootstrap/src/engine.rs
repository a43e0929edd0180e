//! Runs the steps in order and reports progress. Completed steps are not repeated.

mod layer0;
mod update;

use chrono::Utc;
use kit_backup::Backup;
use kit_diagnostics::with_causes;
use serde_json::Value as Json;

use crate::actions::{self, ActionError, Context, keys};
use crate::backup::{FromBackupError, Source};
use crate::cluster::{self, Host, HostsMissing, MixedArchitectures};
use crate::options::{Options, OptionsError};
use crate::output::{DONE_BEFORE, Sink, StepEvent, StepState};
use crate::platform::{CLUSTER_KEY, COMPONENT_KEY};
use crate::record::{Record, RecordError};
use crate::steps::{self, Step};

pub use self::layer0::{is_layer0, join_layer0};
pub use self::update::{UpdateMode, Updated, has_platform, update};

/// The result of a successful run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The hosts of the cluster, by address.
    pub host_ips: Vec<String>,
    /// The `flynn cluster add` command, once the controller's key and certificate exist.
    pub cluster_add: Option<String>,
    /// Whether the controller refuses the key in that command, because it was rotated or disabled.
    pub is_key_retired: bool,
}

/// Why a run failed. The next run resumes at the failed step.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    FromBackup(#[from] FromBackupError),
    #[error(transparent)]
    Store(#[from] crate::StoreError),
    #[error(transparent)]
    Hosts(#[from] HostsMissing),
    #[error(transparent)]
    Architectures(#[from] MixedArchitectures),
    #[error("another update is running on host {0}: wait until it has finished")]
    UpdateRunning(String),
    #[error("step {step} failed")]
    Step { step: &'static str, source: ActionError },
}

/// Finds the hosts at the start of every run. It is not in the list of steps.
const ONLINE_HOSTS: &str = "online-hosts";
/// Checks the backup, before any other step.
const BACKUP: &str = "backup";

/// Runs all steps, or those selected in the options.
pub async fn run(mut options: Options, sink: &mut dyn Sink) -> Result<Outcome, BootstrapError> {
    if let Some(url) = Box::pin(crate::store::prepare(&mut options)).await? {
        emit(sink, "store", "check", StepState::Done, Some(url.into()));
    }
    if options.layer0 {
        return Box::pin(layer0::run(&options, sink)).await;
    }
    check(&steps::from_backup(), &options)?;
    let mut record = Record::open(&options.data_dir)?;
    Box::pin(layer0::take_over(&mut options, &mut record, sink)).await?;
    let Some(source) = Box::pin(find_backup(&options, &mut record, sink)).await? else {
        let options = crate::defaults::apply(options, false);
        return run_recorded(&steps::all(), &options, &mut record, None, sink).await;
    };
    let options = crate::defaults::apply(source.apply(&options)?, true);
    let file = source.file.as_deref();
    run_recorded(&steps::from_backup(), &options, &mut record, file, sink).await
}

/// Like [`run`], with the caller's steps.
pub async fn run_steps(
    all: &[Step],
    options: &Options,
    sink: &mut dyn Sink,
) -> Result<Outcome, BootstrapError> {
    check(all, options)?;
    let mut record = Record::open(&options.data_dir)?;
    run_recorded(all, options, &mut record, None, sink).await
}

fn check(all: &[Step], options: &Options) -> Result<(), OptionsError> {
    let names: Vec<_> = all.iter().map(|step| step.id).collect();
    options.check(&names)
}

async fn run_recorded(
    all: &[Step],
    options: &Options,
    record: &mut Record,
    backup: Option<&Backup>,
    sink: &mut dyn Sink,
) -> Result<Outcome, BootstrapError> {
    emit(sink, ONLINE_HOSTS, "check", StepState::Start, None);
    let hosts =
        cluster::online(&options.host_urls(), options.hosts_wanted(), options.timeout).await;
    let hosts = hosts.map_err(BootstrapError::from).and_then(of_one_architecture);
    emit_check_result(sink, ONLINE_HOSTS, &hosts);
    let hosts = hosts?;
    let resumed = keys::resume(&hosts, record).await;
    resumed.map_err(|source| BootstrapError::Step { step: COMPONENT_KEY, source })?;
    let is_selected =
        |step: &&Step| options.steps.is_empty() || options.steps.iter().any(|s| s == step.id);
    for step in all.iter().filter(is_selected) {
        run_step(step, (&hosts, backup), options, record, sink).await?;
    }
    let context = Context { step: CLUSTER_KEY, hosts: &hosts, options, record, backup };
    if options.steps.is_empty()
        && context.record.is_done("gitreceive")
        && let Err(warning) = Box::pin(actions::enable_encryption(&context)).await
    {
        emit(sink, "encryption", "warning:", StepState::Info, Some(warning.into()));
    }
    let is_key_retired = keys::is_cluster_key_retired(&context).await;
    let host_ips = hosts.into_iter().map(|host| host.ip).collect();
    Ok(Outcome { host_ips, cluster_add: cluster_add(record, options), is_key_retired })
}

fn of_one_architecture(hosts: Vec<Host>) -> Result<Vec<Host>, BootstrapError> {
    cluster::check_architecture(&hosts)?;
    Ok(hosts)
}

/// Reads the backup before anything is changed: a damaged one starts nothing.
async fn find_backup(
    options: &Options,
    record: &mut Record,
    sink: &mut dyn Sink,
) -> Result<Option<Source>, BootstrapError> {
    if options.from_backup.is_none() {
        return Ok(Source::find(options, record, &mut |_| {}).await?);
    }
    emit(sink, BACKUP, "check", StepState::Start, None);
    let mut notify = |text: &str| emit(sink, BACKUP, "check", StepState::Info, Some(text.into()));
    let source = Source::find(options, record, &mut notify).await;
    emit_check_result(sink, BACKUP, &source);
    Ok(source?)
}

fn emit_check_result<T, E: std::error::Error + 'static>(
    sink: &mut dyn Sink,
    id: &str,
    result: &Result<T, E>,
) {
    match result {
        Ok(_) => emit(sink, id, "check", StepState::Done, None),
        Err(error) => emit(sink, id, "check", StepState::Error, Some(with_causes(error).into())),
    }
}

async fn run_step(
    step: &Step,
    (hosts, backup): (&[Host], Option<&Backup>),
    options: &Options,
    record: &mut Record,
    sink: &mut dyn Sink,
) -> Result<(), BootstrapError> {
    let action = step.action.name();
    if record.is_done(step.id) {
        emit(sink, step.id, action, StepState::Start, Some(DONE_BEFORE.into()));
        emit(sink, step.id, action, StepState::Done, Some(DONE_BEFORE.into()));
        return Ok(());
    }
    emit(sink, step.id, action, StepState::Start, None);
    let context = Context { step: step.id, hosts, options, record, backup };
    match actions::perform(&step.action, context).await {
        Ok(result) => {
            record.finish(step.id)?;
            emit(sink, step.id, action, StepState::Done, result.map(Json::String));
            Ok(())
        }
        Err(ActionError::Skipped(reason)) => {
            emit(sink, step.id, action, StepState::Done, Some(format!("skipped: {reason}").into()));
            Ok(())
        }
        Err(source) => {
            emit(sink, step.id, action, StepState::Error, Some(with_causes(&source).into()));
            Err(BootstrapError::Step { step: step.id, source })
        }
    }
}

/// The command that scripts parse from the output.
fn cluster_add(record: &Record, options: &Options) -> Option<String> {
    let pin = record.field("controller-cert", "Pin")?;
    let key = record.field(CLUSTER_KEY, "Data")?;
    let given = options.env.get("CLUSTER_DOMAIN")?;
    let (name, port) = given.split_at(given.find(':').unwrap_or(given.len()));
    // An update records the domain that the pin belongs to.
    let domain = record.field("controller-cert", "Domain").unwrap_or(name);
    Some(format!("flynn cluster add -p {pin} default {domain}{port} {key}"))
}

fn emit(sink: &mut dyn Sink, id: &str, action: &str, state: StepState, what: Option<Json>) {
    let is_error = state == StepState::Error;
    let error = what.as_ref().filter(|_| is_error).and_then(Json::as_str).map(str::to_owned);
    let data = what.filter(|_| !is_error);
    let (id, action, ts) = (id.to_owned(), action.to_owned(), Utc::now());
    sink.event(&StepEvent { id, action, data, state, error, ts });
}
