//! Adds the VOLUMEs of an app's images to its first process type, except for those that a user has removed.

use controller_api::{Artifact, ProcessType, Release, VolumeName};
use kit_oci::ImageFacts;

/// Temporary and kernel directories, which never become volumes.
const TEMPORARY: [&str; 8] =
    ["/dev", "/proc", "/run", "/sys", "/tmp", "/var/cache", "/var/run", "/var/tmp"];

/// Adds an image's volumes to a process type. Existing volumes take precedence.
pub(crate) fn add(release: &mut Release, process_type: &str, declared: &[String]) {
    for path in declared.iter().map(|path| path.trim_end_matches('/')) {
        let is_temporary = TEMPORARY.iter().any(|temporary| is_within(path, temporary));
        if !path.is_empty() && !is_temporary {
            VolumeName::new(process_type, path).add_unless_removed(release);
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

/// A notice about the volumes that the image of `new` has added.
pub fn explain_new_volumes(old: Option<&Release>, new: &Release) -> Option<String> {
    let added = new.undecided_volumes().filter(|name| !old.is_some_and(|old| name.is_in(old)));
    let added: Vec<String> = added.map(|name| name.to_string()).collect();
    (!added.is_empty()).then(|| {
        let added = added.join(", ");
        format!("The image declares a volume: files in {added} persist across jobs, on one host's disk. See `flynn volume`")
    })
}

#[cfg(test)]
mod tests {
    use controller_api::VolumeReq;

    use super::*;

    #[test]
    fn declared_volumes_are_added_to_user_volumes() {
        let own = VolumeReq { path: "/data".to_owned(), size: 5, ..VolumeReq::default() };
        let process = ProcessType { volumes: vec![own.clone()], ..ProcessType::default() };
        let mut release =
            Release { processes: [("web".to_owned(), process)].into(), ..Release::default() };
        let declared = ["/data/db", "/var/lib/db/", "/", "/tmp", "/var/cache/nginx", "/tmpfiles"];
        add(&mut release, "web", &declared.map(str::to_owned));
        let process = &release.processes["web"];
        let paths: Vec<_> = process.volumes.iter().map(|volume| volume.path.as_str()).collect();
        assert_eq!(paths, ["/data", "/var/lib/db", "/tmpfiles"]);
        assert_eq!(process.volumes[0], own);
    }
}
