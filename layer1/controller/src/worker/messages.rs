//! Messages for users: why a job exited, and which readiness check a job does not pass yet.

use std::collections::BTreeMap;

use controller_api::{ProcessType, Release};

/// How a job exited.
#[derive(Clone, Debug, Default)]
pub struct JobExit<'a> {
    /// The error that its host reported.
    pub host_error: Option<&'a str>,
    pub exit_status: Option<i32>,
    /// How long it ran, or was up, in seconds.
    pub lasted: Option<f64>,
    /// Its release's process, if it still has it.
    pub process: Option<&'a ProcessType>,
}

/// Why a job exited. Jobs that exited in the same way get the same text.
pub fn exit_reason(end: &JobExit<'_>) -> String {
    if let Some(error) = end.host_error.filter(|error| !error.is_empty()) {
        return error.to_owned();
    }
    let after = match end.lasted {
        Some(seconds) if seconds >= 1.0 => format!(" after {seconds:.0} s"),
        Some(_) | None => String::new(),
    };
    match end.exit_status {
        Some(0) => format!("it exited with status 0{after}"),
        Some(status) if (129..=192).contains(&status) => {
            let signal = status - 128;
            let check = end.process.filter(|_| signal == 9).and_then(killing_check);
            match check {
                Some(check) => format!("it was killed{after}: {check}"),
                None => format!("it was killed by signal {signal}{after}"),
            }
        }
        Some(status) => format!("it exited with status {status}{after}"),
        None => "got down job event".to_owned(),
    }
}

/// What each process type's jobs have to do before they are up.
pub(super) fn readiness_checks(release: &Release) -> BTreeMap<String, String> {
    let unmet = |name: &str, process| match release.run_settings(name).check {
        Some(check) if !check.command.is_empty() && !check.disable => {
            "its health check command has not succeeded".to_owned()
        }
        Some(_) | None => unmet_check(process),
    };
    release.processes.iter().map(|(name, process)| (name.clone(), unmet(name, process))).collect()
}

pub fn unmet_check(process: &ProcessType) -> String {
    let checks: Vec<String> = checks(process, |_| true);
    if !checks.is_empty() {
        return checks.join(", ");
    }
    if process.service.is_empty() {
        "the process has not started yet".to_owned()
    } else {
        format!("it has not been registered in service {}", process.service)
    }
}

/// The check that had its job killed, if there is one.
fn killing_check(process: &ProcessType) -> Option<String> {
    checks(process, |check| check.kill_down).into_iter().next()
}

fn checks(
    process: &ProcessType,
    which: impl Fn(&controller_api::HealthCheck) -> bool,
) -> Vec<String> {
    let services = process.ports.iter().filter_map(|port| {
        let check = port.service.as_ref()?.check.as_ref()?;
        which(check).then(|| failed_check(port.port, check))
    });
    services.collect()
}

fn failed_check(port: u16, check: &controller_api::HealthCheck) -> String {
    let port = if port == 0 { "$PORT".to_owned() } else { port.to_string() };
    if check.kind == "tcp" || check.kind.is_empty() {
        return format!("nothing accepts connections on port {port}");
    }
    if check.kind == "command" {
        return format!("its health check `{}` on port {port} fails", check.command.join(" "));
    }
    let path = if check.path.is_empty() { "/" } else { &check.path };
    let status = if check.status == 0 { 200 } else { check.status };
    format!("its health check GET {path} on port {port} does not return status {status}")
}
