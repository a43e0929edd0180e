//! Watch paths: which files of a repository an app is built from. Pure.
//!
//! A push is skipped only if all of its files are known. Any doubt means a build.

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

use crate::error::{Error, Result};

const MAX_PATTERNS: usize = 50;
const MAX_PATTERN: usize = 200;
/// GitHub's comparisons end after this many files, without saying so.
pub const MAX_FILES: usize = 300;

/// Returns the patterns without surrounding spaces.
pub fn check(patterns: &[String]) -> Result<Vec<String>> {
    if patterns.len() > MAX_PATTERNS {
        return Err(Error::field(
            "watch_paths",
            format!("can have at most {MAX_PATTERNS} patterns"),
        ));
    }
    let checked = patterns.iter().map(|pattern| {
        let pattern = pattern.trim();
        let invalid = |reason| {
            Error::field(
                "watch_paths",
                format!(
                    "has the invalid pattern {:?}: {reason}",
                    super::webhook::printable(pattern)
                ),
            )
        };
        compile(pattern).map(|_| pattern.to_owned()).map_err(invalid)
    });
    checked.collect()
}

/// Whether none of the changed files is watched. A push without files is a request to deploy again.
pub fn ignores(patterns: &[String], files: &[String]) -> bool {
    let rules: Result<Vec<_>, _> = patterns.iter().map(|pattern| compile(pattern)).collect();
    let Ok(rules @ [(_, starts_with_exclusion), ..]) = rules.as_deref() else { return false };
    let is_watched = |file: &String| {
        let last = rules.iter().rev().find(|(globs, _)| globs.is_match(file));
        last.map_or(*starts_with_exclusion, |(_, is_exclusion)| !is_exclusion)
    };
    (1..MAX_FILES).contains(&files.len()) && !files.iter().any(is_watched)
}

/// The globs for the path and everything below it, and whether the pattern excludes them.
fn compile(pattern: &str) -> Result<(GlobSet, bool), String> {
    let path = pattern.strip_prefix('!').unwrap_or(pattern);
    let path = path.strip_prefix("./").unwrap_or(path).trim_matches('/');
    if pattern.len() > MAX_PATTERN {
        return Err(format!("it is longer than {MAX_PATTERN} bytes"));
    }
    if path.split('/').any(|part| ["", ".", ".."].contains(&part))
        || path.contains(|c: char| c.is_control() || c == '\\')
    {
        return Err("expected a path from the repository's root, such as apps/web".to_owned());
    }
    if path.contains(',') && !path.contains('{') {
        return Err("give each path as a pattern of its own".to_owned());
    }
    let mut globs = GlobSetBuilder::new();
    for text in [path, &format!("{path}/**")] {
        let glob = GlobBuilder::new(text).literal_separator(true).build();
        globs.add(glob.map_err(|error| error.kind().to_string())?);
    }
    Ok((globs.build().map_err(|error| error.kind().to_string())?, pattern.starts_with('!')))
}
