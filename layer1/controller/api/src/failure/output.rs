//! Recognizes error messages in the output of compilers, package managers and apps.

/// These are compared in lowercase.
const ERRORS: [&str; 16] = [
    "error:",
    "error[",
    "error ts",
    "[error]",
    "exception:",
    "fatal:",
    "fatal error",
    "panic:",
    "panicked at",
    "error)",
    "[emerg]",
    ": not found",
    "command not found",
    "no such file or directory",
    "npm error ",
    " err_pnpm_",
];
/// Lines that accompany an error without saying what it is.
const NOISE: [&str; 5] = ["warn", "compilation error", "throw ", "raise ", "error during build:"];
/// How the lines begin that package managers add to the output of a failed script, in lowercase.
const TRAILERS: [&str; 24] = [
    "npm error code ",
    "npm error path ",
    "npm error command ",
    "npm error workspace ",
    "npm error location ",
    "npm error a complete log",
    "npm error lifecycle script",
    "npm err!",
    "npm warn ",
    "npm notice",
    "elifecycle ",
    "[elifecycle] ",
    "warn local package.json exists",
    "error: err_pnpm_recursive_",
    "× \"pnpm recursive ",
    "err_pnpm_recursive_run_first_fail ",
    "err_pnpm_recursive_exec_first_fail command failed",
    "error command failed",
    "info visit https://yarnpkg.com/",
    "exit code: ",
    "command: /",
    "arguments: /",
    "directory: /",
    "(use `node --trace-",
];
/// How stack frames begin.
const FRAMES: [&str; 4] = ["at ", "from ", "File \"", "#"];
const OUT_OF_MEMORY: [&str; 4] =
    ["JavaScript heap out of memory", "OutOfMemoryError", "MemoryError", "runtime: out of memory"];

/// Whether a line of output looks like an error message.
pub fn is_error_line(line: &str) -> bool {
    let line = line.trim();
    let lower = format!(" {}", line.to_lowercase());
    let has = |phrases: &[&str]| phrases.iter().any(|phrase| lower.contains(phrase));
    let is_error = has(&ERRORS) || lower.starts_with(" error ") || has_position(line);
    let is_frame = FRAMES.iter().any(|start| line.starts_with(start));
    is_error && !has(&NOISE) && !is_frame && !is_trailer(line)
}

/// Whether a package manager or runtime has added the line after the output that has the cause.
fn is_trailer(line: &str) -> bool {
    let lower = line.to_lowercase();
    let words: Vec<&str> = lower.split_whitespace().collect();
    let text = words.join(" ");
    match words[..] {
        ["node.js", version] | ["bun", version, "(linux", ..] => version.starts_with('v'),
        ["exit", "status", _] | ["npm", "error"] | ["output:" | "undefined"] => true,
        // pnpm names the directory of the workspace member.
        [word] => word.starts_with('/') && word.ends_with(':'),
        _ => TRAILERS.iter().any(|start| text.starts_with(start)) || reports_exit_status(&text),
    }
}

/// Whether the line ends with the exit status of a child process, as in `script "start" exited with code 1`.
fn reports_exit_status(line: &str) -> bool {
    let last = line.trim_end_matches('.').rsplit(' ').next().unwrap_or_default();
    last.parse::<u8>().is_ok()
        && ["exited with ", "failed with exit code"].iter().any(|phrase| line.contains(phrase))
}

/// Whether a runtime says that it has reached its own memory limit, which follows the job's.
pub fn is_out_of_memory_line(line: &str) -> bool {
    OUT_OF_MEMORY.iter().any(|phrase| line.contains(phrase))
}

/// The line of a process's output that best says why it exited: its last error message, or else its last line
/// before the trailers.
pub fn error_line(lines: &[String]) -> Option<&str> {
    let lines = || lines.iter().map(|line| line.trim()).filter(|line| !line.is_empty());
    // npm adds its own lines to those of the script that it runs.
    let own = lines().rfind(|line| is_error_line(line) && !line.starts_with("npm "));
    own.or_else(|| lines().find(|line| is_error_line(line)))
        .or_else(|| lines().rfind(|line| !is_trailer(line)))
        .or_else(|| lines().next_back())
}

/// `FILE.EXT:LINE:COLUMN: MESSAGE`, as Go reports errors.
fn has_position(line: &str) -> bool {
    let Some((place, message)) = line.split_once(": ") else { return false };
    let parts: Vec<&str> = place.splitn(4, ':').collect();
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    matches!(parts[..], [file, row, column]
        if file.contains('.') && !file.contains(' ') && is_number(row) && is_number(column))
        && !message.starts_with("note")
}
