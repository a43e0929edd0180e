//! The source of a build as a tar stream: a checked-out tree, or an archive somebody brings along; behind
//! it the app's environment, one file for each variable.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};

use crate::archive::{Archive, Style};
use crate::pipe::PipeWriter;
use crate::tree;

/// Where the builder looks for the app's environment.
const ENV_DIR: &str = ".ENV_DIR_bdca46b87df0537eaefe79bb632d37709ff1df18/";

/// The files of version control. `.gitignore` is not among them, because build tools such as Tailwind read it.
const VCS: [&str; 21] = [
    ".arch-ids",
    ".bzr",
    ".bzrignore",
    ".bzrtags",
    ".cvsignore",
    ".git",
    ".gitattributes",
    ".gitmodules",
    ".hg",
    ".hgignore",
    ".hgtags",
    ".svn",
    "=RELEASE-ID",
    "=meta-update",
    "=update",
    "CVS",
    "RCS",
    "SCCS",
    "_darcs",
    "{arch}",
    ".jj",
];

pub(crate) enum Source {
    /// A checked-out tree, without links that lead out of it. All its files carry the time of the commit, so
    /// that the same commit is the same archive, byte for byte.
    Tree {
        directory: PathBuf,
        /// Seconds since the epoch.
        time: u64,
        /// Their directories are empty until the build job fetches them.
        submodules: slug::Submodules,
    },
    Archive(Box<dyn Read + Send>),
    /// A reference to an image, which the build job pulls. It has no files.
    Image(String),
}

impl Source {
    /// The submodules that the build job has to fetch, if there are any.
    pub(crate) fn submodules(&self) -> Option<&slug::Submodules> {
        let Self::Tree { submodules, .. } = self else { return None };
        Some(submodules).filter(|list| !list.modules.is_empty())
    }

    /// Whether a path of the app's folder is inside a submodule, whose files are not known here.
    pub(crate) fn is_in_submodule(&self, env: &BTreeMap<String, String>, path: &Path) -> bool {
        let path = app_folder(env).join(path);
        self.submodules()
            .is_some_and(|list| list.modules.iter().any(|module| path.starts_with(&module.path)))
    }

    /// Whether the app's folder has this file, be it a link; unknown for an archive.
    pub(crate) fn has_file(&self, env: &BTreeMap<String, String>, path: &Path) -> Option<bool> {
        let found = self.look_at(env, path)?;
        Some(found.is_ok_and(|found| !found.is_dir()))
    }

    /// Whether the app's folder is known to have this folder.
    pub(crate) fn has_folder(&self, env: &BTreeMap<String, String>, path: &Path) -> bool {
        self.look_at(env, path).and_then(Result::ok).is_some_and(|found| found.is_dir())
    }

    /// A file of the app's folder; none if there is no such file, and of an archive. Links are not followed.
    pub(crate) fn read_file(
        &self,
        env: &BTreeMap<String, String>,
        name: &str,
        limit: u64,
    ) -> io::Result<Option<Vec<u8>>> {
        let Self::Tree { directory, .. } = self else { return Ok(None) };
        let folder = directory.join(app_folder(env)).canonicalize();
        let Ok(folder) = folder.and_then(|folder| Ok((folder, directory.canonicalize()?))) else {
            return Ok(None);
        };
        let path = folder.0.join(name);
        let is_file = std::fs::symlink_metadata(&path).is_ok_and(|found| found.is_file());
        // A directory in the name may be a link that leaves the repository.
        if !is_file || !path.canonicalize()?.starts_with(&folder.1) {
            return Ok(None);
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
        if bytes.len() as u64 > limit {
            let text = format!("the file is larger than {limit} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }
        Ok(Some(bytes))
    }

    /// Like [`Self::read_file`], for text. A file in an unknown encoding is an error.
    pub(crate) fn read_text(
        &self,
        env: &BTreeMap<String, String>,
        name: &str,
        limit: u64,
    ) -> io::Result<Option<String>> {
        let bytes = self.read_file(env, name, limit)?;
        Ok(bytes.as_deref().map(slug::decode).transpose()?)
    }

    fn look_at(
        &self,
        env: &BTreeMap<String, String>,
        path: &Path,
    ) -> Option<io::Result<std::fs::Metadata>> {
        match self {
            Self::Tree { .. } if self.is_in_submodule(env, path) => None,
            Self::Tree { directory, .. } => {
                Some(std::fs::symlink_metadata(directory.join(app_folder(env)).join(path)))
            }
            Self::Archive(_) | Self::Image(_) => None,
        }
    }

    /// Writes the whole stream. Blocks.
    pub(crate) fn send(self, env: &BTreeMap<String, String>, to: PipeWriter) -> io::Result<()> {
        let mut archive = Archive::new(to);
        let time = match self {
            Self::Tree { directory, time, .. } => {
                let leaves_out = |path: &Path| VCS.iter().any(|vcs| path.ends_with(vcs));
                let link =
                    |name: &[u8], target: &[u8]| tree::link_inside(name, target, &app_folder(env));
                let style = Style {
                    leaves_out: &leaves_out,
                    link: &link,
                    time: Some(time),
                    plain_modes: true,
                };
                archive.add_tree(&directory, b"", style)?;
                time
            }
            Self::Archive(from) => {
                archive.add_archive(from)?;
                0
            }
            Self::Image(_) => 0,
        };
        for (name, value) in env.iter().filter(|(name, _)| is_file_name(name)) {
            archive.add_file(format!("{ENV_DIR}{name}").as_bytes(), value.as_bytes(), time)?;
        }
        archive.finish()?.finish()
    }
}

/// The folder of the tree that the builder makes the app.
fn app_folder(env: &BTreeMap<String, String>) -> PathBuf {
    let named = env.get("PROJECT_PATH").map_or("", |path| path.trim());
    let parts = Path::new(named).components();
    parts.filter(|part| matches!(part, Component::Normal(_))).collect()
}

/// Whether a variable can be a file of its name. Others reach the app, but no buildpack.
pub(crate) fn is_file_name(name: &str) -> bool {
    !name.is_empty() && name != "." && name != ".." && !name.contains(['/', '\0'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::TryStreamExt as _;

    async fn sent(source: Source, env: &[(&str, &str)]) -> io::Result<Vec<(String, Vec<u8>)>> {
        let env =
            env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let (writer, pieces) = crate::pipe::writer();
        let sending = tokio::task::spawn_blocking(move || source.send(&env, writer));
        let all: Vec<_> = pieces.try_collect().await?;
        sending.await.unwrap()?;
        let bytes = all.concat();
        let mut archive = tar::Archive::new(&bytes[..]);
        let read = |entry: io::Result<tar::Entry<'_, &[u8]>>| {
            let mut entry = entry?;
            let mut bytes = Vec::new();
            entry.read_to_end(&mut bytes)?;
            Ok((entry.path()?.to_string_lossy().into_owned(), bytes))
        };
        archive.entries()?.map(read).collect()
    }

    #[tokio::test]
    async fn files_of_version_control_stay_behind_and_the_environment_follows() {
        let dir = tempfile::tempdir().unwrap();
        for name in [".git/config", "a/.git", "a/b", ".gitignore", "Procfile"] {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, name).unwrap();
        }
        let source = Source::Tree {
            directory: dir.path().to_owned(),
            time: 1,
            submodules: slug::Submodules::default(),
        };
        let env = [("FOO", "bar"), ("../x", "no"), ("", "no")];
        let names: Vec<_> =
            sent(source, &env).await.unwrap().into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, [".gitignore", "Procfile", "a/", "a/b", &format!("{ENV_DIR}FOO")]);
    }

    #[tokio::test]
    async fn an_archive_passes_with_the_environment_at_its_end() {
        let mut archive = Archive::new(Vec::new());
        let long = "n".repeat(150);
        archive.add_file(long.as_bytes(), b"long", 1).unwrap();
        archive.add_file(b"x", &[1; 700], 1).unwrap();
        let bytes = archive.finish().unwrap();
        let whole = Source::Archive(Box::new(io::Cursor::new(bytes.clone())));
        let got = sent(whole, &[("K", "V")]).await.unwrap();
        let want = [
            (long, b"long".to_vec()),
            ("x".into(), vec![1; 700]),
            (format!("{ENV_DIR}K"), b"V".to_vec()),
        ];
        assert_eq!(got, want);
        let cut = Source::Archive(Box::new(io::Cursor::new(bytes[..1700].to_vec())));
        assert!(sent(cut, &[]).await.is_err());
    }
}
