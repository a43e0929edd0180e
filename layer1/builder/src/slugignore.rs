//! Applies `.slugignore`, which lists files to exclude from the slug. Patterns are shell globs relative to the root of
//! the source. Links are never followed.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use globset::{GlobBuilder, GlobSet};

/// Removes everything below `root` that matches a pattern in `text`. Returns the number of matches.
pub(crate) fn apply(root: &Path, text: &str) -> io::Result<usize> {
    let mut count = 0;
    for pattern in patterns(text) {
        for found in matches(root, pattern) {
            remove(&found)?;
            count += 1;
        }
    }
    Ok(count)
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

fn patterns(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    lines.flat_map(str::split_whitespace).map(|pattern| pattern.trim_start_matches('/'))
}

/// Expands a pattern one path component at a time.
fn matches(root: &Path, pattern: &str) -> Vec<PathBuf> {
    let parts: Vec<_> =
        pattern.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    if parts.is_empty() || parts.contains(&"..") {
        return Vec::new();
    }
    let mut found = vec![root.to_owned()];
    for part in parts {
        let pattern = NamePattern::new(part);
        found = found.iter().flat_map(|directory| children(directory, &pattern)).collect();
    }
    found
}

/// The sorted entries of a directory that match. Links are not followed.
fn children(directory: &Path, pattern: &NamePattern) -> Vec<PathBuf> {
    let is_directory = fs::symlink_metadata(directory).is_ok_and(|found| found.is_dir());
    let Some(entries) = is_directory.then(|| fs::read_dir(directory).ok()).flatten() else {
        return Vec::new();
    };
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut names: Vec<OsString> = names.filter(|name| pattern.matches(name)).collect();
    names.sort();
    names.into_iter().map(|name| directory.join(name)).collect()
}

/// One path component of a pattern. As in a shell, a leading dot must be matched explicitly.
struct NamePattern {
    glob: GlobSet,
    matches_hidden: bool,
}

impl NamePattern {
    /// An invalid pattern matches nothing.
    fn new(text: &str) -> Self {
        // Braces are ordinary characters here, but alternation in globset.
        let escaped =
            text.replace("\\{", "{").replace("\\}", "}").replace('{', "\\{").replace('}', "\\}");
        let glob = GlobBuilder::new(&escaped).allow_unclosed_class(true).build();
        let glob = glob.and_then(|glob| GlobSet::builder().add(glob).build());
        Self { glob: glob.unwrap_or_default(), matches_hidden: text.starts_with('.') }
    }

    fn matches(&self, name: &OsStr) -> bool {
        let is_hidden = name.as_encoded_bytes().starts_with(b".");
        (self.matches_hidden || !is_hidden) && self.glob.is_match(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn names_match_as_in_a_shell() {
        for (pattern, name, want) in [
            ("foo", "foo", true),
            ("foo", "foobar", false),
            ("*", "a", true),
            ("*", ".a", false),
            (".*", ".a", true),
            ("*.md", "README.md", true),
            ("*.md", "md", false),
            ("a*b*c", "axxbyyc", true),
            ("a*b*c", "axxcyyb", false),
            ("a?", "a", false),
            ("[a-c]x", "bx", true),
            ("[!a-c]x", "bx", false),
            ("[]]", "]", true),
            ("[a", "[a", true),
            ("{a,b}", "a", false),
            ("{a,b}", "{a,b}", true),
            ("**", "a", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
        ] {
            assert_eq!(NamePattern::new(pattern).matches(name.as_ref()), want, "{pattern} {name}");
        }
    }

    #[test]
    fn matches_are_removed_and_counted() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("app");
        fs::create_dir_all(root.join("docs/deep")).unwrap();
        fs::create_dir_all(root.join("test")).unwrap();
        for file in ["foo", "bar", "keep", "docs/a.md", "docs/a.rs", "docs/deep/b.md", ".env"] {
            fs::write(root.join(file), "").unwrap();
        }
        fs::write(dir.path().join("outside"), "").unwrap();
        std::os::unix::fs::symlink("..", root.join("up")).unwrap();
        let text =
            "# all of this\n\n/foo\nbar missing\ndocs/*.md\n//test/\n../outside\nup/outside\n";
        assert_eq!(apply(&root, text).unwrap(), 4);
        let left = |path: &str| root.join(path).exists();
        for gone in ["foo", "bar", "docs/a.md", "test"] {
            assert!(!left(gone), "{gone}");
        }
        for kept in ["keep", "docs/a.rs", "docs/deep/b.md", ".env"] {
            assert!(left(kept), "{kept}");
        }
        assert!(dir.path().join("outside").exists());
        assert_eq!(apply(&root, "*").unwrap(), 3, "docs, keep, up");
        assert!(left(".env") && dir.path().join("outside").exists());
    }

    /// A naive matcher with exponential running time.
    fn reference(pattern: &[u8], name: &[u8]) -> bool {
        match (pattern, name) {
            ([], []) => true,
            ([b'*', rest @ ..], _) => {
                (0..=name.len()).any(|skipped| reference(rest, &name[skipped..]))
            }
            ([b'?', rest @ ..], [_, name @ ..]) => reference(rest, name),
            ([a, rest @ ..], [b, name @ ..]) => a == b && reference(rest, name),
            ([], [_, ..]) | ([_, ..], []) => false,
        }
    }

    proptest! {
        #[test]
        fn wildcards_match_the_reference(pattern in "[ab*?]{1,8}", name in "[ab]{1,8}") {
            let want = reference(pattern.as_bytes(), name.as_bytes());
            prop_assert_eq!(NamePattern::new(&pattern).matches(name.as_ref()), want);
        }

        #[test]
        fn arbitrary_patterns_do_not_panic(pattern in any::<String>(), name in any::<Vec<u8>>()) {
            NamePattern::new(&pattern).matches(std::os::unix::ffi::OsStrExt::from_bytes(&name));
        }
    }
}
