//! Tests of `commands::cluster::backup::place`.

use cli::internals::cluster_backup_place::{ABANDONED_AFTER, Place, remove_abandoned};
use kit_backup::BackupName;

#[test]
fn only_old_partial_backups_are_removed() {
    let directory = tempfile::tempdir().unwrap();
    let old = std::time::SystemTime::now() - ABANDONED_AFTER * 2;
    let files =
        [".flynn-backup-a.tar.1.partial", "flynn-backup-a.tar", ".flynn-backup-b.tar.2.partial"]
            .map(|name| directory.path().join(name));
    for file in &files[..2] {
        std::fs::File::create(file).unwrap().set_modified(old).unwrap();
    }
    std::fs::write(&files[2], "").unwrap();
    remove_abandoned(directory.path()).unwrap();
    assert_eq!(files.map(|file| file.exists()), [false, true, true]);
}

#[tokio::test]
async fn only_expired_backups_of_this_cluster_are_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let kept = [
        "flynn-backup-2026-01-01_030000.tar",
        "flynn-backup-2026-01-02_030000-bbbbbbbb.tar",
        "flynn-backup-2026-01-04_030000-aaaaaaaa.tar",
        "notes.txt",
    ];
    for name in kept.into_iter().chain(["flynn-backup-2026-01-03_030000-aaaaaaaa.tar.age"]) {
        std::fs::write(directory.path().join(name), "").unwrap();
    }
    let place = Place::new(".", directory.path()).unwrap();
    let new = BackupName::parse(kept[2]).unwrap();
    assert_eq!(place.delete_expired(&new, 1).await.unwrap(), 2);
    let left = place.0.list().await.unwrap();
    let mut left: Vec<_> = left.into_iter().map(|(name, _)| name).collect();
    left.sort();
    assert_eq!(left, kept);
}
