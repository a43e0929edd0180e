//! Unit tests of `failure::job`.

use controller_api::{FailedJob, Failure, FailureKind, Release};

fn diagnose(reason: &str, status: i32, output: &str) -> Failure {
    let env = [("HAS_IT", ""), ("FLYNN_REDIS", "")].map(|(k, v)| (k.into(), v.into()));
    let release = Release { env: env.into(), ..Release::default() };
    let output: Vec<String> = output.lines().map(str::to_owned).collect();
    let exit_status = Some(status);
    FailedJob { release: &release, process_type: "web", reason, exit_status, output: &output }
        .failure()
}

#[test]
fn common_mistakes_are_recognized() {
    use FailureKind as Kind;
    for (reason, status, output, kind) in [
        ("web: listens on 0.0.0.0:3000; expected 0.0.0.0:8080", 143, "", Kind::WrongPort),
        ("listens on [::1]:8080, 0.0.0.0:1; expected", 143, "", Kind::LoopbackOnly),
        ("killed: out of memory (limit 1 GB)", 137, "", Kind::OutOfMemory),
        (
            "killed: the host ran out of memory (limit 1 GB not exceeded)",
            137,
            "",
            Kind::HostOutOfMemory,
        ),
        ("", 134, "FATAL ERROR: JavaScript heap out of memory", Kind::OutOfMemory),
        ("", 127, "bash: gunicorn: command not found", Kind::CommandNotFound),
        ("exec: \"x\": executable file not found in $PATH", 1, "", Kind::CommandNotFound),
        ("", 1, "npm error Missing script: \"start\"", Kind::CommandNotFound),
        ("", 1, "KeyError: 'API_KEY'", Kind::MissingVariable),
        ("", 1, "DATABASE_URL is not set", Kind::MissingDatabase),
        ("", 1, "Error: connect ECONNREFUSED 127.0.0.1:5432", Kind::MissingDatabase),
        ("", 1, "Error: connect ECONNREFUSED 127.0.0.1:6379", Kind::Crash),
        ("", 1, "Error: HAS_IT must be set to a URL", Kind::Crash),
        ("", 1, "Error [ERR_MODULE_NOT_FOUND]: x not found", Kind::Crash),
        ("it exited with status 0", 0, "done", Kind::NotStarted),
    ] {
        assert_eq!(diagnose(reason, status, output).kind, kind, "{reason} {output}");
    }
}

#[test]
fn executables_of_another_platform_are_recognized() {
    for (reason, status, output) in [
        ("exec: \"/bin/web\": exec format error", 1, ""),
        ("", 126, "bash: ./web: cannot execute binary file: Exec format error"),
        ("", 1, "Error: /app/node_modules/bcrypt/bcrypt_lib.node: invalid ELF header"),
    ] {
        let failure = diagnose(reason, status, output);
        assert_eq!(failure.kind, FailureKind::Crash);
        assert!(failure.hint.contains("CPU architecture"), "{failure:?}");
    }
}

#[test]
fn the_summary_is_the_apps_own_error() {
    let output = "starting\nTypeError: x\n    at main\nnpm error Failed at start\nbye";
    let failure = diagnose("it exited with status 1", 1, output);
    assert_eq!((failure.summary.as_str(), failure.lines.len()), ("TypeError: x", 5));
    let failure = diagnose("", 1, "Missing: A_KEY, HAS_IT, B_KEY\nA_KEY is required");
    assert_eq!(failure.variables, ["A_KEY", "B_KEY"]);
}

#[test]
fn a_wrong_port_is_fixed_by_one_command() {
    let reason = "listens on 0.0.0.0:3000; expected 0.0.0.0:8080";
    let failure = diagnose(reason, 143, "");
    assert_eq!(failure.port, Some(3000));
    assert_eq!(failure.hint, "to send requests to that port, run `flynn env set PORT=3000`");

    let release = &Release::default();
    let other =
        FailedJob { release, process_type: "admin-web", reason, exit_status: None, output: &[] };
    assert_eq!(other.failure().port, None);
}
