//! A real HAProxy, set up with the files of its how-to, follows a scale-up and a deployment without a failed request.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, binaries, on_platform, until};
use serde_json::json;

const PAGE: &str = include_str!("../../../../docs/howto/haproxy.md");
const APP: &str = "proxied";
const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

#[test]
fn haproxy_follows_scaling_and_deployments() {
    let Ok(root) = std::env::var("FLYNN_TEST_HAPROXY_ROOT") else {
        let line = "\nskipped: haproxy_follows_scaling_and_deployments: no HAProxy\n";
        return std::io::stderr().write_all(line.as_bytes()).unwrap();
    };
    on_platform("haproxy1", async |platform| {
        let service = json!({"name": "proxied-web", "create": true, "check": {"type": "tcp"}});
        let port = json!({"port": 8080, "proto": "tcp", "service": service});
        let args = ["/bin/test-apps", "webapp"];
        let web = json!({"args": args, "ports": [port], "service": "proxied-web"});
        platform.app(APP, &json!({ "web": web })).await?;
        platform.flynn(&["-a", APP, "scale", "web=1"])?;

        let dir = platform.home().join("haproxy");
        let mut shell = start(&platform, &dir, &root)?;
        let result = follow(&platform, &dir).await;
        platform.node.host.kill("sdutil", "render");
        platform.node.host.kill("haproxy", "haproxy.cfg");
        shell.kill().and_then(|()| shell.wait())?;
        let read = |name| fs::read_to_string(dir.join(name)).unwrap_or_default();
        result.with_context(|| format!("{}\n{}", read("haproxy.cfg"), read("log")))?;
        platform.flynn(&["-a", APP, "delete", "-y"]).map(drop)
    });
}

/// Writes the page's first two code blocks to their files, and runs the third.
fn start(platform: &Platform, dir: &Path, root: &str) -> anyhow::Result<std::process::Child> {
    let blocks = PAGE.split("```").skip(1).step_by(2).filter_map(|it| Some(it.split_once('\n')?.1));
    let [template, reload, command] = blocks.collect::<Vec<_>>()[..] else {
        anyhow::bail!("the page does not have three code blocks");
    };
    fs::create_dir_all(dir)?;
    fs::write(dir.join("haproxy.cfg.j2"), template)?;
    fs::write(dir.join("reload.sh"), reload)?;
    fs::write(dir.join("start.sh"), command.replace("shop", APP))?;
    let path = format!("{root}/usr/sbin:{}:{}", binaries()?.display(), std::env::var("PATH")?);
    let log = File::create(dir.join("log"))?;
    let mut shell = platform.node.host.command("env");
    shell
        .arg("--chdir")
        .arg(dir)
        .args(["sh", "start.sh"])
        .env("PATH", path)
        .env_remove("DISCOVERD");
    Ok(shell.stdout(log.try_clone()?).stderr(log).spawn()?)
}

#[expect(clippy::print_stdout, reason = "the figures of the run")]
async fn follow(platform: &Platform, dir: &Path) -> anyhow::Result<()> {
    until("HAProxy serves the app", async || request(&mut None).is_ok()).await?;
    let (stop, results) = (Arc::new(AtomicBool::new(false)), Arc::new(Mutex::new(Vec::new())));
    let client = |number: usize| {
        let (stop, results) = (stop.clone(), results.clone());
        // A new thread is in the host's network, like this one.
        std::thread::spawn(move || {
            let mut connection = None;
            while !stop.load(Ordering::Relaxed) {
                let result = request(&mut connection);
                // Half of the clients keep their connection.
                connection.take_if(|_| number.is_multiple_of(2));
                results.lock().unwrap().push(result);
                std::thread::sleep(PAUSE);
            }
        })
    };
    let clients: Vec<_> = (0..CLIENTS).map(client).collect();
    // Each job responds with its own name and its release.
    let jobs = || {
        let results = results.lock().unwrap();
        let bodies = results.iter().filter_map(|it: &anyhow::Result<String>| it.as_ref().ok());
        bodies.collect::<BTreeSet<_>>().len()
    };
    let servers = || -> BTreeSet<String> {
        let config = fs::read_to_string(dir.join("haproxy.cfg")).unwrap_or_default();
        config.lines().filter(|it| it.trim().starts_with("server ")).map(str::to_owned).collect()
    };
    let changes = async {
        platform.flynn(&["-a", APP, "scale", "web=3"])?;
        until("three jobs have responded", async || jobs() >= 3).await?;
        let old = servers();
        platform.flynn(&["-a", APP, "env", "set", "VERSION=2"])?;
        until("three new jobs have responded", async || jobs() >= 6).await?;
        until("only they are left", async || servers().len() == 3 && servers() != old).await?;
        let count = results.lock().unwrap().len();
        until("more requests are sent", async || results.lock().unwrap().len() > count + 100).await
    };
    let changed = changes.await;
    stop.store(true, Ordering::Relaxed);
    clients.into_iter().for_each(|client| client.join().unwrap());
    let results = results.lock().unwrap();
    let failed: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).collect();
    println!("{} requests through HAProxy, {} failed", results.len(), failed.len());
    ensure!(failed.is_empty(), "{failed:#?}");
    changed
}

/// Uses the connection if there is one, and leaves it there unless HAProxy announces that it closes it.
fn request(kept: &mut Option<BufReader<TcpStream>>) -> anyhow::Result<String> {
    let connect = || TcpStream::connect(("127.0.0.1", 8000)).map(BufReader::new);
    let mut stream = kept.take().map_or_else(connect, Ok)?;
    stream.get_ref().set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let request = format!("GET / HTTP/1.1\r\nHost: {APP}.example.com\r\n\r\n");
    stream.get_mut().write_all(request.as_bytes())?;
    let (mut head, mut body) = (String::new(), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head)? > 0, "incomplete response: {head:?}");
    }
    ensure!(head.starts_with("HTTP/1.1 200 "), "{head}");
    stream.read_line(&mut body)?;
    ensure!(body.ends_with('\n'), "incomplete body: {body:?}");
    *kept = Some(stream).filter(|_| !head.contains("connection: close"));
    Ok(body)
}
