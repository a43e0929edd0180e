//! Unit tests of `worker::messages`.

use controller::internals::deployment_messages::{JobExit, exit_reason, unmet_check};
use controller_api::{HealthCheck, Port, ProcessType, Service};

fn process(check: HealthCheck) -> ProcessType {
    let service = Service { name: "demo-web".to_owned(), create: true, check: Some(check) };
    let port = Port { port: 8080, proto: "tcp".to_owned(), service: Some(service) };
    ProcessType { ports: vec![port], ..ProcessType::default() }
}

#[test]
fn exit_reasons_are_described() {
    let killed = process(HealthCheck { kill_down: true, ..HealthCheck::default() });
    let plain = ProcessType::default();
    for (host_error, exit_status, lasted, process, words) in [
        (Some("exec: no such file"), Some(1), None, &plain, "exec: no such file"),
        (Some(""), Some(3), Some(0.4), &plain, "it exited with status 3"),
        (None, Some(3), Some(3.2), &plain, "it exited with status 3 after 3 s"),
        (None, Some(0), None, &plain, "it exited with status 0"),
        (None, Some(139), None, &plain, "it was killed by signal 11"),
        (
            None,
            Some(137),
            Some(10.0),
            &killed,
            "it was killed after 10 s: nothing accepts connections on port 8080",
        ),
        (None, None, None, &plain, "got down job event"),
    ] {
        let end = JobExit { host_error, exit_status, lasted, process: Some(process) };
        assert_eq!(exit_reason(&end), words);
    }
}

#[test]
fn unmet_checks_are_described() {
    let http = HealthCheck {
        kind: "http".to_owned(),
        path: "/health".to_owned(),
        ..HealthCheck::default()
    };
    assert_eq!(
        unmet_check(&process(http)),
        "its health check GET /health on port 8080 does not return status 200"
    );
    let registered = ProcessType { service: "db".to_owned(), ..ProcessType::default() };
    assert_eq!(unmet_check(&registered), "it has not been registered in service db");
}
