//! Describes exit statuses. As in a shell, 128 + N means that signal N killed the process.

/// `exit status 3`, `killed by signal 9 (SIGKILL)`.
pub fn describe_exit(status: i64) -> String {
    match fatal_signal(status) {
        Some((number, name)) => format!("killed by signal {number} ({name})"),
        None => format!("exit status {status}"),
    }
}

/// The signal behind a status, if it indicates a crash or a forced stop.
pub(crate) fn fatal_signal(status: i64) -> Option<(i64, &'static str)> {
    let name = match status - 128 {
        3 => "SIGQUIT",
        4 => "SIGILL",
        6 => "SIGABRT",
        7 => "SIGBUS",
        8 => "SIGFPE",
        9 => "SIGKILL",
        11 => "SIGSEGV",
        15 => "SIGTERM",
        24 => "SIGXCPU",
        25 => "SIGXFSZ",
        31 => "SIGSYS",
        _ => return None,
    };
    Some((status - 128, name))
}
