//! Keeps the scratch disk of an app's last Dockerfile build for its next one (ADR 69).
//!
//! A cache is an unmounted image, `APP.img`. A job takes it by renaming it, and from then on it is an ordinary scratch
//! disk. So no two jobs share one, and whatever interrupts a build or the daemon only loses it.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use host_api::{Job, Profile};
use host_image::Watermark;
use kit_atomic_file::unless_missing;
use kit_ids::AppId;

use crate::disk_reserve::space;
use crate::host::{Host, app_of};
use crate::jobs::Phase;

/// The caches' directory in the data directory.
pub(crate) const DIRECTORY: &str = "build-caches";
/// The directory of a scratch disk that holds a build's images. Nothing else is kept.
pub(crate) const IMAGES: &str = "images";
/// The file in [`IMAGES`] with which a build states that the rest is consistent and has no credentials.
const KEEP: &str = "keep";
/// Metadata of a job that requests its app's cache.
const META_CACHE: &str = "gitreceive.cache";

const MAX_AGE: Duration = Duration::from_secs(14 * 24 * 3600);
/// The percentage of the disk that all caches may use.
const MAX_PERCENT: u64 = 20;
/// With this much free space, even a large disk is not short of it.
const AMPLE_SPACE: u64 = 20 << 30;
/// Short, because a job can write much in a second.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);
/// How long a build waits for the cache of one that has just exited.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

fn path(host: &Host, app: &AppId) -> PathBuf {
    host.config.data_dir.join(DIRECTORY).join(format!("{app}.img"))
}

/// The app whose cache the job uses.
fn owner(job: &Job) -> Option<AppId> {
    app_of(job).filter(|_| job.profiles.contains(&Profile::Build) && job.meta(META_CACHE).is_some())
}

/// Where the job's cache is, if it exists. Waits for caches of its app that are being saved.
pub(crate) async fn locate(host: &Host, job: &Job) -> Option<PathBuf> {
    let app = owner(job)?;
    for record in host.jobs.list().await {
        if record.active.status.has_ended()
            && owner(&record.active.job).as_ref() == Some(&app)
            && let Some(mut phase) = host.jobs.phase(&record.active.job.id).await
        {
            let cleaned = phase.wait_for(|phase| *phase == Phase::Cleaned);
            drop(tokio::time::timeout(SAVE_TIMEOUT, cleaned).await);
        }
    }
    Some(path(host, &app))
}

/// Saves the scratch disk of a job whose processes have exited, if the job requested that.
pub(crate) async fn save(host: &Host, job: &Job) {
    let Some(app) = owner(job) else { return };
    let marker = host.scratch.mount_point(&job.id).join(IMAGES).join(KEEP);
    if fs::symlink_metadata(marker).is_ok()
        && let Err(error) = host.scratch.save(&job.id, IMAGES, path(host, &app)).await
    {
        let error = kit_diagnostics::with_causes(&error);
        tracing::warn!(job = %job.id, error, "cannot save the build cache");
    }
}

/// Removes an app's cache; a missing one is no error.
pub(crate) async fn remove(host: &Host, app: &AppId) -> io::Result<()> {
    unless_missing(tokio::fs::remove_file(path(host, app)).await)
}

/// Keeps the caches within their limits for as long as the daemon runs.
pub(crate) async fn keep_evicting(host: Arc<Host>) {
    loop {
        kit_tasks::tick(EVICTION_INTERVAL).await;
        let directory = host.config.data_dir.join(DIRECTORY);
        if !directory.exists() {
            continue;
        }
        drop(tokio::task::spawn_blocking(move || evict(&directory)).await);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Cache {
    path: PathBuf,
    size: u64,
    age: Duration,
}

fn evict(directory: &Path) {
    let (Ok(entries), Some(space)) = (fs::read_dir(directory), space(directory)) else { return };
    let caches = entries.flatten().filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        let age = SystemTime::now().duration_since(metadata.modified().ok()?).unwrap_or_default();
        Some(Cache { path: entry.path(), size: metadata.blocks() * 512, age })
    });
    for cache in select_evictions(caches.collect(), space) {
        let path = cache.path.display();
        match unless_missing(fs::remove_file(&cache.path)) {
            Ok(()) => tracing::info!(%path, bytes = cache.size, "evicted a build cache"),
            Err(error) => tracing::warn!(%path, %error, "cannot evict a build cache"),
        }
    }
}

/// The most recently used caches that fit the limit and leave enough free space stay; the others are returned.
fn select_evictions(mut caches: Vec<Cache>, (free, total): (u64, u64)) -> Vec<Cache> {
    let used: u64 = caches.iter().map(|cache| cache.size).sum();
    let kept_free = (total / 100 * u64::from(Watermark::default().low)).min(AMPLE_SPACE);
    let mut budget = (free + used).saturating_sub(kept_free).min(total / 100 * MAX_PERCENT);
    caches.sort_by_key(|cache| cache.age);
    caches.retain(|cache| {
        let stays = cache.age < MAX_AGE && cache.size <= budget;
        if stays {
            budget -= cache.size;
        }
        !stays
    });
    caches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_are_evicted_by_age_total_size_and_free_space() {
        // Caches by their size and age in days, the free and total space, and the ages of the evicted ones.
        for (caches, (free, total), want) in [
            (&[(5, 1), (5, 13)][..], (50, 100), &[][..]),
            (&[(1, 1), (1, 14)], (50, 100), &[14]),
            (&[(8, 3), (8, 1), (8, 2)], (50, 100), &[3]),
            (&[(21, 1), (8, 2)], (50, 100), &[1]),
            (&[(5, 1), (5, 2)], (14, 100), &[2]),
            (&[(5, 1), (5, 2)], (1, 100), &[1, 2]),
            (&[(5, 1), (5, 2)], (21, 1000), &[]),
        ] {
            let cache = |(size, days): &(u64, u64)| Cache {
                path: PathBuf::new(),
                size: size << 30,
                age: Duration::from_secs(days * 86_400),
            };
            let evicted =
                select_evictions(caches.iter().map(cache).collect(), (free << 30, total << 30));
            let days: Vec<u64> = evicted.iter().map(|cache| cache.age.as_secs() / 86_400).collect();
            assert_eq!(days, want, "{caches:?} with {free} free");
        }
    }

    #[test]
    fn caches_are_removed_when_other_files_fill_the_disk() {
        let disk = tempfile::tempdir().unwrap();
        let flags = rustix::mount::MountFlags::empty();
        rustix::mount::mount("tmpfs", disk.path(), "tmpfs", flags, c"size=10m").unwrap();
        let caches = disk.path().join(DIRECTORY);
        fs::create_dir(&caches).unwrap();
        fs::write(caches.join("app.img"), vec![1; 1 << 20]).unwrap();
        let stays = [5 << 20, 9 << 20].map(|size| {
            fs::write(disk.path().join("volume"), vec![1; size]).unwrap();
            evict(&caches);
            caches.join("app.img").exists()
        });
        rustix::mount::unmount(disk.path(), rustix::mount::UnmountFlags::DETACH).unwrap();
        assert_eq!(stays, [true, false]);
    }

    #[test]
    fn only_builds_that_request_it_get_their_apps_cache() {
        let app = "11111111-1111-4111-8111-111111111111";
        let mut job = Job::new("host1-a".parse().unwrap());
        job.metadata.insert("flynn-controller.app".to_owned(), app.to_owned());
        job.profiles = vec![Profile::Build];
        assert_eq!(owner(&job), None);
        job.metadata.insert(META_CACHE.to_owned(), "another-app".to_owned());
        assert_eq!(owner(&job), Some(app.parse().unwrap()));
        job.profiles.clear();
        assert_eq!(owner(&job), None);
    }
}
