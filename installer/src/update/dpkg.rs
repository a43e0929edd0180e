//! Inspects and installs Flynn's Debian packages, and saves the installed programs for a rollback.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use host_api::Architecture;
use kit_units::Bytes;
use operator::hinted;

/// The package with the programs. The others, `flynn-NAME`, have only layers.
pub(super) const NAME: &str = "flynn";
/// The control file of `flynn` with the paths of the layers that its images need from the other packages.
const LAYERS: &str = "layers";
/// A format string that recreates the installed package's control file.
const CONTROL: &str = "Package: ${Package}\nVersion: ${Version}\nArchitecture: ${Architecture}\n\
     Maintainer: ${Maintainer}\nDepends: ${Depends}\nInstalled-Size: ${Installed-Size}\n\
     Description: ${binary:Summary}\n";

/// A validated package file.
#[derive(Debug)]
pub(super) struct Package {
    pub(super) file: PathBuf,
    pub(super) version: String,
    pub(super) name: String,
    /// The size of the file in bytes.
    pub(super) size: u64,
    /// Free bytes needed for its files, and for the old package in case of a rollback.
    pub(super) required_space: u64,
}

impl Package {
    pub(super) fn open(file: &Path) -> anyhow::Result<Self> {
        let name = file.display();
        let size = fs::metadata(file).with_context(|| format!("cannot read {name}"))?.len();
        let file = std::path::absolute(file)?;
        let mut show = Command::new("dpkg-deb");
        show.args([
            "--show",
            "--showformat=${Package} ${Version} ${Architecture} ${Installed-Size}",
        ]);
        let fields = output(show.arg(&file));
        let fields = fields.with_context(|| format!("{name} is not a Debian package (.deb)"))?;
        let [package, version, architecture, kilobytes] = fields.split(' ').collect::<Vec<_>>()[..]
        else {
            bail!("{name} is not a {NAME} package")
        };
        ensure!(package == NAME || is_layer_package(package), "{name} is not a {NAME} package");
        let own = Architecture::NATIVE;
        if architecture != own.as_str() {
            let message = format!("{name} is a package for {architecture}, but this host is {own}");
            return Err(hinted(message, format!("use {}", own.package_file(package, version))));
        }
        let unpacked = kilobytes.parse::<u64>().unwrap_or(0).saturating_mul(1024).max(size);
        Ok(Self {
            file,
            version: version.to_owned(),
            name: package.to_owned(),
            size,
            required_space: unpacked.saturating_mul(2),
        })
    }

    pub(super) fn has_programs(&self) -> bool {
        self.name == NAME
    }

    /// The packages of layers in the same directory, whose file names differ only in the package's name.
    pub(super) fn find_layer_packages(&self) -> anyhow::Result<Vec<Self>> {
        let rest = self.file.file_name().and_then(|name| name.to_str()?.strip_prefix(NAME));
        let (Some(rest), Some(dir), true) = (rest, self.file.parent(), self.has_programs()) else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        for entry in fs::read_dir(dir).with_context(|| format!("cannot list {}", dir.display()))? {
            let file = entry?.path();
            let name = file.file_name().and_then(|name| name.to_str()?.strip_suffix(rest));
            let Some(name) = name.filter(|name| is_layer_package(name)) else { continue };
            let package = Self::open(&file)?;
            ensure!(
                package.name == name && package.version == self.version,
                "{} is not version {} of {name}",
                file.display(),
                self.version
            );
            found.push(package);
        }
        found.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(found)
    }

    /// The layers that it needs from other packages.
    pub(super) fn layers(&self) -> String {
        output(Command::new("dpkg-deb").arg("--info").arg(&self.file).arg(LAYERS))
            .unwrap_or_default()
    }

    /// Whether this version of the package is installed.
    pub(super) fn is_installed(&self) -> bool {
        version_of(&self.name).as_ref() == Some(&self.version)
    }

    pub(super) fn check_free_space(&self, data_dir: &Path) -> anyhow::Result<()> {
        for dir in [Path::new("/usr"), data_dir] {
            let disk = rustix::fs::statvfs(dir)?;
            let free = disk.f_bavail * disk.f_frsize;
            ensure!(
                free >= self.required_space,
                "{} has {} free, and the update needs {}; `flynn-host disk` shows disk usage",
                dir.display(),
                Bytes(free).rounded(),
                Bytes(self.required_space).rounded(),
            );
        }
        Ok(())
    }

    pub(super) fn install(&self) -> anyhow::Result<()> {
        output(Command::new("dpkg").arg("--install").arg(&self.file)).map(drop)
    }
}

fn is_layer_package(name: &str) -> bool {
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric());
    name.strip_prefix("flynn-").is_some_and(is_word)
}

/// [`Package::layers`] of the installed `flynn`.
pub(super) fn installed_layers() -> String {
    output(Command::new("dpkg-query").args(["--control-show", NAME, LAYERS])).unwrap_or_default()
}

/// The installed version, unless it is only partially installed.
pub(super) fn installed_version() -> Option<String> {
    version_of(NAME)
}

/// Compares versions by Debian's rules.
pub(super) fn is_older(version: &str, other: &str) -> anyhow::Result<bool> {
    let done =
        Command::new("dpkg").args(["--compare-versions", "--", version, "lt", other]).output();
    match done.context("cannot start dpkg")?.status.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        _ => bail!("cannot compare the versions {version:?} and {other:?}"),
    }
}

pub(super) fn version_of(package: &str) -> Option<String> {
    let args = ["--show", "--showformat=${db:Status-Status} ${Version}", package];
    let fields = output(Command::new("dpkg-query").args(args)).ok()?;
    fields.strip_prefix("installed ").map(str::to_owned)
}

/// A copy of the installed package's files, from which it can be rebuilt. Uses hard links where possible, and is
/// removed on drop.
#[derive(Debug)]
pub(super) struct Saved {
    dir: PathBuf,
    pub(super) version: String,
}

impl Saved {
    /// Saves the files in the new directory `dir`; `None` if no package is installed.
    pub(super) fn installed(dir: PathBuf) -> anyhow::Result<Option<Self>> {
        let Some(version) = installed_version() else { return Ok(None) };
        let saved = Self { dir, version };
        let root = saved.dir.join("root");
        let control = root.join("DEBIAN");
        create_directory(&control)?;
        for path in query(&["--listfiles"])?.lines() {
            if let Some(relative) = path.strip_prefix('/').filter(|path| *path != ".") {
                keep(Path::new(path), &root.join(relative))
                    .with_context(|| format!("cannot save {path}"))?;
            }
        }
        for path in query(&["--control-path"])?.lines().map(Path::new) {
            fs::copy(path, control.join(path.extension().unwrap_or_default()))?;
        }
        fs::write(control.join("control"), query(&["--show", "--showformat", CONTROL])?)?;
        create_directory(&root)?;
        Ok(Some(saved))
    }

    pub(super) fn install(&self) -> anyhow::Result<()> {
        let file = self.dir.join("previous.deb");
        let mut build = Command::new("dpkg-deb");
        output(build.args(["-Znone", "--build"]).arg(self.dir.join("root")).arg(&file))?;
        fs::remove_dir_all(self.dir.join("root"))?;
        Package::open(&file)?.install()
    }
}

impl Drop for Saved {
    fn drop(&mut self) {
        // The next update removes what is left.
        drop(fs::remove_dir_all(&self.dir));
    }
}

fn keep(from: &Path, to: &Path) -> io::Result<()> {
    if from.is_dir() {
        create_directory(to)
    } else if from.is_symlink() {
        symlink(fs::read_link(from)?, to)
    } else if from.exists() {
        fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))
    } else {
        // Minimal systems omit man pages.
        Ok(())
    }
}

/// Creates a directory with the mode that dpkg-deb requires, regardless of the umask.
fn create_directory(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
}

fn query(args: &[&str]) -> anyhow::Result<String> {
    output(Command::new("dpkg-query").args(args).arg(NAME))
}

/// Runs a command and returns its standard output, or fails with its standard error.
fn output(command: &mut Command) -> anyhow::Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let done = command.stdin(Stdio::null()).output();
    let done = done.with_context(|| format!("cannot start {program}"))?;
    ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr).trim());
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_packages_of_the_same_version_are_found_beside_the_programs() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        create_directory(&root.join("DEBIAN")).unwrap();
        fs::write(root.join("DEBIAN/layers"), "/flynn-build/one\n").unwrap();
        let build = |name: &str, version: &str, file: &str| {
            let architecture = Architecture::NATIVE;
            let control =
                format!("Package: {name}\nVersion: {version}\nArchitecture: {architecture}\n");
            fs::write(root.join("DEBIAN/control"), control).unwrap();
            let file = dir.path().join(file);
            let mut build = Command::new("dpkg-deb");
            output(build.args(["--nocheck", "-Znone", "--build"]).arg(&root).arg(&file)).unwrap();
            Package::open(&file)
        };
        let programs = build("flynn", "2", "flynn_2.deb").unwrap();
        assert_eq!(programs.layers(), "/flynn-build/one\n");
        build("flynn-mariadb", "2", "flynn-mariadb_2.deb").unwrap();
        build("flynn-mongodb", "1", "flynn-mongodb_1.deb").unwrap();
        let layers = build("flynn-build", "2", "flynn-build_2.deb").unwrap();
        let found = programs.find_layer_packages().unwrap().into_iter().map(|it| it.name);
        assert_eq!(Vec::from_iter(found), ["flynn-build", "flynn-mariadb"]);
        assert!(layers.find_layer_packages().unwrap().is_empty());

        build("flynn-mongodb", "1", "flynn-mongodb_2.deb").unwrap();
        let error = programs.find_layer_packages().unwrap_err().to_string();
        assert!(error.ends_with("is not version 2 of flynn-mongodb"), "{error}");
        let error = build("other", "2", "other.deb").unwrap_err().to_string();
        assert!(error.ends_with("is not a flynn package"), "{error}");
    }

    #[test]
    fn only_packages_of_the_own_architecture_open() {
        let dir = tempfile::tempdir().unwrap();
        let (root, file) = (dir.path().join("root"), dir.path().join("flynn.deb"));
        create_directory(&root.join("DEBIAN")).unwrap();
        for architecture in [Architecture::Amd64, Architecture::Arm64] {
            let control = format!("Package: flynn\nVersion: 1\nArchitecture: {architecture}\n");
            fs::write(root.join("DEBIAN/control"), control).unwrap();
            let mut build = Command::new("dpkg-deb");
            output(build.args(["--nocheck", "--build"]).arg(&root).arg(&file)).unwrap();
            let (opened, own) = (Package::open(&file), Architecture::NATIVE);
            if architecture == own {
                assert_eq!(opened.unwrap().version, "1");
            } else {
                let error = operator::format_error(&opened.unwrap_err());
                let end = format!("but this host is {own}\nhint: use flynn_1_{own}.deb\n");
                assert!(error.ends_with(&end), "{error}");
            }
        }
    }
}
