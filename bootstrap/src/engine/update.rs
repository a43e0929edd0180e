//! Updates a platform with the same steps as a bootstrap. Steps that the previous version did not have are run, and
//! apps are redeployed if their image, processes or variables changed.

use kit_diagnostics::with_causes;

use super::{BootstrapError, emit, run_step};
use crate::actions::layer0::{self, Mode};
use crate::actions::{self, ActionError, Change, Context, keys};
use crate::cluster::Host;
use crate::coordination::{self, Members};
use crate::options::Options;
use crate::output::{Sink, StepState};
use crate::platform::OPTIONAL_PARTS;
use crate::record::Record;
use crate::steps::{self, Action, Step};

/// The step name for errors that occur before any component is changed.
const PREPARE: &str = "prepare-update";
/// Their update needs the scheduler and the worker of this version.
const LAST: [&str; 2] = ["discoverd", "postgres"];

/// Whether a run changes anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateMode {
    /// Deploys outdated components one by one. The first failure rolls that component back and aborts the run.
    Apply,
    /// Only lists the outdated components.
    Check,
}

/// The result of an update or a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Updated {
    /// The steps that were updated, or would be.
    pub changed: Vec<String>,
    /// Components left on their old release, with the reason.
    pub kept: Vec<(String, String)>,
    /// Why a database engine, a build image, the dashboard or the encryption of secrets was not added.
    pub skipped: Vec<String>,
    /// Addresses of hosts that did not respond.
    pub offline: Vec<String>,
    /// Whether the hosts run no platform, so that there are no components.
    pub has_no_platform: bool,
}

/// Updates the platform that the local host is part of.
pub async fn update(
    options: &Options,
    mode: UpdateMode,
    sink: &mut dyn Sink,
) -> Result<Updated, BootstrapError> {
    let mut options = options.clone();
    if options.replace_store {
        Box::pin(crate::store::prepare_replacement(&mut options)).await?;
    }
    let options = &options;
    let mut record = Record::open(&options.data_dir)?;
    let members = Members::find(options).await?;
    let (hosts, offline) = (&members.online[..], members.offline.clone());
    let failed = |source| BootstrapError::Step { step: PREPARE, source };
    if !record.is_done("gitreceive") {
        if record.is_done("require-env") {
            return Err(failed(ActionError::BootstrapIncomplete));
        }
        if keys::running_key(hosts).await.map_err(failed)?.is_none() {
            if layer0::is_alone(hosts).await.map_err(failed)? {
                let changed = Box::pin(update_layer0(&members, options, record, mode, sink));
                return Ok(Updated { changed: changed.await?, offline, ..Updated::default() });
            }
            if runs_platform_jobs(hosts).await.map_err(failed)? {
                return Err(failed(ActionError::NoController));
            }
            return Ok(Updated { offline, has_no_platform: true, ..Updated::default() });
        }
    }
    let mut options = options.clone();
    options.min_hosts = Some(hosts.len() + offline.len());
    actions::require_images(&steps::all(), hosts).await.map_err(failed)?;
    if mode == UpdateMode::Check {
        let updated = update_components(hosts, &options, record, mode, sink).await?;
        return Ok(Updated { offline, ..updated });
    }
    require_same_version(hosts).await.map_err(failed)?;
    // The lock needs discoverd, which may be the job that an interrupted run has stopped.
    if !coordination::is_available(hosts).await {
        let (options, record) = (&options, &mut record);
        let mut context = Context { step: PREPARE, hosts, options, record, backup: None };
        actions::recover_local(&mut context).await.map_err(failed)?;
    }
    let work = Box::pin(update_components(hosts, &options, record, mode, sink));
    let updated = members.exclusively(&options, work).await??;
    Ok(Updated { offline, ..updated })
}

/// Updates a cluster that runs only discoverd and the overlay, and returns those that changed.
async fn update_layer0(
    members: &Members,
    options: &Options,
    mut record: Record,
    mode: UpdateMode,
    sink: &mut dyn Sink,
) -> Result<Vec<String>, BootstrapError> {
    use super::layer0::reconcile;
    let failed = |source| BootstrapError::Step { step: PREPARE, source };
    let (hosts, record) = (&members.online[..], &mut record);
    actions::require_images(&steps::layer0(), hosts).await.map_err(failed)?;
    if mode == UpdateMode::Check {
        return reconcile(hosts, Mode::Check, options, record, sink).await;
    }
    require_same_version(hosts).await.map_err(failed)?;
    // The lock needs discoverd, which may be the job that an interrupted run has stopped.
    let mut changed = Vec::new();
    if !coordination::is_available(&hosts[..1]).await {
        changed = reconcile(hosts, Mode::Join, options, record, sink).await?;
    }
    let work = reconcile(hosts, Mode::Update, options, record, sink);
    let mut updated = members.exclusively(options, work).await??;
    updated.retain(|name| !changed.contains(name));
    Ok([changed, updated].concat())
}

async fn runs_platform_jobs(hosts: &[Host]) -> Result<bool, ActionError> {
    let jobs = hosts[0].client.jobs().await;
    let jobs =
        jobs.map_err(|source| ActionError::Call { action: "listing jobs".into(), source })?;
    Ok(jobs.values().any(|active| active.job.meta(controller_api::META_APP_NAME).is_some()))
}

/// A host that missed an update would otherwise downgrade the components to its own images.
async fn require_same_version(hosts: &[Host]) -> Result<(), ActionError> {
    let mut first = None;
    for host in hosts {
        let action = format!("querying host {}", host.id);
        let status = host.client.status().await;
        let version = status.map_err(|source| ActionError::Call { action, source })?.version;
        let own = first.get_or_insert_with(|| version.clone()).clone();
        if version != own {
            return Err(ActionError::VersionMismatch { host: host.id.to_string(), version, own });
        }
    }
    Ok(())
}

async fn update_components(
    hosts: &[Host],
    options: &Options,
    mut record: Record,
    mode: UpdateMode,
    sink: &mut dyn Sink,
) -> Result<Updated, BootstrapError> {
    let failed = |source| BootstrapError::Step { step: PREPARE, source };
    let mut updated = Updated::default();
    let mut all = steps::all();
    let mut context = Context { step: PREPARE, hosts, options, record: &mut record, backup: None };
    if mode == UpdateMode::Apply {
        actions::recover(&mut context).await.map_err(failed)?;
    }
    // Later steps need the platform's ports, which the controller has.
    let before_scheduler = all.iter().take_while(|step| step.id != "scheduler");
    run_wait_steps(before_scheduler, hosts, options, context.record).await?;
    // A partial copy would look like an incomplete bootstrap.
    context.record.set_read_only(true);
    let settings = actions::read_platform(&all, &mut context).await.map_err(failed)?;
    if mode == UpdateMode::Apply && !options.replace_store {
        Box::pin(actions::require_tls_clients(&context)).await.map_err(failed)?;
    }
    let has_new_keys = keys::choose(&mut context, mode).await.map_err(failed)?;
    record.set_read_only(mode == UpdateMode::Check);
    record.save()?;
    let mut options = options.clone();
    options.env.extend(settings);
    let options = &options;
    run_wait_steps(all.iter(), hosts, options, &mut record).await?;
    if options.replace_store {
        all.retain(|step| step.id == "discoverd");
    }
    // A problem with the dashboard or a database of apps must not keep the platform on its old version.
    let optional = [crate::dashboard::steps(), crate::engines::steps()].concat();
    all.sort_by_key(|step| (optional.iter().any(|it| it.id == step.id), LAST.contains(&step.id)));
    if has_new_keys {
        move_before(&mut all, "blobstore", "controller");
    }
    // It must accept the key with which gitreceive signs build tokens.
    move_before(&mut all, "registry", "gitreceive");
    // Once their callers have the new keys, these components drop the former ones.
    let verifiers = all.iter().filter(|step| keys::VERIFIERS.contains(&step.id));
    let verifiers = verifiers.filter(|_| mode == UpdateMode::Apply);
    let mut skipped_apps = Vec::new();
    // Another host's optional image may have an earlier version.
    let this_host = &hosts[..1];
    for step in all.iter().chain(verifiers) {
        if matches!(&step.action, Action::AddRoute(route) if skipped_apps.contains(&route.app)) {
            continue;
        }
        // Only the engine's app stores its password, so without the app this step would be new on every host.
        if let Some(engine) = step.id.strip_suffix("-password")
            && actions::missing_optional_image(engine, this_host).await.map_err(failed)?.is_some()
        {
            continue;
        }
        if let Action::DeployApp(spec) = &step.action {
            if let Some(reason) =
                actions::missing_optional_image(spec.image, this_host).await.map_err(failed)?
            {
                // It matters only if the cluster has had the image, and may have servers that run it.
                if record.is_done(step.id) && !updated.skipped.contains(&reason) {
                    updated.skipped.push(reason);
                }
                continue;
            }
            let context =
                Context { step: step.id, hosts, options, record: &mut record, backup: None };
            if let Some(reason) = actions::name_conflict(spec, &context).await.map_err(failed)? {
                updated.skipped.push(reason);
                skipped_apps.push(step.id);
                continue;
            }
        }
        if let Action::CreateArtifact { image } = &step.action
            && let Some(reason) =
                actions::missing_build_image(image, hosts).await.map_err(failed)?
        {
            if record.is_done(step.id) || !OPTIONAL_PARTS.contains(image) {
                updated.skipped.push(reason);
            }
            continue;
        }
        if !record.is_done(step.id) {
            if mode == UpdateMode::Apply {
                run_step(step, (hosts, None), options, &mut record, sink).await?;
            }
            updated.changed.push(step.id.to_owned());
            continue;
        }
        let id = step.id;
        let context = Context { step: id, hosts, options, record: &mut record, backup: None };
        match actions::refresh(&step.action, context, mode).await {
            Ok(Change::None) => {}
            Ok(Change::Differs) => updated.changed.push(id.to_owned()),
            // It uses the result of a new step, which a check does not run.
            Err(ActionError::Value(_)) if mode == UpdateMode::Check => {
                updated.changed.push(id.to_owned());
            }
            Ok(Change::Kept(reason)) => updated.kept.push((id.to_owned(), reason)),
            Ok(Change::Made) => {
                emit(sink, id, "update", StepState::Done, Some("updated".into()));
                if !updated.changed.iter().any(|changed| changed == id) {
                    updated.changed.push(id.to_owned());
                }
            }
            Err(source) => {
                emit(sink, id, "update", StepState::Error, Some(with_causes(&source).into()));
                return Err(BootstrapError::Step { step: id, source });
            }
        }
        if id == "controller" && mode == UpdateMode::Apply {
            keys::use_wanted_key(&mut record).map_err(failed)?;
        }
    }
    // A host that is down may return with an older daemon and an older controller.
    let is_complete = options.min_hosts == Some(hosts.len()) && !options.replace_store;
    if mode == UpdateMode::Apply && is_complete {
        let step = "encryption";
        let context = Context { step, hosts, options, record: &mut record, backup: None };
        updated.skipped.extend(Box::pin(actions::enable_encryption(&context)).await.err());
    }
    Ok(updated)
}

/// Moves a step in front of an earlier one.
fn move_before(steps: &mut [Step], id: &str, earlier: &str) {
    let position = |id| steps.iter().position(|step| step.id == id);
    if let (Some(from), Some(to)) = (position(id), position(earlier))
        && to < from
    {
        steps[to..=from].rotate_right(1);
    }
}

/// After a boot, the database, controller and router take a moment to respond.
async fn run_wait_steps(
    steps: impl Iterator<Item = &Step>,
    hosts: &[Host],
    options: &Options,
    record: &mut Record,
) -> Result<(), BootstrapError> {
    for step in steps.filter(|step| matches!(step.action, Action::Wait(_))) {
        let context = Context { step: step.id, hosts, options, record, backup: None };
        let waited = actions::perform(&step.action, context).await;
        waited.map_err(|source| BootstrapError::Step { step: step.id, source })?;
    }
    Ok(())
}

/// Whether a bootstrap from this data directory got far enough to accept pushes.
pub fn has_platform(options: &Options) -> Result<bool, BootstrapError> {
    Ok(Record::open(&options.data_dir)?.is_done("gitreceive"))
}
