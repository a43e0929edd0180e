//! `render`: what it writes, and what it keeps when something fails.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;

use discoverd_api::Instance;
use rustix::process::Signal;

use crate::{World, exit_status, signal};

const LIST: &str = "{% for it in service('web') %}\n{{ it.addr }}\n{% endfor %}\n";

fn at(addr: &str) -> Instance {
    Instance::new("tcp", addr)
}

#[tokio::test]
async fn failed_checks_keep_the_file_and_failed_reloads_are_retried() {
    let world = World::start([127, 0, 36, 4]).await;
    world.write("list.j2", LIST);
    let first = world.add("web", at("a:1")).await;
    let check = r#"! grep -q bad "$SDUTIL_FILE""#;
    let reload = "test ! -e broken && cp out loaded";
    let mut child =
        world.spawn(&["render", "list.j2", "out", "--check", check, "--reload", reload]);
    world.until_file_is("loaded", "a:1\n").await;

    let bad = world.add("web", at("bad:1")).await;
    world.until("the check fails", async || world.read("log").contains("the check failed")).await;
    assert_eq!(world.read("out"), "a:1\n");
    bad.close().await;

    world.write("broken", "");
    world.add("web", at("b:1")).await;
    first.close().await;
    world.until_file_is("out", "b:1\n").await;
    let failures = || world.read("log").matches("the reload failed").count();
    let before = failures();
    world.until("the reload fails", async || failures() > before).await;
    std::fs::remove_file(world.path("broken")).unwrap();
    world.until_file_is("loaded", "b:1\n").await;

    signal(&child, Signal::TERM);
    assert_eq!(exit_status(&mut child).await, 0);
    let entries = std::fs::read_dir(world.dir.path()).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["data", "list.j2", "loaded", "log", "out"]);
}

#[tokio::test]
async fn the_file_is_kept_while_discoverd_is_unavailable() {
    let mut world = World::start([127, 0, 36, 5]).await;
    world.write("list.j2", LIST);
    world.write("out", "a:1\n");
    world.add("web", at("a:1")).await;
    let _child = world.spawn(&["render", "list.j2", "out", "--reload", "cat out >>history"]);
    // The file is current, but nothing shows that it was ever loaded.
    world.until_file_is("history", "a:1\n").await;

    world.stop_discoverd().await;
    let once = world.run(&["render", "--once", "--timeout", "1", "list.j2", "out"]).await;
    assert_eq!(once, (1, "error: discoverd did not list web within 1s\n".to_owned()));
    assert_eq!(world.read("out"), "a:1\n");

    world.restart_discoverd().await;
    world.add("web", at("b:1")).await;
    world.until_file_is("history", "a:1\na:1\nb:1\n").await;
}

#[tokio::test]
async fn templates_query_services_and_instances_cannot_add_lines() {
    let world = World::start([127, 0, 36, 6]).await;
    world.add("index", at("i:1").with_meta("next", "web")).await;
    world.add("web", at("a:1").with_meta("zone", "1").with_meta("note", "<ok>")).await;
    world.add("web", at("b:2").with_meta("zone", "2")).await;
    world.add("web", at("c:3\ninjected").with_meta("zone", "1")).await;
    world.add("web", at("d:4").with_meta("zone", "1").with_meta("note", "x\ninjected")).await;
    let template = "{% for it in service(service('index')[0].meta.next, zone=1) %}\n\
        {{ it.host }} {{ it.port + 1 }} {{ it.meta.note | default('-') }}\n\
        {% endfor %}\n{{ env.EXTERNAL_IP }} {{ service('none') | length }}\n";
    world.write("page.html", template);
    world.write("target", "");
    std::fs::set_permissions(world.path("target"), Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("target", world.path("out")).unwrap();
    let (status, output) = world.run(&["render", "--once", "page.html", "out"]).await;
    let rendered = "a 2 <ok>\nd 5 -\n127.0.36.6 0\n";
    assert_eq!((status, &*world.read("target")), (0, rendered), "{output}");
    assert_eq!(world.path("target").metadata().unwrap().permissions().mode() & 0o777, 0o600);

    for (template, more, message) in [
        ("{% for %}", &["out"][..], "invalid template"),
        ("{{ env.NEVER_SET }}", &["out"], "undefined"),
        ("{{ service('Web') }}", &["out"], "invalid service name"),
        ("x", &["out", "--check", "sleep 60", "--timeout", "1"], "killed after 1s"),
        ("x", &["missing/out"], "its directory does not exist"),
        ("x", &["data"], "not a regular file"),
        ("x", &["bad.j2"], "it is the template"),
    ] {
        world.write("bad.j2", template);
        let (status, output) = world.run(&[&["render", "--once", "bad.j2"], more].concat()).await;
        assert!(status == 1 && output.contains(message), "{template} {more:?}: {output}");
        assert_eq!(world.read("out"), rendered);
    }
}
