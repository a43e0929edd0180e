//! The build context: its directory, its `.dockerignore`, its scripts' line endings, and copies of some of its files.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use globset::{GlobBuilder, GlobMatcher};

use crate::error::BuildError;
use crate::layout::Layout;
use crate::source;

/// The app's variable that names the context, relative to the app's directory.
const DIRECTORY: &str = "DOCKERFILE_CONTEXT";
/// The largest script whose line endings are converted.
const MAX_SCRIPT: u64 = 1 << 20;

#[derive(Clone, Debug)]
pub(super) struct BuildContext {
    pub(super) directory: PathBuf,
    /// The text of its ignore file.
    pub(super) ignored: String,
}

/// The sources of a `COPY` that buildah cannot do by itself.
#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) line: usize,
    pub(super) sources: Vec<String>,
    /// Whether it has `--parents`, which drops the directories before a `/./`.
    pub(super) parents: bool,
    /// A symbolic mode for chmod(1).
    pub(super) mode: Option<String>,
}

impl BuildContext {
    pub(super) fn find(layout: &Layout, dockerfile: &str) -> Result<Self, BuildError> {
        let root = layout.app.canonicalize().map_err(BuildError::io("cannot find the source"))?;
        let name = layout.variable(DIRECTORY).unwrap_or_default();
        let name = format!("./{}", name.trim());
        let directory = root.join(&name).canonicalize().ok();
        let directory = directory.filter(|found| found.is_dir() && found.starts_with(&root));
        let directory = directory.ok_or_else(|| BuildError::Dockerfile {
            path: dockerfile.to_owned(),
            problems: format!(
                "{DIRECTORY} is not a directory in the repository\n{}",
                source::describe(layout)
            ),
        })?;
        let mut ignored = None;
        for file in [
            format!("{dockerfile}.dockerignore"),
            format!("{name}/.containerignore"),
            format!("{name}/.dockerignore"),
        ] {
            if ignored.is_none() {
                ignored = layout.app_text(&file)?;
            }
        }
        Ok(Self { directory, ignored: ignored.unwrap_or_default() })
    }

    /// Converts Windows line endings in the scripts that the Dockerfile names, because Linux cannot run those. Returns
    /// their paths.
    pub(super) fn convert_scripts(&self, dockerfile: &str) -> io::Result<Vec<PathBuf>> {
        let separators = |c: char| c.is_whitespace() || "/\"',;[]".contains(c);
        let names: std::collections::BTreeSet<_> = dockerfile.split(separators).collect();
        let mut converted = Vec::new();
        for (path, kind) in self.entries()? {
            let file = self.directory.join(&path);
            let is_named = path
                .file_name()
                .and_then(|name| name.to_str())
                .is_some_and(|name| names.contains(name));
            if !is_named || !kind.is_file() || fs::metadata(&file)?.len() > MAX_SCRIPT {
                continue;
            }
            let Ok(bytes) = fs::read(&file) else { continue };
            let Ok(text) = kit_text::decode(&bytes) else { continue };
            let is_script = text.starts_with("#!") || path.extension().is_some_and(|it| it == "sh");
            if is_script && text.split('\n').next().is_some_and(|line| line.ends_with('\r')) {
                fs::write(&file, text.replace("\r\n", "\n"))?;
                converted.push(path);
            }
        }
        Ok(converted)
    }

    /// Copies the selected files that are not ignored into the new directory `to`.
    pub(super) fn copy(&self, selection: &Selection, to: &Path) -> io::Result<()> {
        let rules = self
            .ignored
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        let rules = rules.map(|line| {
            Ok((matcher(line.trim_start_matches('!').trim())?, !line.starts_with('!')))
        });
        let rules: Vec<(GlobMatcher, bool)> = rules.collect::<io::Result<_>>()?;
        let is_below = |path: &Path, glob: &GlobMatcher| {
            path.ancestors().any(|it| it != "" && glob.is_match(it))
        };
        let mut entries = self.entries()?;
        entries.retain(|(path, _)| {
            !rules.iter().rfind(|(glob, _)| is_below(path, glob)).is_some_and(|rule| rule.1)
        });
        fs::create_dir(to)?;
        for source in &selection.sources {
            // Only buildah knows the values of variables.
            let glob = matcher(if source.contains('$') { "." } else { source })?;
            let pivot = source.split_once("/./").filter(|_| selection.parents);
            let dropped = pivot.map_or(0, |(before, _)| parts(before).count());
            let mut is_found = source.contains(['*', '?', '[']);
            for (path, kind) in entries.iter().filter(|(path, _)| is_below(path, &glob)) {
                is_found = true;
                let (from, new) = (
                    self.directory.join(path),
                    to.join(path.iter().skip(dropped).collect::<PathBuf>()),
                );
                // A pivot can put a file below a link, which must not be followed.
                if new.ancestors().take_while(|it| *it != to).any(Path::is_symlink) {
                    continue;
                }
                fs::create_dir_all(if kind.is_dir() { &new } else { new.parent().unwrap_or(to) })?;
                if kind.is_symlink() {
                    symlink(fs::read_link(from)?, new)?;
                } else if kind.is_file() {
                    fs::copy(from, new)?;
                }
            }
            if !is_found {
                return Err(io::Error::other(format!(
                    "{source:?} is not in the repository, or .dockerignore excludes it"
                )));
            }
        }
        let Some(mode) = &selection.mode else { return Ok(()) };
        let done = Command::new("/bin/chmod").args(["-R", "--", mode]).arg(to).output()?;
        let error = || io::Error::other(String::from_utf8_lossy(&done.stderr).trim().to_owned());
        if done.status.success() { Ok(()) } else { Err(error()) }
    }

    /// All relative paths, each directory before its contents. Links are not followed.
    fn entries(&self) -> io::Result<Vec<(PathBuf, fs::FileType)>> {
        let (mut found, mut pending) = (Vec::new(), vec![PathBuf::new()]);
        while let Some(directory) = pending.pop() {
            for entry in fs::read_dir(self.directory.join(&directory))? {
                let entry = entry?;
                let (path, kind) = (directory.join(entry.file_name()), entry.file_type()?);
                pending.extend(kind.is_dir().then(|| path.clone()));
                found.push((path, kind));
            }
        }
        Ok(found)
    }
}

fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !matches!(*part, "" | "."))
}

/// Matches a pattern relative to the context's root.
fn matcher(pattern: &str) -> io::Result<GlobMatcher> {
    let pattern = parts(pattern).collect::<Vec<_>>().join("/");
    let glob = GlobBuilder::new(if pattern.is_empty() { "*" } else { &pattern })
        .literal_separator(true)
        .build();
    Ok(glob.map_err(io::Error::other)?.compile_matcher())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn context(files: &[(&str, &str)]) -> (tempfile::TempDir, BuildContext) {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("context");
        for (name, text) in files {
            let path = directory.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
        }
        (
            dir,
            BuildContext {
                directory,
                ignored: "**/.env*\n!**/.env.example\n/apps/old\n".to_owned(),
            },
        )
    }

    #[test]
    fn selected_files_keep_their_parents_and_get_their_mode() {
        let names = [
            "apps/a/package.json",
            "apps/a/x.js",
            "apps/old/package.json",
            "lib/x/y/.env",
            "lib/x/y/.env.example",
        ];
        let (dir, context) = context(&names.map(|name| (name, "")));
        let sources = vec!["./apps/*/package.json".to_owned(), "lib/./x".to_owned()];
        let selection =
            Selection { line: 1, sources, parents: true, mode: Some("g+w,o=".to_owned()) };
        let copy = BuildContext { directory: dir.path().join("copy"), ignored: String::new() };
        context.copy(&selection, &copy.directory).unwrap();
        let files = copy.entries().unwrap().into_iter().filter(|(_, kind)| kind.is_file());
        let mut files: Vec<_> = files.map(|(path, _)| path).collect();
        files.sort();
        assert_eq!(files, ["apps/a/package.json", "x/y/.env.example"].map(PathBuf::from));
        assert_eq!(
            fs::metadata(copy.directory.join(&files[0])).unwrap().permissions().mode() & 0o777,
            0o660
        );
        let missing = Selection { sources: vec!["apps/old".to_owned()], ..selection };
        assert!(
            context
                .copy(&missing, &dir.path().join("other"))
                .unwrap_err()
                .to_string()
                .contains("\"apps/old\"")
        );
    }

    #[test]
    fn only_named_scripts_lose_their_windows_line_endings() {
        let script = "#!/bin/sh\r\necho\r\n";
        let (_dir, context) =
            context(&[("bin/start", script), ("other", script), ("data.csv", "a\r\n")]);
        let converted =
            context.convert_scripts("COPY data.csv /\nCMD [\"/app/bin/start\"]").unwrap();
        assert_eq!(converted, [PathBuf::from("bin/start")]);
        assert_eq!(
            fs::read_to_string(context.directory.join("bin/start")).unwrap(),
            "#!/bin/sh\necho\n"
        );
    }
}
