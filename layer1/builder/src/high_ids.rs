//! Lets a build unpack files whose owner is outside the job's user namespace. The kernel refuses such an owner, which
//! fails buildah's pulls, `ADD` and `RUN tar`. A seccomp filter makes these calls succeed without effect. The layers
//! of base images are pushed with their original headers, so the registry still maps their owners.

use std::collections::BTreeMap;
use std::{io, panic, thread};

use kit_oci::MAX_ID;
use seccompiler::{
    BackendError, BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition,
    SeccompFilter, SeccompRule, TargetArch,
};
use tokio::process::{Child, Command};
use tokio::runtime::Handle;

/// The system calls that set an owner, with the position of the user ID. The group ID follows it.
const CALLS: &[(i64, u8)] = &[
    (libc::SYS_fchown, 1),
    (libc::SYS_fchownat, 2),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_chown, 1),
    #[cfg(target_arch = "x86_64")]
    (libc::SYS_lchown, 1),
];

/// Starts a process with the filter. A filter belongs to a thread and its descendants, so a temporary thread starts it.
pub(crate) fn spawn(command: &mut Command) -> io::Result<Child> {
    let (filter, runtime) = (filter().map_err(io::Error::other)?, Handle::current());
    thread::scope(|scope| {
        let starter = thread::Builder::new().spawn_scoped(scope, || {
            let _context = runtime.enter();
            seccompiler::apply_filter(&filter).map_err(io::Error::other)?;
            command.spawn()
        })?;
        starter.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

fn filter() -> Result<BpfProgram, BackendError> {
    let is_high = |argument: u8| -> Result<SeccompRule, BackendError> {
        let compare = |operator, id: u32| {
            SeccompCondition::new(argument, SeccompCmpArgLen::Dword, operator, id.into())
        };
        // The highest number means "unchanged".
        SeccompRule::new(vec![
            compare(SeccompCmpOp::Gt, MAX_ID)?,
            compare(SeccompCmpOp::Ne, u32::MAX)?,
        ])
    };
    let mut rules = BTreeMap::new();
    for (call, user) in CALLS {
        rules.insert(*call, vec![is_high(*user)?, is_high(*user + 1)?]);
    }
    let target = TargetArch::try_from(std::env::consts::ARCH)?;
    SeccompFilter::new(rules, SeccompAction::Allow, SeccompAction::Errno(0), target)?.try_into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_calls_with_high_ids_are_skipped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let owner = || {
            let found = rustix::fs::stat(file.path()).unwrap();
            (found.st_uid, found.st_gid)
        };
        for (ids, is_skipped) in
            [("1516583083", true), (":65536", true), ("7:65536", true), ("65535", false)]
        {
            let before = owner();
            let mut child = spawn(Command::new("chown").arg(ids).arg(file.path())).unwrap();
            // Without root's rights, a call that reaches the kernel fails.
            let succeeded = child.wait().await.unwrap().success();
            assert_eq!(succeeded && owner() == before, is_skipped, "{ids}");
        }
    }
}
