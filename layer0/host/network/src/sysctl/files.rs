//! Finds the file from which `sysctl --system` and systemd-sysctl take a setting's value.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};

use super::{Row, name};

/// A file hides those of the same name in later directories.
const DIRECTORIES: [&str; 5] = ["etc", "run", "usr/local/lib", "usr/lib", "lib"];
/// `sysctl --system` reads it after the directories.
pub(super) const LAST_FILE: &str = "etc/sysctl.conf";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The file below `root` that gives a setting a wrong value, unless another one overrides it.
pub(super) fn conflicting(root: &Path, row: &Row, path: &str) -> Option<PathBuf> {
    let files = in_order(root);
    let (file, value) = assignment(&files, path).or_else(|| assignment(&files, row.also?))?;
    (!row.accepts(&value)).then(|| file.clone())
}

fn in_order(root: &Path) -> Vec<PathBuf> {
    let mut by_name = BTreeMap::new();
    for directory in DIRECTORIES {
        let entries = fs::read_dir(root.join(directory).join("sysctl.d"));
        for entry in entries.into_iter().flatten().flatten() {
            if entry.path().extension().is_some_and(|extension| extension == "conf") {
                by_name.entry(entry.file_name()).or_insert_with(|| entry.path());
            }
        }
    }
    by_name.into_values().chain([root.join(LAST_FILE)]).collect()
}

/// The last assignment to a path. A pattern counts only if no line names the path itself.
fn assignment<'a>(files: &'a [PathBuf], path: &str) -> Option<(&'a PathBuf, String)> {
    let (mut exact, mut by_pattern, mut is_excluded) = (None, None, false);
    for file in files {
        let mut bytes = Vec::new();
        // A file that cannot be read sets nothing.
        let _ = File::open(file).and_then(|it| it.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
        for line in String::from_utf8_lossy(&bytes).lines().map(str::trim) {
            let Some((key, value)) = line.split_once('=') else {
                is_excluded |= line.starts_with('-') && to_path(line) == path;
                continue;
            };
            // The key of a comment matches no path.
            let key = to_path(key);
            if key == path {
                exact = Some((file, value.trim().to_owned()));
            } else if matches(&key, path) {
                by_pattern = Some((file, value.trim().to_owned()));
            }
        }
    }
    exact.or(by_pattern.filter(|_| !is_excluded))
}

/// A key's first separator tells whether it is a name or a path.
fn to_path(key: &str) -> String {
    let key = key.trim().trim_start_matches('-');
    match key.chars().find(|character| matches!(character, '.' | '/')) {
        Some('.') => name(key),
        Some(_) | None => key.trim_start_matches('/').to_owned(),
    }
}

/// Supports one `*` in each component.
fn matches(pattern: &str, path: &str) -> bool {
    let component_matches = |(pattern, component): (&str, &str)| match pattern.split_once('*') {
        Some((start, end)) => component.strip_prefix(start).is_some_and(|it| it.ends_with(end)),
        None => pattern == component,
    };
    pattern.split('/').count() == path.split('/').count()
        && pattern.split('/').zip(path.split('/')).all(component_matches)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sysctl::{Scope, rows};

    fn find(scope: Scope, link: &str, files: &[(&str, &str)]) -> Option<String> {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let (row, path) = rows(scope, link).next().unwrap();
        let found = conflicting(root.path(), row, &path)?;
        Some(found.strip_prefix(root.path()).unwrap().display().to_string())
    }

    #[test]
    fn the_last_file_that_is_not_hidden_decides() {
        const VENDOR: &str = "usr/lib/sysctl.d/60-cloud.conf";
        let (off, on) = ("net.ipv4.ip_forward = 0\n", "net.ipv4.ip_forward=1\n");
        for (other, text, expected) in [
            ("etc/sysctl.d/10-early.conf", on, Some(VENDOR)),
            ("etc/sysctl.d/zz-flynn.conf", on, None),
            ("etc/sysctl.d/zz-flynn.conf.old", on, Some(VENDOR)),
            ("etc/sysctl.d/60-cloud.conf", "", None),
            (LAST_FILE, "#net.ipv4.ip_forward=1\n; net.ipv4.ip_forward=1", Some(VENDOR)),
            (LAST_FILE, "-net/ipv4/ip_forward = 0", Some(LAST_FILE)),
        ] {
            let found = find(Scope::Machine, "", &[(VENDOR, off), (other, text)]);
            assert_eq!(found.as_deref(), expected, "{other}: {text}");
        }
    }

    #[test]
    fn patterns_and_related_settings_are_found() {
        for (scope, link, text, conflicts) in [
            (Scope::Machine, "", "net.ipv4.conf.all.forwarding=0", true),
            (Scope::Routed, "flannel.1", "net.ipv4.conf.flannel/1.forwarding=0", true),
            (Scope::Routed, "eth0", "net.ipv4.conf.wl*.forwarding=0", false),
            (Scope::Encrypted, "eth0", "net.ipv4.conf.*.rp_filter=1", true),
            (Scope::Routed, "e0", "net.ipv4.conf.e0.forwarding=1\nnet.*.*.*.forwarding=0", false),
            (Scope::Routed, "e0", "net.*.*.*.forwarding=0\n-net.ipv4.conf.e0.forwarding", false),
            (Scope::Limit, "", "user.max_user_namespaces=0", true),
            (Scope::Limit, "", "user.max_user_namespaces=500", false),
        ] {
            assert_eq!(find(scope, link, &[(LAST_FILE, text)]).is_some(), conflicts, "{text}");
        }
    }
}
