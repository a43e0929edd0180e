//! Adds the VOLUMEs of an app's first image to its HTTP process type. Later images add none, so a volume that a user
//! removed stays removed.

use controller_api::{Artifact, ProcessType, Release, VolumeReq};
use kit_oci::ImageFacts;

/// Temporary and kernel directories, which never become volumes.
const TEMPORARY: [&str; 8] =
    ["/dev", "/proc", "/run", "/sys", "/tmp", "/var/cache", "/var/run", "/var/tmp"];

/// Whether the app has not run an image yet.
pub(crate) fn is_first_image(old: &Release) -> bool {
    old.artifacts.is_empty() || old.meta.keys().any(|name| super::is_slug_metadata(name))
}

/// Adds an image's volumes to a process type. Existing volumes take precedence.
pub(crate) fn add(process: &mut ProcessType, declared: &[String]) {
    for path in declared.iter().map(|path| path.trim_end_matches('/')) {
        let is_temporary = TEMPORARY.iter().any(|temporary| is_within(path, temporary));
        let overlaps =
            |known: &VolumeReq| is_within(path, &known.path) || is_within(&known.path, path);
        if !path.is_empty() && !is_temporary && !process.volumes.iter().any(overlaps) {
            process.volumes.push(VolumeReq { path: path.to_owned(), ..VolumeReq::default() });
        }
    }
}

/// The image's volumes that lie neither in one of the process type's nor in each other.
pub fn unmounted_volumes(image: &Artifact, process: &ProcessType) -> Vec<String> {
    let mut declared = ImageFacts::from_manifest(&super::manifest(image)).volumes;
    declared.sort();
    let mut found: Vec<String> = Vec::new();
    for path in declared.iter().map(|path| path.trim_end_matches('/')) {
        let mounted = process.volumes.iter().map(|it| &it.path).chain(&found);
        let is_covered = mounted.map(String::as_str).chain(TEMPORARY).any(|it| is_within(path, it));
        if path.starts_with('/') && !is_covered {
            found.push(path.to_owned());
        }
    }
    found
}

/// Whether one path is the other or lies below it.
fn is_within(path: &str, outer: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// A notice about the volumes that `new` has and `old` did not.
pub fn explain_new_volumes(old: Option<&Release>, new: &Release) -> Option<String> {
    let known = old.map(names).unwrap_or_default();
    let made: Vec<String> = names(new).into_iter().filter(|name| !known.contains(name)).collect();
    (!made.is_empty()).then(|| {
        let made = made.join(", ");
        format!("The image declares a volume: files in {made} persist across jobs, on one host's disk. See `flynn volume`")
    })
}

fn names(release: &Release) -> Vec<String> {
    let volumes = |(name, process): (&String, &ProcessType)| -> Vec<String> {
        process.volumes.iter().map(|volume| format!("{name}:{}", volume.path)).collect()
    };
    release.processes.iter().flat_map(volumes).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_volumes_are_added_to_user_volumes() {
        let own = VolumeReq { path: "/data".to_owned(), size: 5, ..VolumeReq::default() };
        let mut process = ProcessType { volumes: vec![own.clone()], ..ProcessType::default() };
        let declared = ["/data/db", "/var/lib/db/", "/", "/tmp", "/var/cache/nginx", "/tmpfiles"];
        add(&mut process, &declared.map(str::to_owned));
        let paths: Vec<_> = process.volumes.iter().map(|volume| volume.path.as_str()).collect();
        assert_eq!(paths, ["/data", "/var/lib/db", "/tmpfiles"]);
        assert_eq!(process.volumes[0], own);
    }
}
