//! Wrong wall clocks: the processes of one host read a time that is off by some seconds.
//!
//! A machine's namespaces share one wall clock, and programs read it without a system call, by code that the kernel
//! maps into every process (vdso(7)). In the processes of the host, that code is replaced by code that asks the
//! kernel and adds the seconds. Processes that start later read the correct time.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use crate::hosts::Host;

/// Generous: a thread runs the replaced instructions for less than a microsecond.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

impl Host {
    /// Sets the wall clocks of all processes on the host ahead of the machine's by `seconds`; 0 resets them. The
    /// host's processes are stopped for some milliseconds. Returns their number.
    pub fn set_clock(&self, seconds: i32) -> anyhow::Result<usize> {
        let patches = patches(seconds)?;
        // All at once, because a running supervisor would resume its job.
        let stopped = StoppedProcesses::stop(self.everything());
        let mut count = 0;
        for pid in &stopped.pids {
            let done = patch(*pid, &patches);
            // The process may have ended in the meantime.
            let Ok(name) = std::fs::read_to_string(format!("/proc/{pid}/comm")) else { continue };
            count += done.with_context(|| format!("{} ({pid}) keeps its clock", name.trim()))?;
        }
        Ok(count)
    }
}

/// Processes that are stopped until this value is dropped.
#[derive(Debug)]
struct StoppedProcesses {
    pids: Vec<i32>,
}

impl StoppedProcesses {
    /// Stops these processes, except those that are stopped already.
    fn stop(mut pids: Vec<i32>) -> Self {
        pids.retain(|pid| is_stopped(*pid).is_ok_and(|stopped| !stopped));
        pids.iter().for_each(|pid| send(*pid, libc::SIGSTOP));
        Self { pids }
    }
}

impl Drop for StoppedProcesses {
    fn drop(&mut self) {
        self.pids.iter().for_each(|pid| send(*pid, libc::SIGCONT));
    }
}

/// New code for a function, and its offset in the vdso.
#[derive(Debug)]
struct Patch {
    at: u64,
    code: Vec<u8>,
}

/// x86-64, by the calling convention of C.
fn patches(seconds: i32) -> anyhow::Result<Vec<Patch>> {
    ensure!(std::env::consts::ARCH == "x86_64", "a host's clock can be set only on amd64");
    let seconds = seconds.to_le_bytes();
    // mov eax, NUMBER; syscall
    let ask = |number: u8| [&[0xb8, number, 0, 0, 0][..], &[0x0f, 0x05]].concat();
    let code = [
        // test edi, edi (CLOCK_REALTIME?); jne; add qword [rsi], SECONDS; ret
        (
            "__vdso_clock_gettime",
            ask(228),
            &[0x85, 0xff, 0x75, 7, 0x48, 0x81, 0x06][..],
            &[0xc3][..],
        ),
        // test rdi, rdi; je; add qword [rdi], SECONDS; ret
        ("__vdso_gettimeofday", ask(96), &[0x48, 0x85, 0xff, 0x74, 7, 0x48, 0x81, 0x07], &[0xc3]),
        // add rax, SECONDS; test rdi, rdi; je; mov [rdi], rax; ret
        (
            "__vdso_time",
            ask(201),
            &[0x48, 0x05],
            &[0x48, 0x85, 0xff, 0x74, 3, 0x48, 0x89, 0x07, 0xc3],
        ),
    ];
    let own = vdso_of("self")?.context("this kernel has no vdso")?;
    let mut image = vec![0; usize::try_from(own.end - own.start)?];
    File::open("/proc/self/mem")?.read_exact_at(&mut image, own.start)?;
    let whole = |(name, ask, before, after): (&str, Vec<u8>, &[u8], &[u8])| {
        let (at, size) = function(&image, name).with_context(|| format!("no {name}"))?;
        let code = [&ask[..], before, &seconds, after].concat();
        ensure!(code.len() as u64 <= size, "{name} is too short");
        Ok(Patch { at, code })
    };
    code.into_iter().map(whole).collect()
}

/// The address range of a process's vdso.
fn vdso_of(pid: &str) -> anyhow::Result<Option<Range<u64>>> {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let line = maps.lines().find(|line| line.ends_with("[vdso]"));
    let range = line.and_then(|line| line.split(' ').next()?.split_once('-'));
    let Some((start, end)) = range else { return Ok(None) };
    Ok(Some(u64::from_str_radix(start, 16)?..u64::from_str_radix(end, 16)?))
}

/// Replaces the code of a process that was sent SIGSTOP, once no thread is executing it. Returns the number of
/// patched processes: 1, or 0 for a process without a vdso.
fn patch(pid: i32, patches: &[Patch]) -> anyhow::Result<usize> {
    let Some(vdso) = vdso_of(&pid.to_string())? else { return Ok(0) };
    let memory = File::options().write(true).open(format!("/proc/{pid}/mem"))?;
    let began = Instant::now();
    loop {
        ensure!(began.elapsed() < STOP_TIMEOUT, "process {pid} does not stop");
        if !is_stopped(pid)? {
            std::thread::sleep(Duration::from_millis(1));
            // Another process may have resumed it.
            send(pid, libc::SIGSTOP);
            continue;
        }
        let inside = |counter: u64, patch: &Patch| {
            let begin = vdso.start + patch.at;
            (begin..begin + patch.code.len() as u64).contains(&counter)
        };
        let is_busy = |counter: &u64| patches.iter().any(|patch| inside(*counter, patch));
        if !counters(pid)?.iter().any(is_busy) {
            break;
        }
        send(pid, libc::SIGCONT);
    }
    for patch in patches {
        memory.write_all_at(&patch.code, vdso.start + patch.at)?;
    }
    Ok(1)
}

fn send(pid: i32, signal: libc::c_int) {
    // SAFETY: kill takes numbers only; the process is one of this sandbox.
    unsafe { libc::kill(pid, signal) };
}

/// Whether every thread is stopped.
fn is_stopped(pid: i32) -> anyhow::Result<bool> {
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let stat = std::fs::read_to_string(thread?.path().join("stat"))?;
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
        if !matches!(state, Some('T' | 't' | 'Z' | 'X')) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The instruction pointer of each thread, proc_pid_syscall(5).
fn counters(pid: i32) -> anyhow::Result<Vec<u64>> {
    let mut all = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let text = std::fs::read_to_string(thread?.path().join("syscall"))?;
        let last = text.trim().rsplit(' ').next().and_then(|last| last.strip_prefix("0x"));
        all.extend(last.map(|hex| u64::from_str_radix(hex, 16)).transpose()?);
    }
    Ok(all)
}

/// A function's offset and size in an ELF file of 64 bits, by its table of dynamic symbols (elf(5)).
fn function(image: &[u8], name: &str) -> Option<(u64, u64)> {
    const DYNAMIC_SYMBOLS: u64 = 11;
    let number = |at: usize, size: usize| {
        let bytes = image.get(at..at + size)?;
        Some(bytes.iter().rev().fold(0_u64, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    let place = |at: usize, size: usize| usize::try_from(number(at, size)?).ok();
    let (sections, size, count) = (place(0x28, 8)?, place(0x3a, 2)?, place(0x3c, 2)?);
    let section = |index: usize| sections + index * size;
    let symbols = (0..count).map(section).find(|at| number(at + 4, 4) == Some(DYNAMIC_SYMBOLS))?;
    let names = place(section(place(symbols + 0x28, 4)?) + 0x18, 8)?;
    let (first, length) = (place(symbols + 0x18, 8)?, place(symbols + 0x20, 8)?);
    (first..first + length).step_by(24).find_map(|symbol| {
        let text = image.get(names + place(symbol, 4)?..)?;
        let found = text.strip_prefix(name.as_bytes()).is_some_and(|rest| rest.first() == Some(&0));
        if !found {
            return None;
        }
        number(symbol + 8, 8).zip(number(symbol + 16, 8))
    })
}

#[cfg(test)]
#[cfg(target_arch = "x86_64")]
mod tests {
    use super::*;
    use std::process::{Child, Command, Stdio};
    use std::time::{SystemTime, UNIX_EPOCH};

    /// A program that prints the time for each line of input.
    fn clock() -> Child {
        let script = "while read -r line; do printf '%(%s)T\\n' -1; done";
        let mut command = Command::new("bash");
        let command = command.args(["-c", script]).stdin(Stdio::piped());
        command.stdout(Stdio::piped()).spawn().unwrap()
    }

    fn ahead(clock: &mut Child) -> i64 {
        use std::io::{BufRead as _, BufReader, Write as _};
        clock.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
        let mut line = String::new();
        BufReader::new(clock.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        line.trim().parse::<i64>().unwrap() - i64::try_from(now).unwrap()
    }

    #[test]
    fn a_process_reads_the_clock_that_was_set() {
        let mut child = clock();
        assert!(ahead(&mut child).abs() < 60);
        let pid = i32::try_from(child.id()).unwrap();
        for seconds in [3600, -7200, 0] {
            let stopped = StoppedProcesses::stop(vec![pid]);
            assert_eq!(patch(pid, &patches(seconds).unwrap()).unwrap(), 1);
            drop(stopped);
            let off = ahead(&mut child) - i64::from(seconds);
            assert!(off.abs() < 60, "{seconds}: {off} off");
        }
        drop(child.stdin.take());
        assert!(child.wait().unwrap().success());
    }
}
