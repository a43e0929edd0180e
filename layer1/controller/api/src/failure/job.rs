//! Finds the cause of a job's failure in its record and its output.

use std::net::SocketAddr;

use host_api::{HOST_OUT_OF_MEMORY, WRONG_ADDRESS_PREFIX};
use kit_diagnostics::crash_excerpt;

use super::{Failure, FailureKind, error_line, is_out_of_memory_line};
use crate::{Release, ResourceKind};

/// Job records have no field for the kind of exit. Hosts of all versions write this text into the reason.
pub const OUT_OF_MEMORY: &str = "out of memory (limit ";
/// The same for a command that cannot be executed.
const NOT_EXECUTED: &str = "exec: \"";
/// The hint for the exit status 127. Migration tools in particular are often development dependencies.
pub const PRUNED_COMMAND_HINT: &str = "if the missing command is a development dependency, the build has left it \
    out: make it a regular dependency (docs/guide/migrations.md)";
/// In lowercase: what the kernel and the dynamic loader report for a file of another platform.
const INVALID_FORMAT: [&str; 2] = ["exec format error", "invalid elf header"];
/// The last lines that are kept, after the error messages that precede them.
const LINES: usize = 15;
/// The exit statuses of a shell that cannot run a command, and those of a job that was stopped.
const NO_COMMAND: [i32; 2] = [126, 127];
const STOPPED: [i32; 2] = [137, 143];

/// In lowercase: what runtimes and libraries say on the line that names a missing variable.
const MISSING: [&str; 14] = [
    "missing",
    "required",
    "not set",
    "unset",
    "be set",
    "be defined",
    "not defined",
    "undefined",
    "not provided",
    "keyerror",
    "not found",
    "unbound variable",
    "could not resolve placeholder",
    "environment variable",
];

struct Engine {
    provider: &'static str,
    title: &'static str,
    port: u16,
    /// The first one is set when a database is added.
    variables: &'static [&'static str],
    /// Only an app with a database of this engine has it.
    marker: &'static str,
}

const ENGINES: [Engine; 4] = [
    Engine {
        provider: "postgres",
        title: "PostgreSQL",
        port: 5432,
        variables: &["DATABASE_URL", "PGHOST"],
        marker: "FLYNN_POSTGRES",
    },
    Engine {
        provider: "mysql",
        title: "MySQL",
        port: 3306,
        variables: &["DATABASE_URL", "MYSQL_HOST"],
        marker: "FLYNN_MYSQL",
    },
    Engine {
        provider: "redis",
        title: "Redis",
        port: 6379,
        variables: &["REDIS_URL", "REDIS_HOST"],
        marker: "FLYNN_REDIS",
    },
    Engine {
        provider: "mongodb",
        title: "MongoDB",
        port: 27017,
        variables: &["MONGO_URL"],
        marker: "FLYNN_MONGO",
    },
];

/// What is known of a job that has exited or has not become ready.
#[derive(Clone, Copy, Debug)]
pub struct FailedJob<'a> {
    pub release: &'a Release,
    pub process_type: &'a str,
    /// What its deployment or its host has reported.
    pub reason: &'a str,
    pub exit_status: Option<i32>,
    pub output: &'a [String],
}

impl Failure {
    /// The failure of a job or build that was killed because its host had no memory left.
    pub fn host_out_of_memory(summary: &str) -> Self {
        let hint =
            "a higher limit does not help: `flynn top --all-apps` shows which apps use the memory";
        Self::new(FailureKind::HostOutOfMemory, summary, hint)
    }
}

impl FailedJob<'_> {
    pub fn failure(&self) -> Failure {
        let failure = self
            .wrong_address()
            .or_else(|| self.out_of_memory())
            .or_else(|| self.foreign_executable())
            .or_else(|| self.missing_command())
            .or_else(|| self.missing_variables())
            .or_else(|| self.local_database())
            .unwrap_or_else(|| self.unexplained());
        let (lines, process_type) = (crash_excerpt(self.output, LINES), self.process_type.into());
        Failure { lines, process_type, ..failure }.bounded()
    }

    fn line(&self, is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
        self.output.iter().map(|line| line.trim()).rfind(|line| is_wanted(line))
    }

    fn has(&self, variable: &str) -> bool {
        let process = self.release.processes.get(self.process_type);
        self.release.env.contains_key(variable)
            || process.is_some_and(|process| process.env.contains_key(variable))
    }

    fn wrong_address(&self) -> Option<Failure> {
        let text = &self.reason[self.reason.find(WRONG_ADDRESS_PREFIX)?..];
        let first = text[WRONG_ADDRESS_PREFIX.len()..].split([',', ';']).next()?;
        let address: SocketAddr = first.parse().ok()?;
        let summary = format!("it {text}");
        if address.ip().is_loopback() {
            let hint = "make the server listen on 0.0.0.0 and on the port in the variable PORT";
            return Some(Failure::new(FailureKind::LoopbackOnly, summary, hint));
        }
        // The app's `PORT` does not apply to its further HTTP process types.
        let port = Some(address.port()).filter(|_| !self.process_type.ends_with("-web"));
        let hint = match port {
            Some(port) => format!("to send requests to that port, run `flynn env set PORT={port}`"),
            None => "make the server listen on the port in the variable PORT".to_owned(),
        };
        Some(Failure { port, ..Failure::new(FailureKind::WrongPort, summary, hint) })
    }

    fn out_of_memory(&self) -> Option<Failure> {
        if self.reason.contains(HOST_OUT_OF_MEMORY) {
            return Some(Failure::host_out_of_memory(self.reason));
        }
        let killed = Some(self.reason).filter(|reason| reason.contains(OUT_OF_MEMORY));
        let summary = killed.or_else(|| self.line(is_out_of_memory_line))?;
        let process = self.release.processes.get(self.process_type);
        let limit = process.and_then(|process| process.resources.get(ResourceKind::Memory).limit);
        let hint = "raise the memory limit, or check the app for a leak";
        let limit = limit.and_then(|limit| u64::try_from(limit).ok());
        Some(Failure { limit, ..Failure::new(FailureKind::OutOfMemory, summary, hint) })
    }

    fn foreign_executable(&self) -> Option<Failure> {
        let is_invalid = |text: &str| {
            let lower = text.to_lowercase();
            INVALID_FORMAT.iter().any(|phrase| lower.contains(phrase))
        };
        let summary = if is_invalid(self.reason) { self.reason } else { self.line(is_invalid)? };
        let hint = "a file is built for another operating system or CPU architecture, or a script has no #! line. \
             Build images for the cluster's platform, and do not commit or copy executables or node_modules";
        Some(Failure::new(FailureKind::Crash, summary, hint))
    }

    fn missing_command(&self) -> Option<Failure> {
        let summary = if self.reason.contains(NOT_EXECUTED) {
            self.reason
        } else if self.exit_status.is_some_and(|status| NO_COMMAND.contains(&status)) {
            error_line(self.output).unwrap_or(self.reason)
        } else {
            self.line(|line| line.contains("Missing script: "))?
        };
        let hint = format!(
            "check the command in the Procfile, the start script or the Dockerfile's CMD; {PRUNED_COMMAND_HINT}"
        );
        Some(Failure::new(FailureKind::CommandNotFound, summary, hint))
    }

    fn missing_variables(&self) -> Option<Failure> {
        let (mut variables, mut summary) = (Vec::<String>::new(), None);
        for line in self.output {
            let lower = line.to_lowercase();
            if lower.contains("warn") || !MISSING.iter().any(|phrase| lower.contains(phrase)) {
                continue;
            }
            for name in variable_names(line).filter(|name| !self.has(name)) {
                summary = Some(line.trim());
                if !variables.iter().any(|known| known == name) {
                    variables.push(name.to_owned());
                }
            }
        }
        let summary = summary?;
        let is_named = |name: &&str| variables.iter().any(|missing| missing == name);
        if let Some(engine) = ENGINES.iter().find(|engine| engine.variables.iter().any(is_named)) {
            return Some(Failure { variables, ..missing_database(engine, summary) });
        }
        let hint = format!("set {}", variables.join(", "));
        Some(Failure { variables, ..Failure::new(FailureKind::MissingVariable, summary, hint) })
    }

    /// Without a URL, drivers connect to their engine's port on the same machine.
    fn local_database(&self) -> Option<Failure> {
        ENGINES.iter().find_map(|engine| {
            let port = engine.port.to_string();
            let summary = self.line(|line| {
                let has = |words: &[&str]| words.iter().any(|word| line.contains(word));
                line.split(|c: char| !c.is_ascii_digit()).any(|number| number == port)
                    && has(&["localhost", "127.0.0.1", "::1", ".s.PGSQL"])
                    && has(&["refused", "REFUSED", "failed"])
            })?;
            if !self.has(engine.marker) {
                return Some(missing_database(engine, summary));
            }
            let hint = format!("connect to {} instead of localhost", engine.variables[0]);
            Some(Failure::new(FailureKind::Crash, summary, hint))
        })
    }

    fn unexplained(&self) -> Failure {
        if self.exit_status.is_none_or(|status| status == 0 || STOPPED.contains(&status)) {
            let hint = "the process must keep running. A web process must listen on 0.0.0.0 and on the port in \
                 the variable PORT, and pass its health check";
            return Failure::new(FailureKind::NotStarted, self.reason, hint);
        }
        match error_line(self.output) {
            Some(line) => Failure::new(FailureKind::Crash, line, ""),
            None => {
                let summary = format!("{}, without any output", self.reason);
                Failure::new(FailureKind::Crash, summary, "check the start command")
            }
        }
    }
}

fn missing_database(engine: &Engine, summary: &str) -> Failure {
    let (title, variable) = (engine.title, engine.variables[0]);
    let hint = format!("add a database such as {title}, which sets {variable}");
    let failure = Failure::new(FailureKind::MissingDatabase, summary, hint);
    Failure { provider: engine.provider.to_owned(), ..failure }
}

/// Words such as `API_KEY`, except for error codes.
fn variable_names(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| {
        word.starts_with(|c: char| c.is_ascii_uppercase())
            && word.trim_end_matches('_').contains('_')
            && !word.contains(|c: char| c.is_ascii_lowercase())
            && !["ERR_", "ER_", "E_", "FLYNN_"].iter().any(|prefix| word.starts_with(prefix))
            && !["_NOT_FOUND", "_ERROR"].iter().any(|suffix| word.ends_with(suffix))
    })
}
