//! Tests registration and health checks with a mock of discoverd.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use host_container::protocol::{
    BindMount, CheckKind, HealthCheck, KillCause, NetworkSpec, Notice, Order, ServiceSpec,
    SupervisorFrame,
};

use host_container::client::Client;

use crate::host::new_network;
use crate::lifecycle::until_running;
use crate::support::{Job, eventually, until, until_output};

/// Records requests as `METHOD path body` and answers 200.
struct Discoverd {
    addr: SocketAddr,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Discoverd {
    fn start(listener: TcpListener) -> Self {
        let addr = listener.local_addr().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        // The thread ends with the test process.
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                if let Some(request) = read_request(&stream) {
                    seen.lock().unwrap().push(request);
                    let _ = (&stream).write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
                }
            }
        });
        Self { addr, requests }
    }

    fn has(&self, text: &str) -> bool {
        self.requests.lock().unwrap().iter().any(|request| request.contains(text))
    }

    fn count(&self, text: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.contains(text)).count()
    }

    fn url(&self) -> String {
        format!("http://{}", self.addr)
    }
}

fn read_request(stream: &TcpStream) -> Option<String> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    reader.read_line(&mut first).ok()?;
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().ok()?;
        }
        if line.trim().is_empty() {
            break;
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    let request = first.strip_suffix(" HTTP/1.1\r\n")?;
    Some(format!("{request} {}", String::from_utf8_lossy(&body)))
}

/// Each call uses a loopback address of its own, so that no other test can take the port.
fn free_addr() -> String {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let ip = Ipv4Addr::new(127, 8, 0, NEXT.fetch_add(1, Ordering::Relaxed));
    TcpListener::bind((ip, 0)).unwrap().local_addr().unwrap().to_string()
}

fn service(addr: &str, check: Option<HealthCheck>) -> ServiceSpec {
    ServiceSpec {
        name: "app-web".to_owned(),
        create: true,
        proto: "tcp".to_owned(),
        addr: addr.to_owned(),
        check,
        waits_for_checks: false,
    }
}

fn fast(kind: CheckKind) -> HealthCheck {
    HealthCheck { interval: Duration::from_millis(50), ..HealthCheck::new(kind) }
}

#[test]
fn a_service_is_registered_renewed_and_deregistered() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let mut job = Job::new(&["wait"]).with(|spec| {
        spec.services = vec![service("192.0.2.1:1113", None)];
        spec.discoverd = Some(discoverd.url());
        spec.instance_meta = [("FLYNN_JOB_ID".to_owned(), "h-u".to_owned())].into();
    });
    let mut client = job.launch_and_connect();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    let instance = "PUT /services/app-web/instances/064e7fa5bf5dc48faf91cddd43bf656e";
    assert_eq!(
        discoverd.requests.lock().unwrap()[..2],
        [
            r#"PUT /services/app-web {"leader_type":"oldest"}"#.to_owned(),
            format!(
                r#"{instance} {{"id":"064e7fa5bf5dc48faf91cddd43bf656e","addr":"192.0.2.1:1113","proto":"tcp","meta":{{"FLYNN_JOB_ID":"h-u"}}}}"#
            ),
        ]
    );
    eventually("a second heartbeat", || discoverd.count(instance) >= 2);
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    job.wait();
    assert!(discoverd.has("DELETE /services/app-web/instances/064e7fa5bf5dc48faf91cddd43bf656e"));
}

#[test]
fn a_repeated_signal_also_waits_for_the_deregistration() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let mut job = Job::new(&["trap"]).with(|spec| {
        spec.services = vec![service("192.0.2.1:1113", None)];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    client.send(Order::OpenOutput { stdout: Some(0), stderr: None, init: None }).unwrap();
    until_output(&mut client, "waiting");
    // The mock does not respond while it cannot record the request.
    let stalled = discoverd.requests.lock().unwrap();
    client.call(Order::Deregister, drop).unwrap().unwrap();
    for signal in [libc::SIGTERM, libc::SIGTERM] {
        client.call(Order::Signal { signal }, drop).unwrap().unwrap();
    }
    // This signal is not held, so it shows whether SIGTERM has been sent.
    client.call(Order::Signal { signal: libc::SIGHUP }, drop).unwrap().unwrap();
    drop(stalled);
    let exit = job.follow(client).exit;
    assert_eq!(exit.signal, Some(libc::SIGHUP), "{exit:?}");
}

#[test]
fn a_health_check_decides_when_a_service_is_up() {
    for (kind, text) in [(CheckKind::Tcp, ""), (CheckKind::Http, "health")] {
        let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
        let addr = free_addr();
        let check = HealthCheck { expect_text: text.to_owned(), ..fast(kind) };
        let mut job = Job::new(&["listen", &addr]).with(|spec| {
            spec.services = vec![service(&addr, Some(check))];
            spec.discoverd = Some(discoverd.url());
        });
        let mut client = job.launch_and_connect();
        until(&mut client, |frame| {
            matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. }))
        });
        client.call(Order::Deregister, drop).unwrap().unwrap();
        eventually("it is deregistered", || discoverd.has("DELETE"));
        client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    }
}

#[test]
fn a_command_in_the_job_decides_when_a_service_is_up() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let addr = free_addr();
    let command = ["jobprobe", "cat", "/volume/ready"].map(str::to_owned).into();
    let check = HealthCheck { command, ..fast(CheckKind::Command) };
    let mut job = Job::new(&["listen", &addr]);
    let volume = job.dir.path().join("volume");
    std::fs::create_dir(&volume).unwrap();
    let target = "/volume".to_owned();
    job.spec.volumes = vec![BindMount { source: volume.clone(), target, writeable: true }];
    job.spec.services = vec![service(&addr, Some(check))];
    job.spec.discoverd = Some(discoverd.url());
    // The check has the rights of the program.
    (job.spec.uid, job.spec.gid) = (5000, 5000);
    let mut client = job.launch_and_connect();
    let failing = |frame: &SupervisorFrame| {
        let SupervisorFrame::Notice(Notice::State(report)) = frame else { return false };
        let problem = report.services.first().and_then(|service| service.problem.as_deref());
        problem.is_some_and(|problem| {
            problem.contains("`jobprobe cat /volume/ready`")
                && problem.contains("fails with status 1: error: No such file")
        })
    };
    until(&mut client, failing);
    std::fs::write(volume.join("ready"), "").unwrap();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    std::fs::remove_file(volume.join("ready")).unwrap();
    until(&mut client, |frame| {
        matches!(frame, SupervisorFrame::Notice(Notice::ServiceDown { .. }))
    });
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn a_standalone_command_needs_no_port() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let command = ["jobprobe", "exit", "0"].map(str::to_owned).into();
    let check = HealthCheck { command, standalone: true, ..fast(CheckKind::Command) };
    let mut job = Job::new(&["wait"]).with(|spec| {
        spec.services = vec![service("127.0.0.1:0", Some(check))];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn a_job_that_fails_its_health_check_is_killed_if_configured() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let addr = free_addr();
    let check = HealthCheck {
        expect_status: 204,
        kill_down: true,
        start_timeout: Duration::from_millis(500),
        ..fast(CheckKind::Http)
    };
    let outcome = Job::new(&["listen", &addr])
        .with(|spec| {
            spec.services = vec![service(&addr, Some(check))];
            spec.discoverd = Some(discoverd.url());
        })
        .run();
    assert_eq!(outcome.exit.signal, Some(9), "{}", outcome.init);
    assert!(outcome.init.contains("service app-web is down"), "{}", outcome.init);
    assert!(!discoverd.has("instances"));
}

#[test]
fn a_service_is_registered_when_discoverd_starts_later_or_moves() {
    let mut job = Job::new(&["wait"]).with(|spec| {
        spec.services = vec![service("192.0.2.1:80", None)];
        spec.discoverd = Some(format!("http://{}", free_addr()));
    });
    let mut client = job.launch_and_connect();
    until_running(&mut client);
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    client.call(Order::SetDiscoverd { urls: discoverd.url() }, drop).unwrap().unwrap();
    eventually("it is registered", || discoverd.has("PUT /services/app-web/instances/"));
    let moved = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    client
        .call(Order::SetDiscoverd { urls: format!("{},none", moved.addr) }, drop)
        .unwrap()
        .unwrap();
    eventually("it is registered there too", || moved.has("PUT /services/app-web/instances/"));
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn https_health_checks_are_done_by_the_daemon() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let mut job = Job::new(&["wait"]).with(|spec| {
        let check = HealthCheck { host: "app.example".to_owned(), ..fast(CheckKind::Https) };
        spec.services = vec![service("192.0.2.1:443", Some(check))];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    let frame =
        until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::HttpsCheck(_))));
    let SupervisorFrame::Notice(Notice::HttpsCheck(asked)) = frame else { unreachable!() };
    assert_eq!((asked.addr.as_str(), asked.host.as_str()), ("192.0.2.1:443", "app.example"));
    client.send(Order::HttpsResult { check: asked.check, healthy: true }).unwrap();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
    job.follow(client);
}

/// Waits for the reason why the job's service is not up. None if it is up.
fn next_problem(client: &mut Client) -> Option<String> {
    let mut problem = None;
    until(client, |frame| match frame {
        SupervisorFrame::Notice(Notice::State(report)) => {
            problem = report.services.first().and_then(|service| service.problem.clone());
            problem.is_some() || report.services.iter().any(|service| service.up)
        }
        SupervisorFrame::Notice(_) | SupervisorFrame::Output { .. } => false,
    });
    problem
}

#[test]
fn the_reason_why_a_service_is_not_up_is_reported() {
    let wanted = free_addr();
    let port = wanted.rsplit(':').next().unwrap().to_owned();
    let (_network, own_network) = new_network();
    let elsewhere = free_addr();
    let wrong_port = format!("listens on {elsewhere}; expected 0.0.0.0:{port} ($PORT)");
    let all = format!("listens on 0.0.0.0:3000; expected 0.0.0.0:{port} ($PORT)");
    for (args, network, want) in [
        (
            &["wait"][..],
            NetworkSpec::Host,
            format!("nothing listens on port {port} yet; the process is running"),
        ),
        (&["listen", &elsewhere], NetworkSpec::Host, wrong_port),
        (&["listen", "0.0.0.0:3000"], NetworkSpec::Namespace(own_network), all),
    ] {
        let mut job = Job::new(args).with(|spec| {
            spec.services = vec![service(&wanted, Some(fast(CheckKind::Tcp)))];
            spec.env.push(("PORT".to_owned(), port.clone()));
            spec.network = network;
        });
        let mut client = job.launch_and_connect();
        assert_eq!(next_problem(&mut client), Some(want));
        client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
        let outcome = job.follow(client);
        assert_eq!(outcome.exit.killed, Some(KillCause::Ordered));
    }
}

#[test]
fn a_failed_health_check_is_reported_until_it_succeeds() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let port = addr.rsplit(':').next().unwrap().to_owned();
    let status = Arc::new(Mutex::new("503 Not yet"));
    let answered = Arc::clone(&status);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let _ = read_request(&stream);
            let status = *answered.lock().unwrap();
            let _ = write!(&stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
        }
    });
    let mut job = Job::new(&["wait"]).with(|spec| {
        let check = HealthCheck { path: "/health".to_owned(), ..fast(CheckKind::Http) };
        spec.services = vec![service(&addr, Some(check))];
    });
    let mut client = job.launch_and_connect();
    let want =
        format!("its health check GET /health on port {port} returned status 503; expected 200");
    assert_eq!(next_problem(&mut client), Some(want));
    *status.lock().unwrap() = "200 OK";
    assert_eq!(next_problem(&mut client), None);
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn a_job_whose_check_times_out_stays_registered_until_it_refuses_connections() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let mut job = Job::new(&["wait"]).with(|spec| {
        let check = HealthCheck { timeout: Duration::from_millis(300), ..fast(CheckKind::Http) };
        spec.services = vec![service(&addr, Some(check))];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    while !discoverd.has("/instances/") {
        let (stream, _) = listener.accept().unwrap();
        let _ = read_request(&stream);
        let _ = write!(&stream, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n");
    }
    eventually("it is marked", || discoverd.has("FLYNN_CHECK_TIMES_OUT"));
    assert!(!discoverd.has("DELETE"));
    drop(listener);
    eventually("it is deregistered", || discoverd.has("DELETE"));
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn health_checks_ignore_a_pause_and_the_supervisor_ends_it() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let addr = free_addr();
    let (timeout, start_timeout) = (Duration::from_millis(500), crate::support::timeout());
    let check = HealthCheck { timeout, start_timeout, threshold: 1, ..fast(CheckKind::Http) };
    let mut job = Job::new(&["listen", &addr]).with(|spec| {
        spec.services = vec![service(&addr, Some(check))];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    until(&mut client, |frame| matches!(frame, SupervisorFrame::Notice(Notice::ServiceUp { .. })));
    let suspend = |client: &mut Client, duration| {
        client.call(Order::SuspendChecks { duration }, drop).unwrap().unwrap();
    };
    let instances = || {
        let requests = discoverd.requests.lock().unwrap();
        requests.iter().cloned().collect::<std::collections::BTreeSet<_>>()
    };
    suspend(&mut client, start_timeout);
    let pause = crate::pauses::pause(&job, start_timeout);
    let (before, count) = (instances(), discoverd.count("instances"));
    std::thread::sleep(2 * timeout);
    eventually("a heartbeat", || discoverd.count("instances") > count);
    // A check that times out would change the instance's metadata.
    assert_eq!(instances(), before);
    assert!(pause.holds());
    suspend(&mut client, Duration::ZERO);
    eventually("the job is thawed", || !pause.holds());
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}

#[test]
fn a_job_is_registered_only_after_it_has_passed_its_startup_probe() {
    let discoverd = Discoverd::start(TcpListener::bind("127.0.0.1:0").unwrap());
    // The job shares the network of the test, which plays its server.
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let check = HealthCheck {
        probe: Some(host_container::protocol::ProbeMode::Required),
        path: "/flynn-startup-probe".to_owned(),
        ..fast(CheckKind::Tcp)
    };
    let mut job = Job::new(&["wait"]).with(|spec| {
        spec.services = vec![service(&server.local_addr().unwrap().to_string(), Some(check))];
        spec.discoverd = Some(discoverd.url());
    });
    let mut client = job.launch_and_connect();
    let (unanswered, _) = server.accept().unwrap();
    assert_eq!(read_request(&unanswered).unwrap(), "GET /flynn-startup-probe ");
    until(&mut client, |frame| {
        let SupervisorFrame::Notice(Notice::State(report)) = frame else { return false };
        let mut problems = report.services.iter().filter_map(|service| service.problem.as_ref());
        problems.any(|problem| problem.starts_with("the startup probe "))
    });
    drop(unanswered);
    for status in [500, 502, 404] {
        let (mut stream, _) = server.accept().unwrap();
        read_request(&stream).unwrap();
        assert!(!discoverd.has("instances"), "before status {status}");
        write!(stream, "HTTP/1.1 {status} Text\r\n").unwrap();
    }
    eventually("it is registered", || discoverd.has("PUT /services/app-web/instances/"));
    // Later checks only connect.
    assert_eq!(server.accept().unwrap().0.read(&mut [0]).unwrap(), 0);
    client.call(Order::Signal { signal: 9 }, drop).unwrap().unwrap();
}
