//! The exit status after SIGINT and SIGTERM.

use std::net::TcpListener;
use std::process::Command;

use crate::user::{User, succeed};

/// Signals a command while it waits for its first response, and returns its exit status.
fn interrupt(signal: &str, args: &[&str]) -> Option<i32> {
    let (user, silent) = (User::connected(), TcpListener::bind("127.0.0.1:0").unwrap());
    let proxy = format!("http://{}", silent.local_addr().unwrap());
    let mut client = user.flynn(args).env("HTTPS_PROXY", proxy).spawn().unwrap();
    let _connection = silent.accept().unwrap();
    succeed(Command::new("kill").args(["-s", signal, &client.id().to_string()]));
    client.wait().unwrap().code()
}

#[test]
fn an_interrupted_command_fails() {
    assert_eq!(interrupt("TERM", &["cluster", "backup", "--file", "backup.tar"]), Some(143));
    assert_eq!(interrupt("TERM", &["pg", "dump", "-f", "shop.dump"]), Some(143));
    assert_eq!(interrupt("INT", &["restart"]), Some(130));
    assert_eq!(interrupt("INT", &["log"]), Some(130));
}

#[test]
fn a_followed_log_ends_normally_with_a_signal() {
    assert_eq!(interrupt("INT", &["log", "--follow"]), Some(0));
    assert_eq!(interrupt("TERM", &["log", "--follow"]), Some(0));
}
