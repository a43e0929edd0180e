//! A cluster that runs only layer 0: its bootstrap, new hosts, updates, and the transition to the full platform.

use kit_diagnostics::with_causes;

use super::{BootstrapError, ONLINE_HOSTS, Outcome, emit, emit_check_result, of_one_architecture};
use crate::actions::layer0::{self, META_LAYER0, Mode};
use crate::actions::{self, ActionError, Context};
use crate::cluster::{self, Host};
use crate::coordination::Members;
use crate::options::Options;
use crate::output::{Sink, StepState};
use crate::record::Record;
use crate::steps::{self, Action};

/// The entry of the record while the platform's bootstrap takes layer 0 over.
const TAKEOVER: &str = "layer0-takeover";
const PORTS: &str = "resource-check";

/// Whether the local host is part of a cluster that runs only layer 0.
pub async fn is_layer0(options: &Options) -> bool {
    members(options).await.is_some()
}

/// Starts discoverd and the overlay on the local host if its cluster runs only layer 0. Returns whether it does.
pub async fn join_layer0(options: &Options) -> Result<bool, BootstrapError> {
    let Members { online, .. } = Members::find(options).await?;
    if !layer0::is_alone(&online).await.map_err(failed("discoverd"))? {
        return Ok(false);
    }
    let (record, sink) = (&mut Record::open(&options.data_dir)?, &mut |_: &_| {});
    reconcile(&online, Mode::Join, options, record, sink).await?;
    perform("wait-hosts", &Action::WaitHosts, &online[..1], options, record, sink).await?;
    Ok(true)
}

/// The hosts of the local host's cluster, if that runs only layer 0.
async fn members(options: &Options) -> Option<Members> {
    // The bootstrap of a new platform does not wait for other hosts here.
    if !options.layer0
        && !has_discoverd(&cluster::connect(&options.local_host_url).await.ok()?).await
    {
        return None;
    }
    let members = Members::find(options).await.ok()?;
    layer0::is_alone(&members.online).await.ok()?.then_some(members)
}

async fn has_discoverd(host: &Host) -> bool {
    host.client.status().await.is_ok_and(|status| status.discoverd.is_some())
}

/// Starts layer 0 on new hosts, or on the members of a running cluster that lack it.
pub(super) async fn run(options: &Options, sink: &mut dyn Sink) -> Result<Outcome, BootstrapError> {
    let record = &mut Record::open(&options.data_dir)?;
    if record.is_done("require-env") || record.data::<bool>(TAKEOVER)?.is_some() {
        return Err(failed(ONLINE_HOSTS)(ActionError::HasPlatform));
    }
    emit(sink, ONLINE_HOSTS, "check", StepState::Start, None);
    let hosts = online(options, sink).await.and_then(of_one_architecture);
    emit_check_result(sink, ONLINE_HOSTS, &hosts);
    let hosts = hosts?;
    if !layer0::is_alone(&hosts).await.map_err(failed("discoverd"))? {
        let ports = Action::ResourceCheck(steps::layer0_ports());
        perform(PORTS, &ports, &hosts, options, record, sink).await?;
    }
    reconcile(&hosts, Mode::Start, options, record, sink).await?;
    perform("wait-hosts", &Action::WaitHosts, &hosts, options, record, sink).await?;
    let host_ips = hosts.into_iter().map(|host| host.ip).collect();
    Ok(Outcome { host_ips, cluster_add: None, is_key_retired: false })
}

/// The members of a running cluster, or else the hosts in the options.
async fn online(options: &Options, sink: &mut dyn Sink) -> Result<Vec<Host>, BootstrapError> {
    let Members { online, offline } = Members::find(options).await?;
    if !layer0::is_alone(&online).await.map_err(failed(ONLINE_HOSTS))? {
        for host in &online {
            if has_discoverd(host).await {
                return Err(failed(ONLINE_HOSTS)(ActionError::HasPlatform));
            }
        }
        options.check(&[])?;
    } else if options.peer_ips.is_empty() {
        for ip in offline {
            let text = format!("skipping host {ip}, which is not responding");
            emit(sink, ONLINE_HOSTS, "check", StepState::Info, Some(text.into()));
        }
        return Ok(online);
    } else {
        // The listed hosts may all be new, and need the settings of the others.
        let (urls, wanted) = (options.host_urls(), options.hosts_wanted());
        let mut listed = cluster::online(&urls, wanted, options.timeout).await?;
        listed.retain(|host| online.iter().all(|known| known.id != host.id));
        return Ok([online, listed].concat());
    }
    Ok(cluster::online(&options.host_urls(), options.hosts_wanted(), options.timeout).await?)
}

/// If layer 0 is running alone, completes the first steps of the platform's bootstrap with its jobs, and puts all its
/// hosts into the options.
pub(super) async fn take_over(
    options: &mut Options,
    record: &mut Record,
    sink: &mut dyn Sink,
) -> Result<(), BootstrapError> {
    let members = match record.data::<bool>(TAKEOVER)? {
        Some(_) => Some(Members::find(options).await?),
        None if record.is_done(PORTS) => None,
        None => members(options).await,
    };
    let Some(Members { online, offline }) = members else { return Ok(()) };
    if options.from_backup.is_some() {
        return Err(failed("backup")(ActionError::RestoreOnLayer0));
    }
    if online.len() + offline.len() > 1 {
        let ips = online.into_iter().map(|host| host.ip).chain(offline);
        options.peer_ips = ips.filter_map(|ip| ip.parse().ok()).collect();
        options.min_hosts = options.min_hosts.max(Some(options.peer_ips.len()));
    }
    if record.is_done(PORTS) {
        return Ok(());
    }
    super::check(&steps::all(), options)?;
    let (urls, wanted) = (options.host_urls(), options.hosts_wanted());
    let hosts = of_one_architecture(cluster::online(&urls, wanted, options.timeout).await?)?;
    let domain = Action::RequireEnv(vec!["CLUSTER_DOMAIN"]);
    perform("require-env", &domain, &hosts, options, record, sink).await?;
    let ports = Action::ResourceCheck(vec![steps::http_port(), steps::https_port()]);
    perform(PORTS, &ports, &hosts, options, record, sink).await?;
    record.store(TAKEOVER, &true)?;
    reconcile(&hosts, Mode::AddPlatform, options, record, sink).await?;
    Ok(["discoverd", "flannel", PORTS].into_iter().try_for_each(|step| record.finish(step))?)
}

/// Returns the components whose jobs were missing or outdated.
pub(super) async fn reconcile(
    hosts: &[Host],
    mode: Mode,
    options: &Options,
    record: &mut Record,
    sink: &mut dyn Sink,
) -> Result<Vec<String>, BootstrapError> {
    let mut changed = Vec::new();
    for step in steps::layer0() {
        let Action::RunApp(mut spec) = step.action else { continue };
        if step.id == "discoverd" && mode != Mode::AddPlatform {
            spec.meta.insert(META_LAYER0.to_owned(), "true".to_owned());
        }
        let is_update = matches!(mode, Mode::Update | Mode::Check);
        let action = if is_update { "update" } else { "run-app" };
        if !is_update {
            emit(sink, step.id, action, StepState::Start, None);
        }
        let mut context = Context { step: step.id, hosts, options, record, backup: None };
        let result = layer0::reconcile(&spec, mode, &mut context).await;
        let has_changed = result.map_err(|error| report(step.id, action, error, sink))?;
        let text = (has_changed && mode == Mode::Update).then(|| "updated".into());
        emit(sink, step.id, action, StepState::Done, text);
        changed.extend(has_changed.then(|| step.id.to_owned()));
    }
    Ok(changed)
}

/// Runs a step without recording it, because its result depends on the current hosts.
async fn perform(
    id: &'static str,
    action: &Action,
    hosts: &[Host],
    options: &Options,
    record: &mut Record,
    sink: &mut dyn Sink,
) -> Result<(), BootstrapError> {
    emit(sink, id, action.name(), StepState::Start, None);
    let context = Context { step: id, hosts, options, record, backup: None };
    let result = actions::perform(action, context).await;
    result.map_err(|error| report(id, action.name(), error, sink))?;
    emit(sink, id, action.name(), StepState::Done, None);
    Ok(())
}

fn report(
    step: &'static str,
    action: &str,
    source: ActionError,
    sink: &mut dyn Sink,
) -> BootstrapError {
    emit(sink, step, action, StepState::Error, Some(with_causes(&source).into()));
    failed(step)(source)
}

fn failed(step: &'static str) -> impl FnOnce(ActionError) -> BootstrapError {
    move |source| BootstrapError::Step { step, source }
}
