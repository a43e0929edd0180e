//! Inspects and installs Flynn's Debian package, and saves the installed one for a rollback.

use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};
use host_api::Architecture;
use kit_units::Bytes;
use operator::hinted;

const NAME: &str = "flynn";
/// The package with the Debian layers of the build images.
const BUILD_NAME: &str = "flynn-build";
/// A format string that recreates the installed package's control file.
const CONTROL: &str = "Package: ${Package}\nVersion: ${Version}\nArchitecture: ${Architecture}\n\
     Maintainer: ${Maintainer}\nDepends: ${Depends}\nInstalled-Size: ${Installed-Size}\n\
     Description: ${binary:Summary}\n";

/// A validated package file.
#[derive(Debug)]
pub(super) struct Package {
    pub(super) file: PathBuf,
    pub(super) version: String,
    /// Whether it is `flynn-build`, which has no programs.
    pub(super) is_build: bool,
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
        let [package @ (NAME | BUILD_NAME), version, architecture, kilobytes] =
            fields.split(' ').collect::<Vec<_>>()[..]
        else {
            bail!("{name} is not a {NAME} package")
        };
        let own = Architecture::NATIVE;
        if architecture != own.as_str() {
            let message = format!("{name} is a package for {architecture}, but this host is {own}");
            return Err(hinted(message, format!("use {}", own.package_file(package, version))));
        }
        let unpacked = kilobytes.parse::<u64>().unwrap_or(0).saturating_mul(1024).max(size);
        Ok(Self {
            file,
            version: version.to_owned(),
            is_build: package == BUILD_NAME,
            size,
            required_space: unpacked.saturating_mul(2),
        })
    }

    /// The file of `flynn-build` in the same directory, whose name differs only in the package's name.
    pub(super) fn find_build_package(&self) -> anyhow::Result<Option<Self>> {
        let rest = self.file.file_name().and_then(|name| name.to_str()?.strip_prefix(NAME));
        let file = rest.map(|rest| self.file.with_file_name(format!("{BUILD_NAME}{rest}")));
        let Some(file) = file.filter(|file| file.exists()) else { return Ok(None) };
        let (build, version) = (Self::open(&file)?, &self.version);
        ensure!(
            build.is_build && build.version == *version,
            "{} is not version {version} of {BUILD_NAME}",
            file.display()
        );
        Ok(Some(build))
    }

    /// Whether this version of the package is installed.
    pub(super) fn is_installed(&self) -> bool {
        version_of(if self.is_build { BUILD_NAME } else { NAME }).as_ref() == Some(&self.version)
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

fn version_of(package: &str) -> Option<String> {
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
