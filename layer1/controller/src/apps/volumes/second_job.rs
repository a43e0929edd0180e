//! Limits a process type to one job while nobody has chosen whether its jobs share a volume. Either guess can lose data:
//! with separate volumes, requests miss stored files, and two database servers damage a shared one.
//!
//! Only a change that adds jobs or such a volume is refused. Apps that already run several jobs keep running.

use controller_api::{App, ProcessCounts, Release, Strategy, UnsafeApp, VolumeName, VolumeReq};
use kit_pg::GenericClient;

use super::inventory::Inventory;
use crate::apps::release_lookup;
use crate::error::{Error, Result};
use crate::store;

/// Refuses to raise a process type's count above one.
pub(crate) async fn check_scale(
    db: &impl GenericClient,
    app: &App,
    release: &Release,
    before: &ProcessCounts,
    after: &ProcessCounts,
) -> Result<()> {
    for (name, request) in limiting(app, release) {
        if count(after, &name) <= count(before, &name).max(1) {
            continue;
        }
        // After a rollback, a request without a name gets the volume that was shared since.
        let inventory = Inventory::read(db, &store::apps::id(app)?).await?;
        if request.is_shared() || inventory.find(&name.process_type, request).is_none() {
            return Err(refusal(app, &name, request));
        }
    }
    Ok(())
}

/// Refuses a release that brings such a volume to a process type with several jobs, or starts several with one. `counts`
/// are those that it would run with, and `runs` says whether the current release has jobs.
pub(crate) async fn check_deployment(
    db: &impl GenericClient,
    app: &App,
    release: &Release,
    counts: &[&ProcessCounts],
    runs: bool,
) -> Result<()> {
    for (name, request) in limiting(app, release) {
        let id = store::apps::id(app)?;
        let has_several = counts.iter().any(|counts| count(counts, &name) > 1);
        if !has_several && !store::volumes::shared::autoscales(db, &id, &name.process_type).await? {
            continue;
        }

        let current = release_lookup::current_or_empty(db, app).await?;
        let is_rollback = release.number < current.number;
        let is_unchanged = name.is_in(&current) && (runs || !has_several || request.is_shared());
        if is_rollback || is_unchanged {
            continue;
        }

        // The jobs had their volumes before an import or a restore, or wrote to their own disks at the image's path.
        let inventory = Inventory::read(db, &id).await?;
        let is_split = inventory.own_at(&name.process_type, &name.path).count() > 1
            || (runs && super::declared::by_image(db, &current).await?.contains(&name.path));
        let was_shared =
            !request.is_shared() && inventory.find(&name.process_type, request).is_some();
        if !is_split && !was_shared {
            return Err(refusal(app, &name, request));
        }
    }
    Ok(())
}

/// The apps that already run several jobs with such a volume, or whose one-off jobs can write to its path in vain.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let found = store::volumes::shared::undecided_with_several_jobs(db).await?;
    let describe = |(app, name, is_shared): (String, VolumeName, bool)| {
        let VolumeName { process_type, path } = &name;
        let problem = if is_shared {
            format!(
                "its jobs share the volume {path}, although the image expects each to have its own"
            )
        } else {
            format!(
                "each {process_type} job has its own volume at {path}, and misses the files of the others"
            )
        };
        UnsafeApp { fix: choices(&app, &name, is_shared), app, problem }
    };
    let mut apps: Vec<UnsafeApp> = found.into_iter().map(describe).collect();

    for (app, name) in store::volumes::shared::undecided_with_commands(db).await? {
        let problem = format!(
            "its schedules and release command run without the volume {name}, and lose what they write there"
        );
        apps.push(UnsafeApp { fix: choices(&app, &name, false), app, problem });
    }
    Ok(apps)
}

/// The volumes that allow only one job. Those of a compose service that have no name in its file are shared so that they
/// outlive jobs, but Docker would give each container its own. Database servers replicate their data.
fn limiting<'a>(app: &App, release: &'a Release) -> Vec<(VolumeName, &'a VolumeReq)> {
    let mut found = Vec::new();
    if app.is_system() || app.strategy == Some(Strategy::Sirenia) {
        return found;
    }
    for (process_type, process) in release.processes.iter().filter(|(_, process)| !process.omni) {
        for request in &process.volumes {
            if request.is_undecided()
                || (compose_plan::is_anonymous(&request.name) && !request.read_only)
            {
                found.push((VolumeName::new(process_type, &request.path), request));
            }
        }
    }
    found
}

fn count(counts: &ProcessCounts, name: &VolumeName) -> u32 {
    counts.get(&name.process_type).copied().unwrap_or(0)
}

fn refusal(app: &App, name: &VolumeName, request: &VolumeReq) -> Error {
    Error::invalid(format!(
        "cannot run more than one {} job until you choose whether they share the volume {}. {}",
        name.process_type,
        name.path,
        choices(&app.name, name, request.is_shared())
    ))
}

fn choices(app: &str, name: &VolumeName, is_of_compose: bool) -> String {
    if is_of_compose {
        return format!(
            "In the compose file, mount a named volume at {} to share it, or a tmpfs to give each job temporary files. \
             Copy existing files with `flynn cp`",
            name.path
        );
    }
    format!(
        "To share it, run `flynn -a {app} volume add {name}`. To give each job its own, run \
         `flynn -a {app} volume add --per-job {name}`. Both keep its files"
    )
}
