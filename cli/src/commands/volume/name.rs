//! Volumes as people name them, `web:/data`, and as releases ask for them.

use controller_api::{ProcessCounts, Release, Volume, VolumeReq};

use crate::error::Error;
use crate::render::parse_binary_size;

/// Directories of the system and the app: a volume would hide what is in them.
const SYSTEM: [&str; 12] = [
    "/", "/app", "/bin", "/dev", "/etc", "/lib", "/lib64", "/proc", "/runner", "/sbin", "/sys",
    "/usr",
];
/// Directories in which the kernel has its own files.
const KERNEL: [&str; 3] = ["/dev/", "/proc/", "/sys/"];
/// No file system fits into less.
const LEAST_SIZE: i64 = 16 << 20;

/// All volumes that jobs of a type have at a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) process_type: String,
    pub(super) path: String,
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.process_type, self.path)
    }
}

impl Name {
    /// Reads `TYPE:PATH`.
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let refuse = |why: &str| Error::msg(format!("invalid volume {text:?}: {why}"));
        let Some((process_type, path)) = text.split_once(':') else {
            return Err(refuse("write TYPE:PATH, such as web:/data"));
        };
        let is_known = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        if process_type.is_empty() || !process_type.chars().all(is_known) {
            return Err(refuse("a process type comes first, as in web:/data"));
        }
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
        let is_plain = |part: &&str| *part != "." && *part != "..";
        if !path.starts_with('/') || !parts.iter().all(is_plain) {
            return Err(refuse("the path begins with / and has no . or .., as in web:/data"));
        }
        let path = format!("/{}", parts.join("/"));
        if SYSTEM.contains(&path.as_str()) || KERNEL.iter().any(|kernel| path.starts_with(kernel)) {
            return Err(refuse(
                "it would hide files that the app needs: take a directory of its own, as in web:/data",
            ));
        }
        Ok(Self { process_type: process_type.to_owned(), path })
    }

    pub(super) fn is_of(&self, volume: &Volume) -> bool {
        volume.job_type == self.process_type && volume.path == self.path
    }

    /// Whether the release asks for it.
    pub(super) fn is_in(&self, release: &Release) -> bool {
        let process = release.processes.get(&self.process_type);
        process.is_some_and(|process| process.volumes.iter().any(|known| known.path == self.path))
    }

    /// Has the release ask for it. An app without code takes any type: its first push may bring it.
    pub(super) fn add_to(&self, release: &mut Release, size: i64) -> Result<(), Error> {
        let Self { process_type, path } = self;
        if !release.artifacts.is_empty() && !release.processes.contains_key(process_type) {
            let types: Vec<&str> = release.processes.keys().map(String::as_str).collect();
            let types = types.join(", ");
            return Err(Error::msg(format!(
                "the app has no process type {process_type:?}: its types are {types}"
            )));
        }
        let volumes = &mut release.processes.entry(process_type.clone()).or_default().volumes;
        if let Some(known) = volumes.iter().find(|known| overlap(&known.path, path)) {
            let how = if known.path == *path { "already" } else { "and one would hide the other" };
            return Err(Error::msg(format!("{process_type} has a volume at {} {how}", known.path)));
        }
        volumes.push(VolumeReq { path: path.clone(), size, delete_on_stop: false });
        Ok(())
    }

    pub(super) fn remove_from(&self, release: &mut Release) {
        if let Some(process) = release.processes.get_mut(&self.process_type) {
            process.volumes.retain(|known| known.path != self.path);
        }
    }
}

/// Whether one path is the other, or lies in it.
fn overlap(a: &str, b: &str) -> bool {
    let is_in = |inner: &str, outer: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    is_in(a, b) || is_in(b, a)
}

/// Reads a size such as `5GB`.
pub(super) fn parse_size(text: &str) -> Result<i64, Error> {
    match parse_binary_size(text) {
        Some(size) if size >= LEAST_SIZE => Ok(size),
        Some(_) => {
            Err(Error::msg(format!("no volume fits into {text}: write 16MB or more, as in 5GB")))
        }
        None => {
            Err(Error::msg(format!("invalid size {text:?}: write a number and a unit, as in 5GB")))
        }
    }
}

/// What to say to somebody who starts several jobs of a type with volumes.
pub(in crate::commands) fn not_shared(release: &Release, counts: &ProcessCounts) -> Option<String> {
    let several = counts.iter().filter(|(_, count)| **count > 1);
    let mut with_volumes = several.filter_map(|(name, _)| {
        let volumes = &release.processes.get(name)?.volumes;
        let kept = volumes.iter().find(|volume| !volume.delete_on_stop)?;
        Some((name, &kept.path))
    });
    let (process_type, path) = with_volumes.next()?;
    Some(format!(
        "Each job of {process_type} has a volume of its own at {path}: they share no files."
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_as_people_write_them() {
        for (text, want) in [
            ("web:/data", "web:/data"),
            ("web:/data/", "web:/data"),
            ("my-worker_2:/var//lib/x", "my-worker_2:/var/lib/x"),
            ("web:/app/storage", "web:/app/storage"),
        ] {
            assert_eq!(Name::parse(text).unwrap().to_string(), want);
        }
        for (text, want) in [
            ("/data", "write TYPE:PATH, such as web:/data"),
            (":/data", "a process type comes first"),
            ("web:data", "the path begins with /"),
            ("web:/a/../etc", "has no . or .."),
            ("web:/", "would hide files"),
            ("web:/app", "would hide files"),
            ("web:/proc/x", "would hide files"),
        ] {
            let refusal = Name::parse(text).unwrap_err().to_string();
            assert!(refusal.contains(want), "{text}: {refusal}");
        }
    }

    #[test]
    fn a_release_has_a_path_once() {
        let mut release: Release = serde_json::from_str(
            r#"{"artifacts":["0c000000-0000-4000-8000-000000000001"],"processes":{"web":{},"worker":{}}}"#,
        )
        .unwrap();
        let mut add = |text: &str| {
            let added = Name::parse(text).unwrap().add_to(&mut release, 0);
            added.map_err(|failure| failure.to_string())
        };
        assert_eq!(add("web:/data"), Ok(()));
        assert_eq!(add("web:/database"), Ok(()));
        assert_eq!(add("web:/data").unwrap_err(), "web has a volume at /data already");
        let nested = "web has a volume at /data and one would hide the other";
        assert_eq!(add("web:/data/inner").unwrap_err(), nested);
        let unknown = r#"the app has no process type "wbe": its types are web, worker"#;
        assert_eq!(add("wbe:/data").unwrap_err(), unknown);
        let mut empty = Release::default();
        Name::parse("web:/data").unwrap().add_to(&mut empty, 5).unwrap();
        assert_eq!(empty.processes["web"].volumes[0].size, 5);

        let counts = |web| ProcessCounts::from([("web".to_owned(), web), ("worker".to_owned(), 3)]);
        assert_eq!(not_shared(&release, &counts(1)), None);
        assert!(not_shared(&release, &counts(2)).unwrap().contains("/data: they share no files"));
    }

    #[test]
    fn sizes_have_a_unit() {
        assert_eq!(parse_size("5GB").unwrap(), 5 << 30);
        for text in ["5", "big", "", "1MB"] {
            assert!(parse_size(text).unwrap_err().to_string().ends_with("as in 5GB"), "{text}");
        }
    }
}
