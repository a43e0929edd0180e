//! The directories of a build, and the user that buildpacks run as.

use std::fs::{self, Permissions};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};

use crate::config::{Config, Directories, User};
use crate::error::BuildError;

/// The directory in a source tar that holds the app's environment, one file per variable.
pub(crate) const ENV_COOKIE: &str = ".ENV_DIR_bdca46b87df0537eaefe79bb632d37709ff1df18";
/// The largest Procfile, `.release` and the like that is read.
const MAX_TEXT: u64 = 1 << 20;

/// The paths of one build.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// The app, at the path where it will run.
    pub app: PathBuf,
    /// The buildpacks' cache directory.
    pub cache: PathBuf,
    /// The package managers' caches, which are restored on request.
    pub downloads: PathBuf,
    /// The pipes for the buildpacks' requests.
    pub requests: PathBuf,
    /// The app's environment, one file per variable.
    pub env: PathBuf,
    /// The build user's home directory.
    pub home: PathBuf,
    /// Language runtimes, at the path where they will run.
    pub runtimes: PathBuf,
    pub buildpacks: PathBuf,
    /// The builder's own files, inaccessible to buildpacks.
    pub work: PathBuf,
    pub tmp: PathBuf,
    pub user: Option<User>,
}

impl Layout {
    pub(crate) fn prepare(config: &Config) -> Result<Self, BuildError> {
        let Directories { tmp, app, runtimes, .. } = &config.directories;
        let layout = Self {
            app: app.clone(),
            cache: tmp.join("cache"),
            downloads: tmp.join("downloads"),
            requests: tmp.join("requests"),
            env: tmp.join("env"),
            home: tmp.join("home"),
            runtimes: runtimes.clone(),
            buildpacks: tmp.join("buildpacks"),
            work: tmp.join("work"),
            tmp: tmp.clone(),
            user: config.user,
        };
        layout
            .create_directories(tmp)
            .map_err(BuildError::io("cannot create the build directories"))?;
        if let Some(accounts) = &config.directories.accounts {
            layout.add_account(accounts).map_err(BuildError::io("cannot add the build user"))?;
        }
        Ok(layout)
    }

    fn create_directories(&self, tmp: &Path) -> io::Result<()> {
        fs::create_dir_all(tmp)?;
        fs::set_permissions(tmp, Permissions::from_mode(0o1777))?;
        // An image may have an empty directory there, which overlayfs could not rename.
        drop(fs::remove_dir(&self.app));
        // Neither `app` nor `runtimes` may be a link: tools would record its target, which jobs lack.
        for directory in
            [&self.app, &self.runtimes, &self.cache, &self.home, &self.buildpacks, &self.work]
        {
            fs::create_dir_all(directory)?;
            self.chown(directory)?;
        }
        // The build user installs other versions next to the mounted runtimes.
        for name in fs::read_dir(&self.runtimes)? {
            self.chown(&name?.path())?;
        }
        if self.user.is_some() {
            lchown(&self.work, Some(0), Some(0))?;
        }
        fs::set_permissions(&self.work, Permissions::from_mode(0o700))
    }

    /// Changes the owner to the build user, without following links.
    pub(crate) fn chown(&self, path: &Path) -> io::Result<()> {
        match self.user {
            Some(user) => lchown(path, Some(user.uid), Some(user.gid)),
            None => Ok(()),
        }
    }

    /// Changes the owner of a directory recursively.
    pub(crate) fn chown_tree(&self, directory: &Path) -> io::Result<()> {
        if self.user.is_none() {
            return Ok(());
        }
        let mut pending = vec![directory.to_owned()];
        while let Some(path) = pending.pop() {
            self.chown(&path)?;
            if fs::symlink_metadata(&path)?.is_dir() {
                for entry in fs::read_dir(&path)? {
                    pending.push(entry?.path());
                }
            }
        }
        Ok(())
    }

    fn add_account(&self, accounts: &Path) -> io::Result<()> {
        let Some(user) = self.user else { return Ok(()) };
        let passwd = accounts.join("passwd");
        let text = with_account(&fs::read_to_string(&passwd)?, user, &self.home);
        fs::write(&passwd, text)?;
        let group = accounts.join("group");
        let text = with_group(&fs::read_to_string(&group)?, user);
        fs::write(&group, text)
    }

    /// Moves the app's environment out of the source, keeping only regular files with valid variable names. An app
    /// without variables gets an empty directory.
    pub(crate) fn take_environment(&self) -> io::Result<()> {
        let cookie = self.app.join(ENV_COOKIE);
        if !fs::symlink_metadata(&cookie).is_ok_and(|found| found.is_dir()) {
            return fs::create_dir_all(&self.env);
        }
        fs::rename(&cookie, &self.env)?;
        for entry in fs::read_dir(&self.env)? {
            let entry = entry?;
            let is_variable = entry.file_name().to_str().is_some_and(is_variable);
            let is_file = entry.file_type()?.is_file();
            match (is_variable && is_file, entry.file_type()?.is_dir()) {
                (true, _) => {}
                (false, true) => fs::remove_dir_all(entry.path())?,
                (false, false) => fs::remove_file(entry.path())?,
            }
        }
        Ok(())
    }

    /// Reads one of the app's environment variables.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        // Build code owns the directory and could link to a file that only the builder may read.
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file =
            fs::File::from(rustix::fs::open(self.env.join(name), flags, Mode::empty()).ok()?);
        io::read_to_string(file.take(MAX_TEXT)).ok()
    }

    /// Fails if build code has replaced one of the directories that are packed, for example by a link.
    pub(crate) fn check_directories(&self) -> Result<(), BuildError> {
        for path in [&self.app, &self.cache, &self.runtimes] {
            if !fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) {
                let action = format!("the build removed or replaced {}", path.display());
                return Err(BuildError::Io { action, source: io::ErrorKind::NotADirectory.into() });
            }
        }
        Ok(())
    }

    /// Replaces whatever is at `path` by a new file of the build's user. A link there is not followed.
    pub(crate) fn replace_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        // If something remains, the file cannot be created.
        drop(fs::remove_file(path).or_else(|_| fs::remove_dir_all(path)));
        let mut file = fs::File::create_new(path)?;
        file.write_all(bytes)?;
        let Some(user) = self.user else { return Ok(()) };
        std::os::unix::fs::fchown(&file, Some(user.uid), Some(user.gid))
    }

    /// Reads a small text file of the app, if it exists. Links to files outside the app are rejected, because the
    /// builder has more privileges than the app.
    pub(crate) fn app_text(&self, name: &str) -> Result<Option<String>, BuildError> {
        let path = self.app.join(name);
        let reading = || format!("cannot read {name}");
        let (Ok(real), Ok(root)) = (path.canonicalize(), self.app.canonicalize()) else {
            return Ok(None);
        };
        if !real.starts_with(&root) {
            return Err(BuildError::Outside(PathBuf::from(name)));
        }
        if !real.is_file() {
            return Ok(None);
        }
        let file = fs::File::open(&real).map_err(BuildError::io(reading()))?;
        let mut bytes = Vec::new();
        file.take(MAX_TEXT).read_to_end(&mut bytes).map_err(BuildError::io(reading()))?;
        slug::decode(&bytes).map(Some).map_err(|error| BuildError::io(reading())(error.into()))
    }
}

pub(crate) fn is_variable(name: &str) -> bool {
    let starts = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_');
    starts && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// Adds the build user to the text of a passwd file.
pub(crate) fn with_account(passwd: &str, user: User, home: &Path) -> String {
    let User { uid, gid } = user;
    let line = format!("flynn:x:{uid}:{gid}:Flynn:{}:/bin/bash", home.display());
    with_line(passwd, &line)
}

/// Adds the build user's group to the text of a group file.
pub(crate) fn with_group(group: &str, user: User) -> String {
    with_line(group, &format!("flynn:x:{}:", user.gid))
}

fn with_line(text: &str, line: &str) -> String {
    let others = text.lines().filter(|line| !line.starts_with("flynn:"));
    others.chain([line]).map(|line| format!("{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_account_is_added_once() {
        let once = with_account("root:x:0:0::/root:/bin/sh\n", User::FLYNN, Path::new("/tmp/home"));
        let twice = with_account(&once, User::FLYNN, Path::new("/app"));
        let want = "root:x:0:0::/root:/bin/sh\nflynn:x:5000:5000:Flynn:/app:/bin/bash\n";
        assert_eq!(twice, want);
        assert_eq!(with_group("", User::FLYNN), "flynn:x:5000:\n");
    }

    #[test]
    fn variable_names_are_validated() {
        for good in ["A", "_a", "npm_config_x1"] {
            assert!(is_variable(good), "{good}");
        }
        for bad in ["", "1A", "A-B", "A=B", ".x", "ä"] {
            assert!(!is_variable(bad), "{bad}");
        }
    }
}
