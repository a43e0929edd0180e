//! A checked-out tree, looked through before it is built: links that lead out of it, and files that are
//! elsewhere (Git LFS).

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::path::{Component, Path, PathBuf};

/// Where the tree will be when it runs.
const APP: &str = "/app";
/// How the file begins that stands for one in Git LFS, and how large such a file can be.
const POINTER: &[u8] = b"version https://git-lfs.github.com/spec/v1\n";
const MAX_POINTER: u64 = 1024;
/// How many links or files a message names.
const MAX_NAMED: usize = 20;

/// What a tree holds that cannot be built as it is.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct TreeProblems {
    /// Links that lead out, and where to.
    pub(crate) links: Vec<(PathBuf, PathBuf)>,
    /// Files whose contents are in Git LFS.
    pub(crate) pointers: Vec<PathBuf>,
}

/// Looks through everything but git's own directory.
pub(crate) fn look_through(root: &Path) -> io::Result<TreeProblems> {
    let mut found = TreeProblems::default();
    let mut waiting = vec![PathBuf::new()];
    while let Some(folder) = waiting.pop() {
        for entry in fs::read_dir(root.join(&folder))? {
            let entry = entry?;
            let (name, kind) = (entry.file_name(), entry.file_type()?);
            if name == ".git" {
                continue;
            }
            let path = folder.join(&name);
            if kind.is_dir() {
                waiting.push(path);
            } else if kind.is_symlink() {
                let target = fs::read_link(entry.path())?;
                if inside(&path, &target, Path::new("")).is_none() {
                    found.links.push((path, target));
                }
            } else if kind.is_file() && is_pointer(&entry)? {
                found.pointers.push(path);
            }
        }
    }
    found.links.sort();
    found.pointers.sort();
    Ok(found)
}

fn is_pointer(entry: &fs::DirEntry) -> io::Result<bool> {
    let length = entry.metadata()?.len();
    if length > MAX_POINTER || length < POINTER.len() as u64 {
        return Ok(false);
    }
    let mut start = [0; POINTER.len()];
    File::open(entry.path())?.read_exact(&mut start)?;
    Ok(start == POINTER)
}

/// Where the link at `path` leads, as a target that is right wherever the tree is; none when it leads out.
/// What is named by the path at which the app runs is inside: there the folder `app` of the tree will be.
fn inside(path: &Path, target: &Path, app: &Path) -> Option<PathBuf> {
    let depth = path.components().count().saturating_sub(1);
    if let Ok(rest) = target.strip_prefix(APP) {
        stays_inside(0, rest).then_some(())?;
        let up: PathBuf = std::iter::repeat_n("..", depth).collect();
        let relative = up.join(app).join(rest);
        return Some(if relative == Path::new("") { ".".into() } else { relative });
    }
    (!target.is_absolute() && stays_inside(depth, target)).then(|| target.to_owned())
}

/// By the text alone, as links are never followed here.
fn stays_inside(mut depth: usize, target: &Path) -> bool {
    target.components().all(|part| match part {
        Component::Normal(_) => {
            depth += 1;
            true
        }
        Component::CurDir => true,
        Component::ParentDir => match depth.checked_sub(1) {
            Some(less) => {
                depth = less;
                true
            }
            None => false,
        },
        Component::RootDir | Component::Prefix(_) => false,
    })
}

/// [`inside`] for the names and targets of an archive.
pub(crate) fn link_inside(name: &[u8], target: &[u8], app: &Path) -> Option<Vec<u8>> {
    let of = |bytes: &[u8]| PathBuf::from(std::ffi::OsStr::from_bytes(bytes));
    inside(&of(name), &of(target), app).map(|target| target.into_os_string().into_vec())
}

/// `a, b and 3 more`
pub(crate) fn listed(names: &[PathBuf]) -> String {
    let shown = names.iter().take(MAX_NAMED).map(|name| name.display().to_string());
    let shown = shown.collect::<Vec<_>>().join(", ");
    match names.len().checked_sub(MAX_NAMED) {
        None | Some(0) => shown,
        Some(more) => format!("{shown} and {more} more"),
    }
}

/// The links that are left out, as lines for the person who pushes.
pub(crate) fn about_links(links: &[(PathBuf, PathBuf)]) -> Vec<String> {
    if links.is_empty() {
        return Vec::new();
    }
    let mut lines = vec!["-----> Skipping symlinks that point outside the repository:".to_owned()];
    let line = |(path, target): &(PathBuf, PathBuf)| {
        format!("       {} -> {}", path.display(), target.display())
    };
    lines.extend(links.iter().take(MAX_NAMED).map(line));
    if links.len() > MAX_NAMED {
        lines.push(format!("       and {} more", links.len() - MAX_NAMED));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_lead_in_or_out_by_their_text() {
        for (path, target, want) in [
            ("a", "b", Some("b")),
            ("a/b", "../c//d/", Some("../c//d/")),
            ("a", "..", None),
            ("a/b", "../..", None),
            ("a/b", "c/../../../d", None),
            ("a", "/etc/passwd", None),
            ("a", "/application/x", None),
            ("a", "/app/server.js", Some("server.js")),
            ("a/b/c", "/app/x/y", Some("../../x/y")),
            ("a", "/app", Some(".")),
            ("a/b", "/app/", Some("..")),
            ("a/b", "/app/../etc", None),
        ] {
            let found = inside(Path::new(path), Path::new(target), Path::new(""));
            assert_eq!(found.as_deref(), want.map(Path::new), "{path} -> {target}");
        }
        let found = inside(Path::new("web/a"), Path::new("/app/x"), Path::new("web"));
        assert_eq!(found.as_deref(), Some(Path::new("../web/x")));
    }

    #[test]
    fn only_what_is_odd_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        let pointer = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 1\n";
        write("a/film", pointer);
        write("a/text", "version https://git-lfs.github.com/spec/v2\n");
        write("long", &pointer.repeat(20));
        write(".git/x", pointer);
        symlink("../..", dir.path().join("a/up")).unwrap();
        symlink("film", dir.path().join("a/in")).unwrap();
        let found = look_through(dir.path()).unwrap();
        assert_eq!(found.pointers, [Path::new("a/film")]);
        assert_eq!(found.links, [("a/up".into(), "../..".into())]);
        assert_eq!(about_links(&found.links)[1], "       a/up -> ../..");
        assert_eq!(listed(&vec!["x".into(); 22]), format!("{}x and 2 more", "x, ".repeat(19)));
    }
}
