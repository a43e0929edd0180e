//! The directory or bucket that stores backups under timestamped names.

use std::io;
use std::path::Path;
use std::time::Duration;

use kit_backup::{BackupName, expired_backups};
use kit_storage::Storage;
use kit_terminal::Table;
use serde_json::json;

use crate::context::Context;
use crate::error::Result;
use crate::render::binary_size;

/// A partial file that has not been written for this long belongs to a command that was killed.
pub const ABANDONED_AFTER: Duration = Duration::from_secs(6 * 60 * 60);

#[derive(Debug)]
pub struct Place(pub Storage);

impl Place {
    /// A directory, or a bucket written as `s3://BUCKET/PREFIX`.
    pub fn new(text: &str, directory: &Path) -> Result<Self> {
        Ok(Self(Storage::new(text, directory, |name| std::env::var(name).ok())?))
    }

    /// Names and sizes of the backups, the oldest first. Other files are ignored.
    async fn backups(&self) -> Result<Vec<(BackupName, u64)>> {
        let files = self.0.list().await?.into_iter();
        let mut found: Vec<_> =
            files.filter_map(|(name, size)| Some((BackupName::parse(&name)?, size))).collect();
        found.sort_by_key(|(name, _)| name.time);
        Ok(found)
    }

    /// Deletes the expired backups of `new`'s cluster. Returns the number of backups that belong to other clusters or
    /// do not name one.
    pub async fn delete_expired(&self, new: &BackupName, keep: usize) -> Result<usize> {
        let stored: Vec<_> = self.backups().await?.into_iter().map(|(name, _)| name).collect();
        for name in expired_backups(&stored, new, keep) {
            self.0.delete(&name.file_name()).await?;
        }
        Ok(stored.iter().filter(|name| name.cluster != new.cluster).count())
    }

    pub(super) async fn print(&self, json: bool, context: &mut Context<'_>) -> Result<()> {
        let backups = self.backups().await?.into_iter();
        if json {
            let listed =
                backups.map(|(name, size)| json!({"name": name.file_name(), "size": size}));
            return context.json(&listed.collect::<Vec<_>>());
        }
        let mut table = Table::with_header(&["NAME", "SIZE"]);
        for (name, size) in backups {
            table.row([name.file_name(), binary_size(size)]);
        }
        context.table(&table)
    }
}

/// Deletes the partial files that killed backups left in a directory.
pub fn remove_abandoned(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        let idle = modified.ok().and_then(|time| time.elapsed().ok()).unwrap_or_default();
        if name.starts_with(".flynn-backup-")
            && name.ends_with(".partial")
            && idle > ABANDONED_AFTER
        {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
