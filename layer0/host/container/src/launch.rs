//! Starts supervisors from the daemon with a plain spawn, which is safe in a process with several
//! threads.
//!
//! The supervisor gets the description as a sealed memory file on standard input and the job's
//! listening socket on standard output. So no secret is in argv or the environment, and `std` can
//! use posix_spawn, whose cost does not grow with the daemon's memory.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use kit_atomic_file::unless_missing;
use rustix::fs::{MemfdFlags, Mode, OFlags, SealFlags};

use crate::protocol::{JobSpec, SOCKET_NAME};

/// The argument with which `flynn-init` runs as a supervisor.
pub const SUPERVISE: &str = "supervise";

/// Executes the supervisor of one job and returns it as a child process.
///
/// The supervisor creates its own session and outlives the daemon. The caller reaps the child; a
/// restarted daemon has no such child and only connects to the job's socket. The socket exists
/// before the child, so [`connect`](crate::client::connect) succeeds at once. The connection is
/// answered as soon as the child has read its description, and breaks when the child ends before.
pub fn launch(init_binary: &Path, spec: &JobSpec) -> io::Result<Child> {
    let sealed = sealed_spec(spec)?;
    let listener = OwnedFd::from(listen(&spec.job_dir)?);
    let mut command = Command::new(init_binary);
    command.arg0("flynn-init").arg(SUPERVISE).env_clear();
    command.stdin(sealed).stdout(listener).stderr(Stdio::null());
    command.spawn()
}

fn sealed_spec(spec: &JobSpec) -> io::Result<OwnedFd> {
    let fd = rustix::fs::memfd_create("job", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut file = File::from(fd);
    file.write_all(&serde_json::to_vec(spec)?)?;
    file.seek(SeekFrom::Start(0))?;
    rustix::fs::fcntl_add_seals(
        &file,
        SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE,
    )?;
    Ok(file.into())
}

/// The job's socket. It is bound through a descriptor of its directory, because socket paths are
/// limited to 108 bytes.
fn listen(job_dir: &Path) -> io::Result<UnixListener> {
    unless_missing(std::fs::remove_file(job_dir.join(SOCKET_NAME)))?;
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    let dir = rustix::fs::open(job_dir, flags, Mode::empty())?;
    UnixListener::bind(format!("/proc/self/fd/{}/{SOCKET_NAME}", dir.as_raw_fd()))
}
