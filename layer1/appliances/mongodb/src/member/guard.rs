//! Keeps one app from exhausting the disk or the file descriptors that all apps share.
//!
//! The primary restricts such an app's user to reading and deleting, until the cause is gone. The disk of every member
//! counts, because each one stores all data.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use appliance_driver::disk::Space;
use serde_json::json;

use super::{META_DISK, Member, meta};
use crate::extjson::{integer, items, text};
use crate::users::{self, DISK_FULL};
use crate::wire;

const INTERVAL: Duration = Duration::from_millis(500);
/// While nothing is wrong, databases are checked after this many intervals.
const IDLE_INTERVALS: u32 = 10;
/// How many bytes of the reserve one database may take.
const ALLOWANCE: i64 = 16 << 20;
/// Each collection and each index is an open file.
const MAX_FILES: i64 = 2000;
const TOO_MANY_FILES: &str = "read-only, because it has more than 2,000 collections and indexes";

/// The value of a member's metadata [`META_DISK`].
pub(super) fn disk_label(volume: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(volume).ok()?;
    match Space::new(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize) {
        Space::Enough => None,
        Space::Little => Some("little".to_owned()),
        Space::Reserve => Some("reserve".to_owned()),
    }
}

fn least_space(member: &Member) -> Space {
    let registry = member.registry.borrow();
    let spaces = registry.instances.iter().map(|instance| match meta(instance, META_DISK) {
        "reserve" => Space::Reserve,
        "little" => Space::Little,
        _ => Space::Enough,
    });
    spaces.max().unwrap_or(Space::Enough)
}

/// Checks the databases while this member is the primary, and never returns.
pub(super) async fn run(member: &Member) {
    let (mut baselines, mut idle, mut connection) = (BTreeMap::new(), 0, None);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let space = least_space(member);
        idle = (idle + 1) % IDLE_INTERVALS;
        let is_due = idle == 0
            || space == Space::Reserve
            || (space == Space::Enough && !baselines.is_empty());
        if !is_due || !member.status.borrow().database.read_write {
            continue;
        }
        let checked = async {
            let mut open = match connection.take() {
                Some(open) => open,
                None => member.connect_local().await?,
            };
            check(&mut open, space, &mut baselines).await.map(|()| open)
        };
        match checked.await {
            Ok(open) => connection = Some(open),
            Err(error) => tracing::debug!(%error, "cannot check the sizes of databases"),
        }
    }
}

/// `baselines` has the size of each database when the reserve was reached.
async fn check(
    connection: &mut wire::Connection,
    space: Space,
    baselines: &mut BTreeMap<String, i64>,
) -> Result<(), wire::Error> {
    if space == Space::Enough {
        baselines.clear();
    }
    let all = connection.admin(json!({"usersInfo": {"forAllDBs": true}})).await?;
    for user in items(&all["users"]) {
        // Restricting a read-only login would give it the roles of an owner.
        if user["db"] == "admin" || text(&user["user"]).ends_with(users::READER) {
            continue;
        }
        let database = text(&user["db"]);
        let stats = connection.run(database, json!({"dbStats": 1})).await?;
        let sum =
            |names: [&str; 2]| names.iter().filter_map(|name| integer(&stats[name])).sum::<i64>();
        let size = sum(["dataSize", "indexSize"]);
        let baseline = match space {
            Space::Reserve => *baselines.entry(database.to_owned()).or_insert(size),
            Space::Enough | Space::Little => size,
        };
        let current = users::restriction(user);
        let reason = restriction(current, space, size - baseline, sum(["collections", "indexes"]));
        let name = text(&user["user"]);
        // A restore or a move may have locked the user out since the list was read.
        if reason != current
            && users::current_restriction(connection, database, name).await?.as_deref() == current
        {
            tracing::warn!(database, "a database is now {}", reason.unwrap_or("writable again"));
            users::restrict(connection, database, name, reason).await?;
        }
    }
    Ok(())
}

fn restriction(
    current: Option<&str>,
    space: Space,
    growth: i64,
    files: i64,
) -> Option<&'static str> {
    if let Some(lock) =
        [users::LOCKED_OUT, users::MOVING].into_iter().find(|it| current == Some(*it))
    {
        return Some(lock);
    }
    if space != Space::Enough && (current == Some(DISK_FULL) || growth > ALLOWANCE) {
        return Some(DISK_FULL);
    }
    (files > MAX_FILES).then_some(TOO_MANY_FILES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restriction_lasts_until_its_cause_is_gone() {
        for (current, space, growth, files, expected) in [
            (None, Space::Reserve, ALLOWANCE, MAX_FILES, None),
            (None, Space::Reserve, ALLOWANCE + 1, 0, Some(DISK_FULL)),
            (Some(DISK_FULL), Space::Little, 0, 0, Some(DISK_FULL)),
            (Some(DISK_FULL), Space::Enough, 0, 0, None),
            (None, Space::Enough, 0, MAX_FILES + 1, Some(TOO_MANY_FILES)),
            (Some(TOO_MANY_FILES), Space::Reserve, 0, MAX_FILES, None),
            (Some(users::LOCKED_OUT), Space::Enough, 0, 0, Some(users::LOCKED_OUT)),
            (Some(users::MOVING), Space::Enough, 0, 0, Some(users::MOVING)),
            (Some(users::MOVING), Space::Reserve, ALLOWANCE + 1, 0, Some(users::MOVING)),
        ] {
            assert_eq!(restriction(current, space, growth, files), expected);
        }
    }
}
