//! Recreates the volumes of a backup on the new hosts. This happens before the scheduler starts, so that no job starts
//! without its files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Read};

use bytes::Bytes;
use controller_api::SavedVolume;
use futures_util::{Stream, stream};
use kit_backup::{Backup, BackupError};
use kit_diagnostics::with_causes;
use kit_ids::HostId;
use serde_json::json;

use super::PIECE;
use crate::actions::{ActionError, call};
use crate::cluster::Host;

const RECORDS: &str = include_str!("volumes.sql");

/// The result of restoring volumes.
pub(super) struct Restored {
    /// The script that updates the controller's table of volumes.
    pub(super) records: String,
    /// A message for each volume whose files are missing.
    pub(super) errors: Vec<String>,
}

/// A new host, as it was before any volume was restored in this run.
struct Target<'a> {
    host: &'a Host,
    tags: BTreeMap<String, String>,
    /// An interrupted restore may have created some. A host has an imported volume completely or not at all.
    existing: Vec<String>,
    placed: Vec<&'a SavedVolume>,
}

/// A volume that cannot be restored does not stop the others.
pub(super) async fn restore(backup: &Backup, hosts: &[Host]) -> Result<Restored, ActionError> {
    let volumes: Vec<SavedVolume> = match backup.read(SavedVolume::LIST) {
        // Older versions did not save volumes.
        Err(BackupError::Missing(_)) => {
            return Ok(Restored {
                records: "DELETE FROM volumes;\n".to_owned(),
                errors: Vec::new(),
            });
        }
        list => serde_json::from_slice(&list?)
            .map_err(|_| BackupError::Damaged(SavedVolume::LIST.to_owned()))?,
    };
    let mut targets = Vec::new();
    for host in hosts {
        let action = || format!("listing the tags and volumes of host {}", host.id);
        let tags = host.client.status().await.map_err(call(action()))?.tags;
        let existing = host.client.volumes().await.map_err(call(action()))?;
        let existing = existing.into_iter().map(|volume| volume.id).collect();
        targets.push(Target { host, tags, existing, placed: Vec::new() });
    }
    let mut groups = BTreeMap::<_, Vec<&SavedVolume>>::new();
    let (mut placed, mut errors) = (BTreeMap::new(), Vec::new());
    for saved in &volumes {
        match &saved.error {
            None => groups.entry(saved.group()).or_default().push(saved),
            Some(error) => {
                errors.push(not_restored(saved, &format!("it is not in the backup ({error})")));
            }
        }
    }
    for group in groups.values() {
        match place(backup, group, &mut targets).await {
            Ok(host) => placed.extend(group.iter().map(|saved| (saved.id(), host.clone()))),
            Err(cause) => errors.extend(group.iter().map(|saved| not_restored(saved, &cause))),
        }
    }
    let rows =
        volumes.iter().map(|saved| json!({"id": saved.id(), "host": placed.get(saved.id())}));
    let rows = serde_json::Value::from_iter(rows).to_string().replace('\'', "''");
    let records =
        format!("CREATE TEMPORARY TABLE saved AS SELECT '{rows}'::jsonb AS list;\n{RECORDS}");
    Ok(Restored { records, errors })
}

/// The scheduler places a job by its first volume only, so only that one makes it wait.
fn not_restored(saved: &SavedVolume, cause: &str) -> String {
    let (app, id) = (&saved.app_name, saved.id());
    format!(
        "{saved} was not restored: {cause}. If it is the first volume of its process type, the job waits until you \
         run `flynn -a {app} volume decommission {id}`; otherwise the job starts with an empty volume there"
    )
}

/// Creates a group's volumes on the best host that accepts all of them.
async fn place<'a>(
    backup: &Backup,
    group: &[&'a SavedVolume],
    targets: &mut [Target<'a>],
) -> Result<HostId, String> {
    targets.sort_by_key(|target| target.rank(group));
    let mut refusals = Vec::new();
    for target in targets {
        match target.create(backup, group).await {
            Ok(()) => {
                target.placed.extend(group);
                return Ok(target.host.id.clone());
            }
            Err(cause) => refusals.push(format!("host {}: {cause}", target.host.id)),
        }
    }
    Err(refusals.join("; "))
}

impl Target<'_> {
    fn has(&self, saved: &SavedVolume) -> bool {
        self.existing.iter().any(|id| id == saved.id())
    }

    /// Lower is better: a host that has the volumes already, one with the tags that their jobs need, one without other
    /// jobs of the process type, one with few volumes.
    fn rank(&self, group: &[&SavedVolume]) -> (Reverse<bool>, Reverse<bool>, usize, usize) {
        let has_tags = |saved: &&SavedVolume| {
            saved.tags.iter().all(|(key, value)| self.tags.get(key) == Some(value))
        };
        let is_same_type = |other: &&&SavedVolume| {
            group.iter().any(|saved| {
                saved.volume.app == other.volume.app
                    && saved.volume.job_type == other.volume.job_type
            })
        };
        (
            Reverse(group.iter().any(|saved| self.has(saved))),
            Reverse(group.iter().all(has_tags)),
            self.placed.iter().filter(is_same_type).count(),
            self.placed.len(),
        )
    }

    /// Creates all of the volumes, or none.
    async fn create(&self, backup: &Backup, group: &[&SavedVolume]) -> Result<(), String> {
        let missing: Vec<_> = group.iter().filter(|saved| !self.has(saved)).collect();
        for (count, saved) in missing.iter().enumerate() {
            let Err(mut cause) = self.upload(backup, saved).await else { continue };
            for created in &missing[..count] {
                if let Err(error) = self.host.client.destroy_volume(created.id()).await {
                    cause += &format!(", and volume {} is left there: {error}", created.id());
                }
            }
            return Err(cause);
        }
        Ok(())
    }

    async fn upload(&self, backup: &Backup, saved: &SavedVolume) -> Result<(), String> {
        let archive = backup.stream(&saved.entry()).map_err(|error| with_causes(&error))?;
        let size = saved.volume.size.try_into().unwrap_or_default();
        let created = self.host.client.import_volume(saved.id(), size, chunks(archive)).await;
        created.map(drop).map_err(|error| with_causes(&error))
    }
}

/// Short reads of a local file.
fn chunks(mut input: impl Read) -> impl Stream<Item = io::Result<Bytes>> {
    stream::iter(std::iter::from_fn(move || {
        let mut chunk = Vec::with_capacity(PIECE);
        let read = input.by_ref().take(PIECE as u64).read_to_end(&mut chunk);
        read.map(|length| (length > 0).then(|| chunk.into())).transpose()
    }))
}
