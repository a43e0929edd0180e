//! Saves a scratch disk as an unmounted image, and gives such an image to a later job. Every call blocks.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use rustix::mount::UnmountFlags;

use super::disk::Disk;
use super::{ScratchError, io_error};

/// How long the kernel may keep a file system after it was unmounted.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Disk {
    /// Removes everything but the directory `kept`, and moves the image to `to`. An image that arrives there is
    /// consistent, is on the host's disk, and has none of the removed files' data.
    pub(super) fn save(&self, kept: &str, to: &Path) -> Result<(), ScratchError> {
        let root = self.mount_point();
        if self.error_count() != Some(0) {
            return Err(io_error("save", root)(io::Error::other(
                "the disk is damaged or unmounted",
            )));
        }
        let mut remove = Command::new("rm");
        remove.args(["-rf", "--one-file-system", "--"]);
        for entry in fs::read_dir(root).map_err(io_error("list", root))? {
            let entry = entry.map_err(io_error("list", root))?;
            if entry.file_name() != kept && entry.file_name() != "lost+found" {
                remove.arg(entry.path());
            }
        }
        // A job can nest directories so deeply that `remove_dir_all` would overflow the daemon's stack.
        run(&mut remove, "rm")?;
        // Unmounting does not report failed writes.
        let synced = File::open(root).and_then(|root| Ok(rustix::fs::syncfs(root)?));
        synced.map_err(io_error("write", root))?;
        let unmounted = rustix::mount::unmount(root, UnmountFlags::DETACH).map_err(io::Error::from);
        // Removing the mount point also unmounts its copies in other mount namespaces.
        unmounted.and_then(|()| fs::remove_dir(root)).map_err(io_error("unmount", root))?;
        let image = wait_until_unused(self.image()).map_err(io_error("lock", self.image()))?;
        let mut check = Command::new("e2fsck");
        run(check.args(["-f", "-p", "-E", "discard"]).arg(self.image()), "e2fsck")?;
        let publish = || {
            image.set_modified(SystemTime::now())?;
            image.sync_all()?;
            image.unlock()?;
            to.parent().map_or(Ok(()), create_private_directory)?;
            fs::rename(self.image(), to)
        };
        publish().map_err(io_error("save the disk as", to))
    }

    /// Moves a saved image here and mounts it. Returns false if there is none, or if it has not the template's size.
    pub(super) fn restore(&self, saved: &Path, template: &Path) -> Result<bool, ScratchError> {
        let take = || {
            match fs::rename(saved, self.image()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
                renamed => renamed?,
            }
            // Otherwise a power cut could leave a changed image under the old name.
            saved.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())?;
            Ok(fs::metadata(self.image())?.len() == fs::metadata(template)?.len())
        };
        if !take().map_err(io_error("restore", saved))? {
            return Ok(false);
        }
        self.mount().map(|()| true)
    }
}

/// Opens an image once no loop device has it.
fn wait_until_unused(image: &Path) -> io::Result<File> {
    let file = File::options().write(true).open(image)?;
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::sleep(POLL_INTERVAL);
            }
            locked => return locked.map(|()| file).map_err(io::Error::from),
        }
    }
}

fn create_private_directory(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn run(command: &mut Command, tool: &'static str) -> Result<(), ScratchError> {
    let output = command.stdin(Stdio::null()).output().map_err(io_error("run", Path::new(tool)))?;
    if output.status.success() {
        return Ok(());
    }
    // e2fsck reports its findings on stdout.
    let text = [output.stderr, output.stdout].concat();
    Err(ScratchError::Tool { tool, stderr: String::from_utf8_lossy(&text).trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use kit_ids::JobId;
    use kit_units::Bytes;

    use super::super::Scratch;
    use super::*;

    const SIZE: Bytes = Bytes::mib(16);

    fn job(name: &str) -> JobId {
        format!("host1-{name}").parse().unwrap()
    }

    /// Runs a job that leaves a layer and a secret, and saves its disk.
    async fn save_disk(scratch: &Scratch, saved: &Path) {
        let disk = scratch.make(&job("first"), SIZE).await.unwrap();
        fs::create_dir(disk.join("kept")).unwrap();
        fs::write(disk.join("kept/layer"), "a layer").unwrap();
        fs::write(disk.join("login"), "s3cret-value").unwrap();
        rustix::fs::syncfs(File::open(&disk).unwrap()).unwrap();
        scratch.save(&job("first"), "kept", saved.to_owned()).await.unwrap();
        scratch.remove(&job("first")).await.unwrap();
    }

    async fn has_layer(scratch: &Scratch, name: &str, size: Bytes, saved: &Path) -> bool {
        let disk = scratch.make_from(&job(name), size, Some(saved.to_owned())).await.unwrap();
        assert!(!disk.join("login").exists());
        fs::read_to_string(disk.join("kept/layer")).is_ok_and(|text| text == "a layer")
    }

    #[tokio::test]
    async fn one_later_job_gets_the_kept_directory_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = Scratch::open(dir.path().to_owned(), SIZE).unwrap();
        let saved = dir.path().join("saved/app.img");
        save_disk(&scratch, &saved).await;
        let image = fs::read(&saved).unwrap();
        let image = String::from_utf8_lossy(&image);
        assert!(image.contains("a layer") && !image.contains("s3cret-value"));
        assert!(has_layer(&scratch, "second", SIZE, &saved).await);
        assert!(!has_layer(&scratch, "concurrent", SIZE, &saved).await);
        scratch.sweep(&[]).await;
    }

    #[tokio::test]
    async fn a_damaged_image_or_one_of_another_size_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let scratch = Scratch::open(dir.path().to_owned(), SIZE).unwrap();
        let saved = dir.path().join("saved/app.img");
        save_disk(&scratch, &saved).await;
        assert!(!has_layer(&scratch, "larger", Bytes::mib(32), &saved).await);
        File::create_new(&saved).unwrap().set_len(SIZE.0).unwrap();
        assert!(!has_layer(&scratch, "damaged", SIZE, &saved).await);
        assert!(!saved.exists());
        scratch.sweep(&[]).await;
    }
}
