//! Finds the data that a service's next release would no longer reach, or would delete. A person has to confirm that.

use std::collections::BTreeSet;

use compose_plan::Desired;
use controller_api::{ComposeAction, ComposePlan, Release, Risk, VolumeReq};
use kit_pg::GenericClient;

use super::consents;
use super::databases::Use;
use super::project::Members;
use super::release::{NewRelease, PROCESS_TYPE};
use super::source::{self, message};
use crate::apps::releases::copied_files;
use crate::error::Result;
use crate::store;
use crate::store::compose::operations::Order;

/// Adds a loss to the plan, and refuses it without consent.
pub(super) fn report(
    order: &Order,
    plan: &mut ComposePlan,
    (service, app): (&str, &str),
    text: &str,
) {
    if order.target.is_images_only() {
        return;
    }
    plan.detached.push(message(service, text));
    if order.may_detach.contains(service) {
        return;
    }
    let consent = consents::require(plan, app, Risk::DetachData);
    if !order.allow_detach {
        let text = format!("{text}. Confirm that in a terminal, or pass --allow-detach. {consent}");
        plan.refusals.push(message(service, text));
    }
}

/// Keeps the order from deleting files in writable directories without consent.
///
/// The files that `up` lacks may be data that git ignores. A refusal would block every push from then on, so they stay
/// in the target. A rollback is refused instead, because it would not return to its revision with them.
pub(super) async fn protect_files(
    db: &impl GenericClient,
    members: &Members,
    order: &mut Order,
    plan: &mut ComposePlan,
) -> Result<()> {
    let all = source::stored(members);
    // A service that has left the project keeps its last definition, which may be outdated.
    let mut active = all.clone();
    active.services.retain(|name, _| members.get(name).is_some_and(|it| !it.state.is_orphan));
    let revisions = revisions_with_data(db, members, &all, &order.target.desired).await?;
    let earlier = Vec::from_iter([&active, &all].into_iter().chain(&revisions));
    for name in order.target.desired.order.clone() {
        let is_included = order.target.includes(&name);
        let service = order.target.desired.services.get_mut(&name).filter(|_| is_included);
        let Some(service) = service else { continue };
        let dropped = compose_plan::dropped_files(service, &earlier);
        if dropped.files.is_empty() {
            continue;
        }
        let paths = copied_files::list(&Vec::from_iter(dropped.files.keys().cloned()));
        if order.action == ComposeAction::Up && !order.allow_detach && dropped.keep_in(service) {
            let text = format!(
                "these files are missing from the project, and are kept in their volume: {paths} \
                 (hint: to delete them, run `flynn compose up --allow-detach`)"
            );
            plan.notes.push(message(&name, text));
        } else {
            let text = format!("these files are deleted, unless a job has changed them: {paths}");
            let app = members.get(&name).map_or(&service.app, |member| &member.app.name).clone();
            report(order, plan, (&name, &app), &text);
        }
    }
    Ok(())
}

/// The revisions with the mounts of volumes that still exist. They are needed only if a volume is mounted again.
async fn revisions_with_data(
    db: &impl GenericClient,
    members: &Members,
    stored: &Desired,
    desired: &Desired,
) -> Result<Vec<Desired>> {
    let written = |desired: &Desired| {
        let mounts = desired.services.values().flat_map(|it| it.mounts.values());
        BTreeSet::from_iter(mounts.filter(|it| !it.read_only).map(|it| it.volume.clone()))
    };
    let added = &written(desired) - &written(stored);
    let Some(member) = members.values().next().filter(|_| !added.is_empty()) else {
        return Ok(Vec::new());
    };
    let ids = Vec::from_iter(members.values().map(|it| it.id.clone()));
    let existing = store::volumes::shared_of(db, &ids).await?;
    let mut revisions = store::compose::desired_states(db, &member.group).await?;
    for service in revisions.iter_mut().flat_map(|it| it.services.values_mut()) {
        service.mounts.retain(|_, mount| existing.iter().any(|it| it.name == mount.volume));
    }
    Ok(revisions)
}

/// A sentence for each volume and database. Data that only moves to another path or service is not detached.
pub(super) async fn find(
    db: &impl GenericClient,
    NewRelease { members, member, desired, service, difference, .. }: &NewRelease<'_>,
    release: &Release,
) -> Result<Vec<String>> {
    let mut found = Vec::new();
    let ids = Vec::from_iter(members.values().map(|it| it.id.clone()));
    let shared = store::volumes::shared_of(db, &ids).await?;
    let volume = |request: &VolumeReq| request.find_shared(&member.id, PROCESS_TYPE, &shared);
    let mounts =
        Vec::from_iter(release.processes.get(PROCESS_TYPE).into_iter().flat_map(|it| &it.volumes));
    for before in
        difference.current.processes.get(PROCESS_TYPE).into_iter().flat_map(|it| &it.volumes)
    {
        let Some(old) = volume(before) else { continue };
        let (path, name) = (&before.path, &old.name);
        match mounts.iter().find(|it| it.path == *path) {
            _ if mounts.iter().any(|it| volume(it) == Some(old)) => {}
            Some(other) if other.is_shared() => found.push(format!(
                "{path} gets the volume {} instead of {name}, whose data is kept but not copied",
                other.name
            )),
            None if desired.volumes.contains_key(name) => {}
            Some(_) | None => {
                found.push(format!("{path} loses the volume {name}, whose data is kept"))
            }
        }
    }
    for name in member
        .state
        .deployed
        .iter()
        .flat_map(|it| it.service.databases.difference(&service.databases))
    {
        let exists = members.get(name).is_some_and(|it| it.database.is_some());
        let is_replaced = difference.databases.values().any(|it| *it == Use::Former);
        if exists && (is_replaced || !desired.databases.contains_key(name)) {
            found.push(format!("it loses the database {name}, whose data is kept"));
        }
    }
    for (name, _) in
        difference.databases.iter().filter(|(_, it)| difference.overwrite && **it == Use::Other)
    {
        found.push(format!("it gets the database {name} instead of the one that it uses now"));
    }
    Ok(found)
}
