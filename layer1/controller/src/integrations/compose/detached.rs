//! Finds the data that a service's next release would no longer reach. A person has to confirm that.

use controller_api::{Release, VolumeReq};
use kit_pg::GenericClient;

use super::databases::Use;
use super::release::{NewRelease, PROCESS_TYPE};
use crate::error::Result;
use crate::store;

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
