//! Packs a build context. The archive depends only on the files' names, contents and executable bits, and
//! on the modes of a mounted directory's files.

use std::fs;
use std::io::{self, Read as _, Write};
use std::path::{Path, PathBuf};

use compose_file::{Build, ProjectPath};
use controller_api::{BuildContext, MAX_BUILD_CONTEXT};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use crate::directory::{Directory, GIT, is_executable, utf8};
use crate::ignore::{Ignore, Match};

/// Everything that selects the archive's content.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Recipe {
    path: PathBuf,
    pub(crate) dockerfile: Vec<u8>,
    /// Whether the Dockerfile uses images that other services build.
    pub(crate) is_dependent: bool,
    ignore: Vec<u8>,
    /// Whether the context is a mounted directory, whose files keep their modes.
    is_mounted: bool,
}

pub(crate) struct Packed {
    pub(crate) context: BuildContext,
    /// Links that point outside the context, which a build refuses.
    pub(crate) skipped_links: Vec<String>,
}

impl Recipe {
    pub(crate) fn new(
        directory: &Directory,
        path: &ProjectPath,
        build: &Build,
    ) -> io::Result<Self> {
        let read = |name: &str| {
            let file = path.join(name);
            if file.is_host_path() {
                return Err(io::Error::other(format!("{file} must be a relative path")));
            }
            directory.read_file(file.as_str()).map_err(|error| with_path(file.as_str(), &error))
        };
        let resolved = directory.resolve(path.as_str())?;
        if !resolved.is_dir() {
            return Err(io::Error::other(format!("{path} is not a directory")));
        }
        let name = build.dockerfile.as_deref().unwrap_or(BuildContext::DOCKERFILE);
        let (mut dockerfile, mut ignore) = match &build.dockerfile_inline {
            Some(text) => (Some(text.clone().into_bytes()), None),
            None => (read(name)?, read(&format!("{name}.dockerignore"))?),
        };
        if dockerfile.is_none() && build.dockerfile.is_none() {
            dockerfile = read("dockerfile")?;
        }
        if ignore.is_none() {
            ignore = read(".dockerignore")?;
        }
        let missing = || io::Error::other(format!("{} does not exist", path.join(name)));
        let dockerfile = dockerfile.ok_or_else(missing)?;
        Ok(Self {
            path: resolved,
            dockerfile,
            is_dependent: false,
            ignore: ignore.unwrap_or_default(),
            is_mounted: false,
        })
    }

    pub(crate) fn for_mount(path: PathBuf, dockerfile: &str, ignore: &str) -> Self {
        Self {
            path,
            dockerfile: dockerfile.into(),
            is_dependent: false,
            ignore: ignore.into(),
            is_mounted: true,
        }
    }

    pub(crate) fn pack(&self, directory: &Directory, to: impl Write) -> io::Result<Packed> {
        let ignore = Ignore::parse(&kit_text::decode_lossy(&self.ignore))?;
        let archive = Builder::new(Meter { to, hash: Sha256::new(), size: 0 });
        let mut packer = Packer {
            directory,
            ignore,
            is_mounted: self.is_mounted,
            archive,
            skipped_links: Vec::new(),
        };
        let name = match self.is_dependent {
            true => BuildContext::DEPENDENT_DOCKERFILE,
            false => BuildContext::DOCKERFILE,
        };
        // With an empty file of rules, the build ignores nothing a second time.
        let rules = format!("{}.dockerignore", BuildContext::DOCKERFILE);
        for (name, bytes) in [(name, &self.dockerfile[..]), (&rules, &[])] {
            let mut header = header(EntryType::Regular, 0o644, bytes.len() as u64);
            packer.archive.append_data(&mut header, name, bytes)?;
        }
        packer.add_directory(BuildContext::DIRECTORY)?;
        let mut pending = vec![(String::new(), None)];
        while let Some((prefix, of_parent)) = pending.pop() {
            let names = list(&self.path.join(&prefix));
            for name in names.map_err(|error| with_path(&format!("./{prefix}"), &error))? {
                let name = format!("{prefix}{name}");
                let below = packer.add(&self.path.join(&name), &name, of_parent);
                let below = below.map_err(|error| with_path(&name, &error))?;
                pending.extend(below.map(|found| (format!("{name}/"), found)));
            }
        }
        let Meter { mut to, hash, size } = packer.archive.into_inner()?;
        to.flush()?;
        let digest = format!("sha256:{}", hex::encode(hash.finalize()));
        Ok(Packed { context: BuildContext { digest, size }, skipped_links: packer.skipped_links })
    }
}

struct Packer<'a, W: Write> {
    directory: &'a Directory,
    ignore: Ignore,
    is_mounted: bool,
    archive: Builder<Meter<W>>,
    skipped_links: Vec<String>,
}

impl<W: Write> Packer<'_, W> {
    /// Adds one entry, and never follows a link. Returns the rule of a directory whose entries are needed too.
    fn add(&mut self, path: &Path, name: &str, of_parent: Match) -> io::Result<Option<Match>> {
        let found = self.ignore.find(name, of_parent);
        if self.ignore.excludes(found) {
            let is_needed =
                self.ignore.may_include_below(name, found) && !path.is_symlink() && path.is_dir();
            return Ok(is_needed.then_some(found));
        }
        let (metadata, packed) =
            (fs::symlink_metadata(path)?, format!("{}/{name}", BuildContext::DIRECTORY));
        if metadata.is_dir() {
            self.directory.refuse_submodule(path)?;
            return self.add_directory(&packed).map(|()| Some(found));
        }
        if metadata.is_symlink() {
            let target = utf8(fs::read_link(path)?.into())?.replace(std::path::MAIN_SEPARATOR, "/");
            if ProjectPath::new(&format!("./{name}")).parent().join(&target).is_inside() {
                let mut header = header(EntryType::Symlink, 0o777, 0);
                self.archive.append_link(&mut header, packed, target)?;
            } else {
                self.skipped_links.push(name.to_owned());
            }
        } else if metadata.is_file() {
            // Docker also makes all files executable on Windows.
            let usual = if is_executable(&metadata).unwrap_or(true) { 0o755 } else { 0o644 };
            let kept = self.directory.unusual_mode(&metadata).filter(|_| self.is_mounted);
            let mode = kept.unwrap_or(usual);
            let mut header = header(EntryType::Regular, mode, metadata.len());
            let mut file = fs::File::open(path)?.take(metadata.len());
            self.archive.append_data(&mut header, packed, &mut file)?;
            if file.limit() > 0 {
                return Err(io::Error::other("the file changed while it was read"));
            }
        }
        Ok(None)
    }

    fn add_directory(&mut self, name: &str) -> io::Result<()> {
        self.archive.append_data(&mut header(EntryType::Directory, 0o755, 0), name, io::empty())
    }
}

fn list(directory: &Path) -> io::Result<Vec<String>> {
    let names = fs::read_dir(directory)?.map(|entry| utf8(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != GIT);
    names.sort();
    Ok(names)
}

fn header(kind: EntryType, mode: u32, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(size);
    header.set_uid(0);
    header.set_gid(0);
    header
}

fn with_path(path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Hashes and limits what is written.
struct Meter<W> {
    to: W,
    hash: Sha256,
    size: u64,
}

impl<W: Write> Write for Meter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.size += bytes.len() as u64;
        if self.size > MAX_BUILD_CONTEXT {
            return Err(io::Error::other(format!(
                "the context is larger than {} MiB: exclude files in .dockerignore",
                MAX_BUILD_CONTEXT >> 20
            )));
        }
        self.hash.update(bytes);
        self.to.write_all(bytes).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;
    use crate::directory::tests::tree;

    /// The result, and the names of the files and links in the context.
    fn pack(directory: &Directory, build: &Build) -> io::Result<(Packed, Vec<String>)> {
        let (recipe, mut tar) = (Recipe::new(directory, &ProjectPath::default(), build)?, vec![]);
        let packed = recipe.pack(directory, &mut tar)?;
        assert_eq!(packed.context.size, tar.len() as u64);
        let mut archive = tar::Archive::new(&tar[..]);
        let entries = archive.entries()?.map(Result::unwrap);
        let files = entries.filter(|entry| !entry.header().entry_type().is_dir());
        let names = files.map(|entry| entry.path().unwrap().to_str().unwrap().to_owned());
        let names = names.filter_map(|name| Some(name.strip_prefix("context/")?.to_owned()));
        let mut names: Vec<_> = names.collect();
        names.sort();
        Ok((packed, names))
    }

    fn pack_tree(files: &[(&str, &str)], build: &Build) -> io::Result<(Packed, Vec<String>)> {
        pack(&Directory::confined(tree(files).path()).unwrap(), build)
    }

    fn inline() -> Build {
        Build { dockerfile_inline: Some("FROM scratch".to_owned()), ..Build::default() }
    }

    #[test]
    fn rules_work_as_in_docker() {
        let files = ["a.log", "d/a.log", "d/e/keep", "d/e/x", "{a,b}", "a", ".git/HEAD"];
        for (rules, expected) in [
            ("", "a a.log d/a.log d/e/keep d/e/x {a,b}"),
            ("*.log\n# a", "a d/a.log d/e/keep d/e/x {a,b}"),
            ("\u{feff}**/*.log\r\n {a,b} \r\n", "a d/e/keep d/e/x"),
            ("**.log\n/d/./e/", "a {a,b}"),
            ("*\n!d/e/keep", "d/e/keep"),
            ("**\n!**/keep\n!a", "a d/e/keep"),
            ("*\n!d\nd/*/x", "d/a.log d/e/keep"),
            ("!d/e/keep\nd\n.\n?", "a.log {a,b}"),
        ] {
            let rules = format!("{rules}\n.dockerignore");
            let mut all = files.map(|name| (name, "")).to_vec();
            all.push((".dockerignore", &rules));
            assert_eq!(pack_tree(&all, &inline()).unwrap().1.join(" "), expected, "{rules}");
        }
    }

    #[test]
    fn the_digest_depends_only_on_what_is_built() {
        let digest = |files: &[(&str, &str)]| {
            let all = [files, &[(".dockerignore", "Dockerfile\nlog")]].concat();
            pack_tree(&all, &Build::default()).unwrap().0.context.digest
        };
        let first = digest(&[("Dockerfile", "1"), ("a", "1"), ("b/c", "1")]);
        assert_eq!(first, digest(&[("log", ""), ("b/c", "1"), ("a", "1"), ("Dockerfile", "1")]));
        assert_ne!(first, digest(&[("Dockerfile", "2"), ("a", "1"), ("b/c", "1")]));
        assert_ne!(first, digest(&[("Dockerfile", "1"), ("a", "1"), ("b/c", "2")]));
    }

    #[test]
    fn a_dockerfile_has_rules_of_its_own() {
        let files =
            [("x/web", ""), ("x/web.dockerignore", "x\n.*"), (".dockerignore", "a"), ("a", "")];
        let named = |name: &str| Build { dockerfile: Some(name.to_owned()), ..Build::default() };
        assert_eq!(pack_tree(&files, &named("x/web")).unwrap().1, ["a"]);
        for (name, reason) in [("y", "y does not exist"), ("../y", "leaves"), ("/y", "relative")] {
            let error = pack_tree(&files, &named(name)).err().unwrap().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[test]
    fn links_are_not_followed_and_submodules_are_not_taken_for_empty() {
        let root =
            tree(&[("a/in", "-> ../b"), ("a/out", "-> ../.."), ("etc", "-> /etc"), ("b/c", "")]);
        let directory = Directory::confined(root.path()).unwrap();
        let (packed, names) = pack(&directory, &inline()).unwrap();
        assert_eq!(names, ["a/in", "b/c"]);
        assert_eq!(packed.skipped_links, ["etc", "a/out"]);
        let error = pack(&directory.with_submodules(vec!["b".into()]), &inline()).err().unwrap();
        assert!(error.to_string().contains("b is a git submodule"), "{error}");
    }
}
