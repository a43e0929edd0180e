//! Where backups are collected under names with their time: a folder or a bucket.

use std::path::Path;

use chrono::{DateTime, NaiveDateTime, Utc};
use kit_storage::Storage;

use super::name_of;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::render::{Table, show_size};

const END: &str = ".tar";
/// What follows the name of an encrypted backup.
pub(super) const ENCRYPTED: &str = ".age";

pub(super) struct Place(pub(super) Storage);

impl Place {
    /// A folder, or a bucket written as `s3://BUCKET/PREFIX`.
    pub(super) fn new(text: &str, directory: &Path) -> Result<Self, Failure> {
        Ok(Self(Storage::new(text, directory, |name| std::env::var(name).ok())?))
    }

    /// Names and sizes of the backups, the oldest first. Other files are left out.
    async fn backups(&self) -> Result<Vec<(String, u64)>, Failure> {
        let mut found = self.0.list().await?;
        found.retain(|(name, _)| is_backup(name));
        found.sort_unstable();
        Ok(found)
    }

    /// Deletes the oldest backups.
    pub(super) async fn delete_all_but(&self, count: usize) -> Outcome {
        let found = self.backups().await?;
        for (name, _) in &found[..found.len().saturating_sub(count)] {
            self.0.delete(name).await?;
        }
        Ok(())
    }

    pub(super) async fn print(&self, context: &mut Context<'_>) -> Outcome {
        let mut table = Table::with_header(&["NAME", "SIZE"]);
        for (name, size) in self.backups().await? {
            table.row([name, show_size(i64::try_from(size).unwrap_or(i64::MAX))]);
        }
        context.print(&table.render())
    }
}

/// The name of a backup's file.
pub(super) fn file_name(time: DateTime<Utc>) -> String {
    name_of(time) + END
}

fn is_backup(name: &str) -> bool {
    let name = name.strip_suffix(ENCRYPTED).unwrap_or(name);
    let time = name.strip_suffix(END).and_then(|name| name.strip_prefix("flynn-backup-"));
    time.is_some_and(|time| NaiveDateTime::parse_from_str(time, "%Y-%m-%d_%H%M%S").is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_newest_backups_and_all_other_files_are_kept() {
        let folder = tempfile::tempdir().unwrap();
        for day in 1..=4 {
            let time = DateTime::from_timestamp(day * 86_400, 0).unwrap();
            std::fs::write(folder.path().join(file_name(time)), "").unwrap();
        }
        let others = ["flynn-backup-1970-01-01_000000.tar.gz", "flynn-backup-old.tar", "notes.txt"];
        for other in others {
            std::fs::write(folder.path().join(other), "").unwrap();
        }
        let place = Place::new(".", folder.path()).unwrap();
        place.delete_all_but(2).await.unwrap();
        place.delete_all_but(9).await.unwrap();
        let names = |found: Vec<(String, u64)>| -> Vec<_> {
            found.into_iter().map(|(name, _)| name).collect()
        };
        let kept = ["flynn-backup-1970-01-04_000000.tar", "flynn-backup-1970-01-05_000000.tar"];
        assert_eq!(names(place.backups().await.unwrap()), kept);
        let all = names(place.0.list().await.unwrap());
        assert!(others.iter().all(|other| all.iter().any(|name| name == other)), "{all:?}");
    }
}
