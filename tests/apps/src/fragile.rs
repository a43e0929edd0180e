//! A web app that deadlocks on request, and that is unhealthy while its dependency is down.

use std::io::BufReader;
use std::net::{TcpListener, TcpStream, ToSocketAddrs as _};
use std::process::ExitCode;
use std::sync::{Barrier, Mutex};
use std::time::Duration;

use crate::network::{Request, greeting, port, reply};

/// Every request needs this lock.
static STATE: Mutex<()> = Mutex::new(());
static OTHER: Mutex<()> = Mutex::new(());

/// Responds with 503 while it cannot connect to one of the `dependencies`. `/deadlock` blocks all later requests.
pub(crate) fn run(dependencies: &[String]) -> ExitCode {
    // Like a server whose graceful shutdown waits for its requests, it does not exit on SIGTERM.
    crate::process::catch(libc::SIGTERM);
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    std::thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            scope.spawn(move || serve(&stream, dependencies));
        }
    });
    ExitCode::SUCCESS
}

/// Serves one request at a time, as gunicorn does by default.
pub(crate) fn run_sequential() -> ExitCode {
    let Ok(listener) = TcpListener::bind(("0.0.0.0", port())) else { return ExitCode::from(1) };
    for stream in listener.incoming().flatten() {
        let Ok(copy) = stream.try_clone() else { continue };
        let Some(request) = Request::read(&mut BufReader::new(copy)) else { continue };
        if request.path == "/work" {
            std::thread::sleep(Duration::from_millis(400));
        }
        let _ = reply(&stream, "200 OK\r\nConnection: close", &greeting());
        if request.path == "/deadlock" {
            deadlock();
        }
    }
    ExitCode::SUCCESS
}

fn serve(stream: &TcpStream, dependencies: &[String]) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    loop {
        let request = Request::read(&mut reader)?;
        drop(STATE.lock());
        let is_healthy = dependencies.iter().all(|address| accepts_connections(address));
        reply(stream, if is_healthy { "200 OK" } else { "503 Service Unavailable" }, &greeting())?;
        if request.path == "/deadlock" {
            deadlock();
        }
    }
}

fn accepts_connections(address: &str) -> bool {
    let resolved = address.to_socket_addrs().ok().and_then(|mut found| found.next());
    resolved.is_some_and(|to| TcpStream::connect_timeout(&to, Duration::from_secs(1)).is_ok())
}

/// Two threads take two locks in opposite orders.
fn deadlock() {
    let barrier = Barrier::new(2);
    let lock_both = |first: &Mutex<()>, second: &Mutex<()>| {
        let _held = first.lock();
        barrier.wait();
        drop(second.lock());
    };
    std::thread::scope(|scope| {
        scope.spawn(|| lock_both(&STATE, &OTHER));
        lock_both(&OTHER, &STATE);
    });
}
