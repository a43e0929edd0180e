//! Programs that are loaded into the kernel.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};

use crate::assembler::Instruction;
use crate::{BpfError, bpf};

const LOAD: i32 = 5;
const ATTACH: i32 = 8;
const TEST_RUN: i32 = 10;
const CGROUP_DEVICE: u32 = 6;
const CGROUP_CONNECT: u32 = 10;
const LOG_SIZE: usize = 64 << 10;
/// How much of the log's end the error contains.
const LOG_SHOWN: usize = 600;

/// The type of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Kind {
    /// Handles the packets of a link (`BPF_PROG_TYPE_SCHED_CLS`).
    Packets = 3,
    /// Decides which devices the processes of a cgroup may open (`BPF_PROG_TYPE_CGROUP_DEVICE`).
    Devices = 15,
    /// Can change the target of IPv4 connections of a cgroup's processes
    /// (`BPF_PROG_TYPE_CGROUP_SOCK_ADDR`).
    Connections = 18,
}

impl Kind {
    /// The expected attach type, where the kernel needs it for loading.
    fn attached_to(self) -> u32 {
        match self {
            Self::Packets | Self::Devices => 0,
            Self::Connections => CGROUP_CONNECT,
        }
    }
}

/// A loaded program. It exists as long as this value or the object to which it is attached.
#[derive(Debug)]
pub struct Program {
    fd: OwnedFd,
}

#[derive(Clone, Copy)]
#[repr(C)]
struct LoadAttr {
    kind: u32,
    count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
    interface: u32,
    attach_type: u32,
}

#[repr(C)]
struct AttachAttr {
    target_fd: u32,
    program_fd: u32,
    attach_type: u32,
    flags: u32,
}

#[repr(C)]
struct RunAttr {
    program_fd: u32,
    answer: u32,
    size_in: u32,
    size_out: u32,
    data_in: u64,
    data_out: u64,
    repeat: u32,
    duration: u32,
    context_size_in: u32,
    context_size_out: u32,
    context_in: u64,
    context_out: u64,
}

impl Program {
    /// Loads a program. Tools show its name, which has at most 15 letters, digits and underscores.
    pub fn load(kind: Kind, name: &str, code: &[Instruction]) -> Result<Self, BpfError> {
        // The kernel requires a GPL-compatible licence from programs that use its routing table.
        // These programs may be used under the GPL instead of the project's licence.
        let license = c"Dual BSD/GPL";
        let mut in_kernel = [0; 16];
        for (to, from) in in_kernel[..15].iter_mut().zip(name.bytes()) {
            *to = from;
        }
        let mut attr = LoadAttr {
            kind: kind as u32,
            count: code.len() as u32,
            instructions: code.as_ptr() as u64,
            license: license.as_ptr() as u64,
            log_level: 0,
            log_size: 0,
            log: 0,
            kernel_version: 0,
            flags: 0,
            name: in_kernel,
            interface: 0,
            attach_type: kind.attached_to(),
        };
        let fd = match bpf("load a program", LOAD, &mut attr) {
            // The verifier refused the program. The second attempt gets its log.
            Err(BpfError::Kernel { source, .. })
                if matches!(source.raw_os_error(), Some(libc::EACCES | libc::EINVAL)) =>
            {
                let mut log = vec![0_u8; LOG_SIZE];
                (attr.log_level, attr.log_size) = (1, LOG_SIZE as u32);
                attr.log = log.as_mut_ptr() as u64;
                bpf("load a program", LOAD, &mut attr).map_err(|error| refused(error, &log))?
            }
            other => other?,
        };
        // SAFETY: the kernel returned a new file descriptor.
        Ok(Self { fd: unsafe { OwnedFd::from_raw_fd(fd) } })
    }

    /// Attaches a program of [`Kind::Devices`] to the cgroup (v2) with the directory `group`, until
    /// the cgroup is removed.
    pub fn attach_device_filter(&self, group: &File) -> Result<(), BpfError> {
        self.attach(group, CGROUP_DEVICE)
    }

    /// Attaches a program of [`Kind::Connections`] to the cgroup (v2) with the directory `group`,
    /// until the cgroup is removed.
    pub fn attach_connect_hook(&self, group: &File) -> Result<(), BpfError> {
        self.attach(group, CGROUP_CONNECT)
    }

    fn attach(&self, group: &File, attach_type: u32) -> Result<(), BpfError> {
        let mut attr = AttachAttr {
            target_fd: group.as_raw_fd() as u32,
            program_fd: self.fd.as_raw_fd() as u32,
            attach_type,
            flags: 0,
        };
        bpf("attach a program to a cgroup", ATTACH, &mut attr).map(drop)
    }

    /// Runs a program of [`Kind::Packets`] once, with an Ethernet frame that came over link 1
    /// (loopback). Returns its result and the changed frame.
    pub fn run(&self, frame: &[u8]) -> Result<(u32, Vec<u8>), BpfError> {
        // The program may make the headers longer.
        let mut out = vec![0; frame.len() + 256];
        let mut attr = RunAttr {
            program_fd: self.fd.as_raw_fd() as u32,
            answer: 0,
            size_in: frame.len() as u32,
            size_out: out.len() as u32,
            data_in: frame.as_ptr() as u64,
            data_out: out.as_mut_ptr() as u64,
            repeat: 1,
            duration: 0,
            context_size_in: 0,
            context_size_out: 0,
            context_in: 0,
            context_out: 0,
        };
        bpf("run a program", TEST_RUN, &mut attr)?;
        out.truncate(attr.size_out as usize);
        Ok((attr.answer, out))
    }
}

impl AsFd for Program {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

/// Turns an error into [`BpfError::Refused`] if the verifier wrote a log.
fn refused(error: BpfError, log: &[u8]) -> BpfError {
    let length = log.iter().position(|byte| *byte == 0).unwrap_or(log.len());
    let text = String::from_utf8_lossy(&log[..length]);
    let text = text.trim();
    if text.is_empty() {
        return error;
    }
    let begin = text.char_indices().rev().nth(LOG_SHOWN).map_or(0, |(at, _)| at);
    BpfError::Refused { log: text[begin..].replace('\n', "; ") }
}

impl From<BpfError> for io::Error {
    fn from(error: BpfError) -> Self {
        match error {
            BpfError::Kernel { action, source } => {
                Self::new(source.kind(), format!("cannot {action}: {source}"))
            }
            BpfError::Refused { .. } => Self::other(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Register::{R0, R1, R2, R3, R10};
    use crate::{Assembler, Helper, Map, Width};

    #[test]
    fn a_program_reads_a_map() {
        let map = Map::new(4, 4, 8).unwrap();
        map.set(&[7, 0, 0, 0], &[42, 0, 0, 0]).unwrap();
        let mut code = Assembler::new();
        let end = code.label();
        code.set(R3, 7);
        code.store(Width::Word, R10, -4, R3);
        code.map(R1, &map);
        code.on_stack(R2, -4);
        code.call(Helper::MapLookup);
        code.if_equal(R0, 0, end);
        code.load(Width::Word, R0, R0, 0);
        code.place(end);
        code.exit();
        let program = Program::load(Kind::Packets, "test", &code.finish().unwrap()).unwrap();
        assert_eq!(program.run(&[0; 64]).unwrap().0, 42);
        map.set(&[7, 0, 0, 0], &[43, 0, 0, 0]).unwrap();
        assert_eq!(program.run(&[0; 64]).unwrap().0, 43);
        map.remove(&[7, 0, 0, 0]).unwrap();
        map.remove(&[7, 0, 0, 0]).unwrap();
        assert_eq!(program.run(&[0; 64]).unwrap().0, 0);
    }

    #[test]
    fn a_refused_program_has_the_verifiers_reason() {
        let mut code = Assembler::new();
        code.load(Width::Word, R0, R3, 0);
        code.exit();
        let refused = Program::load(Kind::Packets, "test", &code.finish().unwrap()).unwrap_err();
        assert!(refused.to_string().contains("R3"), "{refused}");
    }
}
