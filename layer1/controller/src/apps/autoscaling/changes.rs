//! Carries out scaling decisions. The change, its entry in the history and its line in the log are one transaction.
//!
//! They create no scale request, which would cancel one that a user is waiting for. Schedulers learn of them through a
//! `scale` event with the member `decision`.

use autoscaler::{Decision, Reason, SCALE_DOWN_DELAY, WakeReason};
use controller_api::{DeprecatedScale, EventType, ResourceKind, ScalingDecision, format_duration};
use kit_ids::AppId;
use kit_pg::Pool;

use crate::apps::quotas;
use crate::error::Result;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::scaling::Process;

/// Wakes these process types of a locked app, or all, and restarts their idle time. Returns those that were asleep.
pub(crate) async fn wake(
    change: &mut Change<'_>,
    app: &AppId,
    names: Option<&[String]>,
    reason: &str,
) -> Result<Vec<String>> {
    let mut woken = Vec::new();
    for process in store::scaling::processes(change.tx(), Some(app)).await? {
        if names.is_some_and(|names| !names.contains(&process.name)) {
            continue;
        }
        store::scaling::set_sleeping(change, &process, false).await?;
        if process.is_asleep() {
            let count = process.state.count;
            record(change, &process, (0, count), count, reason.to_owned()).await?;
            woken.push(process.name);
        }
    }
    Ok(woken)
}

/// The sleeping process types of an app.
pub(crate) async fn asleep(change: &Change<'_>, app: &AppId) -> Result<Vec<Process>> {
    let mut processes = store::scaling::processes(change.tx(), Some(app)).await?;
    processes.retain(Process::is_asleep);
    Ok(processes)
}

/// Keeps the current release from starting process types that a new deployment has just woken. The deployment has
/// their counts, and gives them back to this release if it fails. Routers hold requests meanwhile.
pub(crate) async fn keep_stopped(change: &Change<'_>, processes: &[Process]) -> Result<()> {
    for process in processes {
        let Process { app, name, release: Some(release), .. } = process else { continue };
        store::formations::lock(change, app, release.as_str()).await?;
        let found = store::formations::find(change.tx(), app, release.as_str()).await?;
        let Some(mut formation) = found else { continue };
        formation.processes.get_or_insert_default().insert(name.clone(), 0);
        store::formations::upsert(change, app, release.as_str(), &formation).await?;
    }
    Ok(())
}

/// Wakes a process type. Several workers may do so at once. `request` describes the first one that waits.
pub(crate) async fn wake_for(
    pool: &Pool,
    app: &AppId,
    name: &str,
    reason: WakeReason,
    request: Option<String>,
) -> Result<()> {
    let request = request.map(|request| format!(" ({request})")).unwrap_or_default();
    let reason = match reason {
        WakeReason::Requests { waiting: 0 } => "a request has arrived".to_owned(),
        WakeReason::Requests { waiting: 1 } => format!("1 request is waiting{request}"),
        WakeReason::Requests { waiting } => format!("{waiting} requests are waiting{request}"),
        WakeReason::Deployment => "the app is being deployed".to_owned(),
        WakeReason::Policy => "requests could no longer wake it".to_owned(),
    };
    let mut client = pool.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::apps::lock(&change, app).await?;
    wake(&mut change, app, Some(&[name.to_owned()]), &reason).await?;
    Ok(change.commit().await?)
}

/// Carries out a decision about `seen`, unless a user or another worker has changed the process type since.
pub(crate) async fn apply(
    pool: &Pool,
    seen: &Process,
    decision: Decision,
    request: Option<String>,
) -> Result<()> {
    if let Decision::Wake(reason) = decision {
        return wake_for(pool, &seen.app, &seen.name, reason, request).await;
    }
    let mut client = pool.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let Some(process) = lock(&change, seen).await? else { return Ok(()) };
    let from = process.state.count;
    if process.state.is_deploying || from != seen.state.count {
        return Ok(());
    }
    match decision {
        Decision::Sleep { after, count } => {
            let can_wake =
                process.effective_policy().sleep_after.is_some() && process.held == process.routed;
            if !can_wake {
                return Ok(());
            }
            store::scaling::set_sleeping(&change, &process, true).await?;
            let reason = format!("no requests for {}", format_duration(after));
            record(&mut change, &process, (from, 0), count, reason).await?;
        }
        Decision::Scale { to: wanted, reason } => {
            let to = within_quota(&change, &process, wanted).await?;
            if to == from && store::scaling::has_stayed(change.tx(), &process).await? {
                return Ok(());
            }
            let mut reason = describe(reason, wanted);
            if to < wanted {
                reason += &format!("; the team's memory quota does not allow {wanted} jobs");
            }
            record(&mut change, &process, (from, to), to, reason).await?;
        }
        Decision::Wake(_) => {}
    }
    Ok(change.commit().await?)
}

/// Tells the routers whose requests to hold.
pub(crate) async fn update_routes(pool: &Pool, seen: &Process) -> Result<()> {
    let mut client = pool.client().await?;
    let mut change = Change::begin(&mut client).await?;
    store::routes::lock(&change).await?;
    let Some(process) = lock(&change, seen).await? else { return Ok(()) };
    if process.services_to_hold() != process.held {
        store::scaling::set_held(&mut change, &process, process.services_to_hold()).await?;
    }
    Ok(change.commit().await?)
}

/// Reads the process type again. `None` if its policy or release has changed, or it has slept or woken.
async fn lock(change: &Change<'_>, seen: &Process) -> Result<Option<Process>> {
    store::apps::lock(change, &seen.app).await?;
    if let Some(release) = &seen.release {
        store::formations::lock(change, &seen.app, release.as_str()).await?;
    }
    let all = store::scaling::processes(change.tx(), Some(&seen.app)).await?;
    let is_same = |it: &Process| {
        it.name == seen.name && it.active_at == seen.active_at && it.release == seen.release
    };
    Ok(all.into_iter().find(is_same))
}

/// The highest count up to `wanted` that the team has the memory for.
async fn within_quota(change: &Change<'_>, process: &Process, wanted: u32) -> Result<u32> {
    let count = process.state.count;
    if wanted <= count {
        return Ok(wanted);
    }
    let Some(free) = quotas::free_memory(change, &process.app).await? else { return Ok(wanted) };
    let resources = process.definition.as_ref().map(|it| it.resources.clone()).unwrap_or_default();
    let per_job = controller_api::with_defaults(resources).get(ResourceKind::Memory).limit;
    let added = free / per_job.unwrap_or(0).max(1).unsigned_abs();
    Ok(wanted.min(count.saturating_add(added.try_into().unwrap_or(u32::MAX))))
}

fn describe(reason: Reason, wanted: u32) -> String {
    match reason {
        Reason::BelowMinimum => format!("the minimum is {wanted}"),
        Reason::AboveMaximum => format!("the maximum is {wanted}"),
        Reason::Requests { per_job, target, window } => format!(
            "{per_job:.1} concurrent requests per job over {}, and the target is {target}",
            format_duration(window)
        ),
        Reason::Cpu { percent, target, window } => {
            format!(
                "{percent:.0}% CPU per job over {}, and the target is {target}%",
                format_duration(window)
            )
        }
        Reason::LowLoad => {
            format!("fewer jobs were enough for the last {}", format_duration(SCALE_DOWN_DELAY))
        }
    }
}

/// Stores `count` in the formation, and announces that the number of jobs changes `from` one `to` another.
async fn record(
    change: &mut Change<'_>,
    process: &Process,
    (from, to): (u32, u32),
    count: u32,
    reason: String,
) -> Result<()> {
    #[derive(serde::Serialize)]
    struct Data {
        #[serde(flatten)]
        scale: DeprecatedScale,
        decision: String,
    }
    let Process { app, name, release: Some(release), .. } = process else { return Ok(()) };
    store::formations::lock(change, app, release.as_str()).await?;
    let Some(mut formation) = store::formations::find(change.tx(), app, release.as_str()).await?
    else {
        return Ok(());
    };
    let counts = formation.processes.take().unwrap_or_default();
    let with = |count: u32| counts.clone().into_iter().chain([(name.clone(), count)]).collect();
    let scale = DeprecatedScale {
        prev_processes: with(from),
        processes: with(to),
        release: Some(release.clone()),
    };
    formation.processes = Some(with(count));
    if from != to {
        store::formations::upsert(change, app, release.as_str(), &formation).await?;
    }
    let decision = ScalingDecision {
        process_type: name.clone(),
        from,
        to,
        reason,
        ..ScalingDecision::default()
    };
    store::scaling::add_decision(change, app, &decision).await?;
    let data = Data { scale, decision: decision.to_string() };
    change.announce(Some(app), EventType::Scale, format!("{app}:{release}"), Op::Other, &data)
}
