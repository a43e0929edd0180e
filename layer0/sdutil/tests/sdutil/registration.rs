//! `exec`, `register` and `services`.

use discoverd_api::Instance;
use rustix::process::Signal;
use tokio::net::TcpSocket;

use crate::{World, exit_status, signal};

/// On SIGTERM, records what discoverd lists at that moment. `$0` is sdutil.
const SERVER: &str = r#"
    trap 'echo reloaded >hup' HUP
    trap '"$0" services -q web >listed; exit 7' TERM
    echo yes >ready
    while :; do sleep 0.05; done"#;

#[tokio::test]
async fn exec_deregisters_before_it_forwards_a_stop_signal() {
    let world = World::start([127, 0, 36, 1]).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((world.addr.ip(), 0).into()).unwrap();
    let addr = socket.local_addr().unwrap();
    let target = format!("web:{}", addr.port());
    let program = env!("CARGO_BIN_EXE_sdutil");
    let mut exec = world.spawn(&["exec", "--meta", "a=b", &target, "sh", "-c", SERVER, program]);
    world.until_file_is("ready", "yes\n").await;
    assert!(world.addrs("web").await.is_empty(), "the port is closed");

    let _listener = socket.listen(16).unwrap();
    world.until("it is registered", async || world.read("log").contains("registered")).await;
    let (status, output) = world.run(&["exec", &target, "true"]).await;
    assert!(status == 1 && output.contains("is in use"), "{output}");
    signal(&exec, Signal::HUP);
    world.until_file_is("hup", "reloaded\n").await;
    let listed = world.run(&["services", "-q", "--meta", "a=b", "web"]).await;
    assert_eq!(listed, (0, format!("{addr}\n")));

    signal(&exec, Signal::TERM);
    assert_eq!(exit_status(&mut exec).await, 7);
    assert_eq!(std::fs::read(world.path("listed")).unwrap(), b"");
}

#[tokio::test]
async fn exec_ends_with_its_server() {
    let world = World::start([127, 0, 36, 2]).await;
    let exec = ["exec", "--proto", "udp", "dns:53", "sh", "-c"];
    let waits = "while [ ! -e end ]; do sleep 0.05; done; exit 3";
    let mut child = world.spawn(&[&exec[..], &[waits]].concat());
    world.until("it is registered", async || world.read("log").contains("registered")).await;
    assert_eq!(world.addrs("dns").await, ["127.0.36.2:53"]);
    world.write("end", "");
    assert_eq!(exit_status(&mut child).await, 3);
    assert!(world.addrs("dns").await.is_empty());

    assert_eq!(world.run(&[&exec[..], &["kill -KILL $$"]].concat()).await.0, 137);
    let (status, output) = world.run(&["exec", "web:80", "/nonexistent"]).await;
    assert!(status == 127 && output.starts_with("error: cannot run /nonexistent"), "{output}");

    let traps = "trap 'echo yes >orphan; exit' TERM; echo yes >ready; while :; do sleep 0.05; done";
    let wrapper = r#"sh -c "$0"; exit"#;
    for (script, sent) in [(traps, Signal::KILL), (wrapper, Signal::TERM)] {
        ["ready", "orphan"].iter().for_each(|name| world.write(name, ""));
        let child = world.spawn(&[&exec[..], &[script, traps]].concat());
        world.until_file_is("ready", "yes\n").await;
        signal(&child, sent);
        world.until_file_is("orphan", "yes\n").await;
    }
}

#[tokio::test]
async fn register_waits_for_discoverd_and_services_filters_by_metadata() {
    let mut world = World::start([127, 0, 36, 3]).await;
    world.add("db", Instance::new("tcp", "db1:1").with_meta("zone", "a\nb")).await;
    world.stop_discoverd().await;
    let meta = ["--meta", "zone=b", "--meta", "role=x=y"];
    let mut child = world.spawn(&[&["register", "--host", "::1", "db:2"], &meta[..]].concat());
    world.restart_discoverd().await;
    world.until("it is registered", async || world.read("log").contains("registered")).await;

    let (_, table) = world.run(&["services", "db", "none"]).await;
    let words: Vec<_> = table.split_whitespace().collect();
    assert_eq!(words.join(" "), r"SERVICE ADDR META db db1:1 zone=a\nb db [::1]:2 role=x=y zone=b");
    let query =
        async |more: &[&str]| world.run(&[&["services", "db"], &meta[..], more].concat()).await;
    assert_eq!(query(&["-q"]).await, (0, "[::1]:2\n".to_owned()));
    assert_eq!(query(&["-q", "--meta", "other=1"]).await, (0, String::new()));
    let json: serde_json::Value = serde_json::from_str(&query(&["--json"]).await.1).unwrap();
    assert_eq!(json["db"][0]["meta"]["zone"], "b");

    signal(&child, Signal::INT);
    assert_eq!(exit_status(&mut child).await, 0);
    assert_eq!(world.addrs("db").await, ["db1:1"]);
    for (args, message) in [
        (&["register", "db"][..], "expected SERVICE:PORT"),
        (&["register", "db:0"], "expected a port"),
        (&["register", "Db:1"], "lowercase"),
        (&["register", "--host", "a b", "db:1"], "invalid --host"),
        (&["register", "--proto", "TCP", "db:1"], "proto must be"),
        (&["services", "--meta", "zone", "db"], "expected KEY=VALUE"),
    ] {
        let (status, output) = world.run(args).await;
        assert!(status != 0 && output.contains(message), "{args:?}: {output}");
    }
}
