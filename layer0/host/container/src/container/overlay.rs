//! The job's root: an overlay of its read-only layers, id-mapped and shared with other jobs, and a
//! private writable directory.

use std::ffi::CString;
use std::fs;
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::{DirBuilderExt, chown};
use std::path::{Path, PathBuf};

use kit_oci::MAX_LAYERS;
use rustix::fs::CWD;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountFlags, MoveMountFlags, UnmountFlags,
    fsconfig_create, fsconfig_set_fd, fsconfig_set_string, fsmount, fsopen, mount, move_mount,
    unmount,
};

use super::idmap::{IdMap, mapped_tree};
use crate::error::{SetupError, Step};
use crate::protocol::LayerMethod;
use crate::sys::{ATTR_NODEV, ATTR_NOSUID, ATTR_RDONLY};

const LAYER_ATTRIBUTES: u64 = ATTR_RDONLY | ATTR_NOSUID | ATTR_NODEV;
/// Maximum length of the options of mount(2): one page of the smallest size.
const CLASSIC_OPTIONS_MAX: usize = 4095;

/// Whether directories of the layers can be renamed. Builds depend on that to reuse their dependencies without copying.
/// The kernel refuses it for a daemon in a user namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Redirects {
    On,
    KernelDefault,
}

/// The parts of a job's root.
pub(crate) struct Overlay<'a> {
    /// Ordered from the bottom up.
    pub(crate) layers: &'a [PathBuf],
    /// Directory in which `upper`, `work`, `root` and, while mounting, `lower` are created.
    pub(crate) scratch: &'a Path,
    pub(crate) layer_method: LayerMethod,
    pub(crate) ids: IdMap<'a>,
}

/// Mounts the overlay and returns the path of its root.
pub(crate) fn mount_overlay(overlay: &Overlay<'_>) -> Result<PathBuf, SetupError> {
    if overlay.layers.is_empty() {
        return Err(SetupError::because("mounting the root", "the job has no layer"));
    }
    overlay.prepare_scratch().step("preparing the scratch directory")?;
    let mut failure = None;
    for redirects in [Redirects::On, Redirects::KernelDefault] {
        failure = None;
        for way in overlay.ways() {
            match overlay.mount_by(*way, redirects) {
                Ok(()) => return Ok(overlay.scratch.join("root")),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
    }
    Err(failure
        .unwrap_or_else(|| SetupError::because("mounting the root", "no supported mount method")))
}

impl Overlay<'_> {
    /// The upper and work directories belong to the job's root user. Other users of the host have
    /// no access, because the job's files may be setuid for its range.
    fn prepare_scratch(&self) -> io::Result<()> {
        let owner = self.ids.host_id(0);
        for (name, mode) in [("upper", 0o755), ("work", 0o755), ("root", 0o755)] {
            let path = self.scratch.join(name);
            match fs::DirBuilder::new().mode(mode).create(&path) {
                Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
                Ok(()) | Err(_) => chown(&path, Some(owner), Some(owner))?,
            }
        }
        Ok(())
    }

    fn ways(&self) -> &'static [LayerMethod] {
        match self.layer_method {
            LayerMethod::Auto => {
                &[LayerMethod::Descriptors, LayerMethod::Paths, LayerMethod::Classic]
            }
            LayerMethod::Descriptors => &[LayerMethod::Descriptors],
            LayerMethod::Paths => &[LayerMethod::Paths],
            LayerMethod::Classic => &[LayerMethod::Classic],
        }
    }

    fn mount_by(&self, way: LayerMethod, redirects: Redirects) -> Result<(), SetupError> {
        match way {
            LayerMethod::Auto | LayerMethod::Descriptors => self.by_descriptors(redirects),
            LayerMethod::Paths => self.attached(|paths| self.by_paths(paths, redirects)),
            LayerMethod::Classic => self.attached(|paths| self.classic(paths.len(), redirects)),
        }
    }

    /// Passes detached layers to the overlay by descriptors, which must stay open until it is
    /// created.
    fn by_descriptors(&self, redirects: Redirects) -> Result<(), SetupError> {
        let context = self.context(redirects)?;
        let mut layers = Vec::with_capacity(self.layers.len());
        for layer in self.layers.iter().rev() {
            let tree = mapped_tree(layer, self.ids, LAYER_ATTRIBUTES, false)?;
            fsconfig_set_fd(context.as_fd(), "lowerdir+", tree.as_fd())
                .step_with(|| format!("adding layer {}", layer.display()))?;
            layers.push(tree);
        }
        self.create(&context)
    }

    fn by_paths(&self, lowers: &[PathBuf], redirects: Redirects) -> Result<(), SetupError> {
        let context = self.context(redirects)?;
        for lower in lowers.iter().rev() {
            fsconfig_set_string(context.as_fd(), "lowerdir+", lower.as_path())
                .step_with(|| format!("adding layer {}", lower.display()))?;
        }
        self.create(&context)
    }

    fn classic(&self, layers: usize, redirects: Redirects) -> Result<(), SetupError> {
        let directory = fs::File::open(self.scratch.join("lower")).step("preparing the layers")?;
        let options = classic_options(directory.as_raw_fd(), layers, self.scratch, redirects)?;
        let options = CString::new(options).map_err(io::Error::from).step("mounting the root")?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV;
        mount("overlay", self.scratch.join("root"), "overlay", flags, Some(options.as_c_str()))
            .step("mounting the root")
    }

    fn context(&self, redirects: Redirects) -> Result<OwnedFd, SetupError> {
        let context = fsopen("overlay", FsOpenFlags::FSOPEN_CLOEXEC).step("opening overlayfs")?;
        fsconfig_set_string(context.as_fd(), "source", "overlay").step("naming the root")?;
        if redirects == Redirects::On {
            fsconfig_set_string(context.as_fd(), "redirect_dir", "on")
                .step("enabling redirects")?;
        }
        Ok(context)
    }

    fn create(&self, context: &OwnedFd) -> Result<(), SetupError> {
        for (key, name) in [("upperdir", "upper"), ("workdir", "work")] {
            fsconfig_set_string(context.as_fd(), key, self.scratch.join(name))
                .map_err(|error| explained(context, error))
                .step_with(|| format!("setting {key}"))?;
        }
        fsconfig_create(context.as_fd())
            .map_err(|error| explained(context, error))
            .step("creating the overlay")?;
        let attributes = MountAttrFlags::MOUNT_ATTR_NODEV | MountAttrFlags::MOUNT_ATTR_NOSUID;
        let root = fsmount(context.as_fd(), FsMountFlags::FSMOUNT_CLOEXEC, attributes)
            .step("mounting the root")?;
        let from = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
        move_mount(root.as_fd(), "", CWD, self.scratch.join("root"), from)
            .step("attaching the root")
    }

    /// Attaches the mapped layers at short paths while `build` runs; the overlay keeps copies of
    /// the mounts.
    fn attached(
        &self,
        build: impl FnOnce(&[PathBuf]) -> Result<(), SetupError>,
    ) -> Result<(), SetupError> {
        let folder = self.scratch.join("lower");
        fs::create_dir_all(&folder).step("preparing the layers")?;
        let mut paths = Vec::with_capacity(self.layers.len());
        let mut built = Ok(());
        for (at, layer) in self.layers.iter().enumerate() {
            let path = folder.join(at.to_string());
            built = self.attach_layer(layer, &path);
            if built.is_err() {
                break;
            }
            paths.push(path);
        }
        if built.is_ok() {
            built = build(&paths);
        }
        for path in &paths {
            // Remaining mounts disappear with the supervisor's mount namespace.
            let _ = unmount(path, UnmountFlags::DETACH);
        }
        let _ = fs::remove_dir_all(&folder);
        built
    }

    fn attach_layer(&self, layer: &Path, path: &Path) -> Result<(), SetupError> {
        fs::create_dir_all(path).step("preparing the layers")?;
        let tree = mapped_tree(layer, self.ids, LAYER_ATTRIBUTES, false)?;
        move_mount(tree.as_fd(), "", CWD, path, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
            .step_with(|| format!("attaching layer {}", layer.display()))
    }
}

/// The options of mount(2) for the layers that are attached in the open directory `lower`. Full paths would overflow
/// the options at about 40 layers. Relative ones would need another working directory, which all threads of the
/// daemon share when it probes the kernel.
fn classic_options(
    lower: RawFd,
    layers: usize,
    scratch: &Path,
    redirects: Redirects,
) -> Result<String, SetupError> {
    let paths: Vec<_> = (0..layers).rev().map(|at| format!("/proc/self/fd/{lower}/{at}")).collect();
    let options = format!(
        "lowerdir={},upperdir={},workdir={}{}",
        paths.join(":"),
        scratch.join("upper").display(),
        scratch.join("work").display(),
        if redirects == Redirects::On { ",redirect_dir=on" } else { "" }
    );
    if options.len() > CLASSIC_OPTIONS_MAX {
        let reason = format!(
            "{layers} layers are too many for this kernel: use an image with at most {MAX_LAYERS}"
        );
        return Err(SetupError::because("mounting the root", &reason));
    }
    Ok(options)
}

/// Adds the kernel's message in the mount context to the error, if there is one.
fn explained(context: &OwnedFd, error: rustix::io::Errno) -> io::Error {
    let mut text = [0; 512];
    let error = io::Error::from(error);
    let Ok(clone) = context.try_clone() else { return error };
    match fs::File::from(clone).read(&mut text) {
        Ok(count) if count > 0 => {
            let said = String::from_utf8_lossy(&text[..count]);
            io::Error::new(error.kind(), format!("{error} ({})", said.trim()))
        }
        Ok(_) | Err(_) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_image_fits_into_one_page_of_options() {
        let scratch = Path::new("/var/lib/flynn").join("x".repeat(400));
        let options = classic_options(1023, MAX_LAYERS, &scratch, Redirects::On).unwrap();
        assert!(options.starts_with("lowerdir=/proc/self/fd/1023/126:/proc/self/fd/1023/125:"));
        let error = classic_options(1023, 256, &scratch, Redirects::On).unwrap_err().report();
        assert!(error.contains("at most 127"), "{error}");
    }
}
