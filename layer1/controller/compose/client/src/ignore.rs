//! The rules of a `.dockerignore` file. The last one that matches a path or one of its parents decides.

use std::io;

use compose_file::ProjectPath;
use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

/// Compiling and matching take time for each rule.
const MAX_RULES: usize = 2000;

pub(crate) struct Ignore {
    globs: GlobSet,
    /// For each rule that is an exception, its text up to the first wildcard.
    exceptions: Vec<Option<String>>,
}

/// The index of the rule that decides about a path, if there is one.
pub(crate) type Match = Option<usize>;

impl Ignore {
    pub(crate) fn parse(text: &str) -> io::Result<Self> {
        let invalid = |error: &dyn std::fmt::Display| {
            io::Error::other(format!("invalid .dockerignore: {error}"))
        };
        let (mut globs, mut exceptions) = (GlobSetBuilder::new(), Vec::new());
        for line in text.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty()) {
            if exceptions.len() == MAX_RULES {
                return Err(invalid(&format_args!("it has more than {MAX_RULES} rules")));
            }
            let exception = line.trim().strip_prefix('!');
            let cleaned = ProjectPath::new(&format!("/{}", exception.unwrap_or(line).trim()));
            let pattern = cleaned.as_str().trim_start_matches('/');
            let literal = pattern.split(['*', '?', '[', '\\']).next().unwrap_or_default();
            exceptions.push(exception.map(|_| literal.to_owned()));
            // Docker has no alternatives in braces, and a leading `**` also matches a part of a name.
            let mut pattern = pattern.replace('{', "[{]").replace('}', "[}]");
            if pattern.starts_with("**") && !pattern.starts_with("**/") {
                pattern = format!("**/*{}", pattern.trim_start_matches('*'));
            }
            let mut glob = GlobBuilder::new(&pattern);
            let glob = glob.literal_separator(true).backslash_escape(true).build();
            globs.add(glob.map_err(|error| invalid(&error))?);
        }
        Ok(Self { globs: globs.build().map_err(|error| invalid(&error))?, exceptions })
    }

    pub(crate) fn find(&self, path: &str, of_parent: Match) -> Match {
        self.globs.matches(path).into_iter().max().max(of_parent)
    }

    pub(crate) fn excludes(&self, found: Match) -> bool {
        found.is_some_and(|rule| self.exceptions[rule].is_none())
    }

    /// Whether a later exception could include something below an excluded directory.
    pub(crate) fn may_include_below(&self, directory: &str, found: Match) -> bool {
        let directory = format!("{directory}/");
        let mut later = self.exceptions.iter().skip(found.unwrap_or(0)).flatten();
        later.any(|literal| literal.starts_with(&directory) || directory.starts_with(literal))
    }
}
