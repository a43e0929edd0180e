//! Starts the job's program: forks, creates a session, drops privileges and executes it.

use std::ffi::CString;
use std::io::{self, Read, Write};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::config::InitConfig;
use super::stdio::Stdio;
use super::{copy, lookup, pid1};
use crate::error::plain_error;
use crate::protocol::Rlimits;
use crate::sys;

/// The job's program while it runs.
pub(super) struct Program {
    pub(super) pid: i32,
}

impl Program {
    /// Starts the program. Returns after it was executed, or the reason why it could not be.
    pub(super) fn start(config: &InitConfig, stdio: Stdio) -> Result<Self, String> {
        let (mut reason, report) = io::pipe().map_err(|error| plain_error(&error))?;
        let pid = sys::fork().map_err(|error| format!("fork: {}", plain_error(&error)))?;
        if pid == 0 {
            drop(reason);
            // This fails only if init could not cover its descriptors.
            let _ = pid1::link_streams();
            let error = become_program(config, &stdio);
            let _ = (&report).write_all(error.as_bytes());
            sys::exit_now(127);
        }
        drop(report);
        drop(stdio);
        let mut error = String::new();
        // Reads nothing on success, because the pipe closes at exec.
        let _ = (&mut reason).take(4096).read_to_string(&mut error);
        if error.is_empty() {
            return Ok(Self { pid });
        }
        sys::wait_for(pid);
        Err(error)
    }

    pub(super) fn signal(&self, signal: i32) {
        // The process may have ended meanwhile.
        let _ = sys::kill(self.pid, signal);
    }
}

/// Kills the processes that the program left. Without a pid namespace the supervisor does that
/// through the cgroup.
pub(super) fn end_everybody() {
    if rustix::process::getpid().is_init() {
        let _ = sys::kill(-1, libc::SIGKILL);
    }
}

/// Replaces this process by the job's program; returns only the reason why it could not.
pub(super) fn become_program(config: &InitConfig, stdio: &Stdio) -> String {
    let prepared = prepare(config, stdio);
    if let Err(error) = prepared {
        return format!("starting the program: {}", plain_error(&error));
    }
    if let Err(error) = enter_directory(config) {
        return format!("chdir {}: {}", config.working_dir, plain_error(&error));
    }
    execute(&config.args, &config.env)
}

/// Goes to where the job's programs start.
pub(super) fn enter_directory(config: &InitConfig) -> io::Result<()> {
    let directory = if config.working_dir.is_empty() { "/" } else { &config.working_dir };
    Ok(rustix::process::chdir(directory)?)
}

/// Replaces this process by a program; returns only the reason why it could not.
pub(super) fn execute(args: &[String], env: &[(String, String)]) -> String {
    copy::run_if_built_in(args);
    let direct = without_missing_shell(args);
    let args = direct.as_deref().unwrap_or(args);
    let Some(name) = args.first() else { return "exec: no command".to_owned() };
    match (lookup::find(name, env), arguments(args, env)) {
        (Ok(path), Ok((args, env))) => {
            let error = sys::exec_path(&path, &args, &env);
            let cause = match error.raw_os_error() {
                Some(libc::ENOENT) => missing_interpreter(&path),
                Some(libc::ENOEXEC) => invalid_format(&path),
                _ => String::new(),
            };
            format!("exec: {name:?}: {}{cause}", plain_error(&error))
        }
        (Err(error), _) => error,
        (_, Err(error)) => format!("exec: {name:?}: {}", plain_error(&error)),
    }
}

/// The words of `/bin/sh -c COMMAND`, if the image has no shell and the command needs none.
fn without_missing_shell(args: &[String]) -> Option<Vec<String>> {
    let [shell, flag, command] = args else { return None };
    let is_plain = |c: char| c.is_alphanumeric() || " -_./:=,+@%".contains(c);
    let is_direct = shell == "/bin/sh"
        && flag == "-c"
        && command.chars().all(is_plain)
        && !std::path::Path::new(shell).exists();
    is_direct.then(|| command.split_whitespace().map(str::to_owned).collect())
}

/// Explains why the kernel reports an existing program as missing.
fn missing_interpreter(path: &std::ffi::CStr) -> String {
    let Some(script) = pid1::read_script(path) else {
        return " (the file exists, but its dynamic loader does not: build it for this image's C library, or statically)".to_owned();
    };
    let line = script.split('\n').next().unwrap_or_default();
    if line.ends_with('\r') {
        return " (the script has Windows line endings: save it with LF)".to_owned();
    }
    let interpreter: String = line.trim().chars().take(100).collect();
    format!(" (the script's interpreter {interpreter:?} is missing)")
}

/// Explains "exec format error".
fn invalid_format(path: &std::ffi::CStr) -> String {
    let platform = kit_oci::Platform::host();
    if pid1::read_script(path).is_some() {
        return format!(
            " (the script's interpreter is not an executable for {platform}: use an image for that platform)"
        );
    }
    format!(
        " (the file is not an executable for {platform}: build it for that platform, or add a #! line if it is a script)"
    )
}

fn prepare(config: &InitConfig, stdio: &Stdio) -> io::Result<()> {
    rustix::process::setsid()?;
    stdio.install()?;
    take_identity(config)
}

/// Becomes the user of the job's programs, with their limits and capabilities.
pub(super) fn take_identity(config: &InitConfig) -> io::Result<()> {
    limit(config.rlimits)?;
    sys::reset_signals();
    // Changing the bounding set needs CAP_SETPCAP, changing the ids CAP_SETUID and CAP_SETGID. The
    // ids come second, because changing them away from 0 clears the remaining capabilities.
    config.capabilities.bound()?;
    sys::become_user(config.uid, config.gid, &config.groups)?;
    if config.uid == 0 {
        config.capabilities.confine_self()?;
    }
    sys::die_with_parent()
}

fn limit(limits: Rlimits) -> io::Result<()> {
    for (resource, limit) in
        [(Resource::Nofile, limits.max_fd), (Resource::Nproc, limits.max_procs)]
    {
        let Some((soft, hard)) = limit else { continue };
        // Only the host's root may exceed the supervisor's own hard limit.
        let most = getrlimit(resource).maximum.unwrap_or(u64::MAX);
        let hard = hard.min(most);
        setrlimit(resource, Rlimit { current: Some(soft.min(hard)), maximum: Some(hard) })?;
    }
    Ok(())
}

fn arguments(
    args: &[String],
    env: &[(String, String)],
) -> io::Result<(Vec<CString>, Vec<CString>)> {
    let args = args.iter().map(|arg| CString::new(arg.as_str())).collect::<Result<_, _>>()?;
    let env = env.iter().map(|(key, value)| CString::new(format!("{key}={value}")));
    Ok((args, env.collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_format_names_the_platform() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = CString::new(file.path().to_str().unwrap()).unwrap();
        for (content, subject) in [("\x7fELF", "file"), ("#!/bin/sh\n", "script's interpreter")] {
            std::fs::write(file.path(), content).unwrap();
            let cause = invalid_format(&path);
            let want = format!(" (the {subject} is not an executable for linux/");
            assert!(cause.starts_with(&want), "{cause}");
        }
    }
}
