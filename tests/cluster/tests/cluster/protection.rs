//! No request to the controller destroys the platform, and a finished deployment leaves the old release without
//! requests.

mod routes;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use anyhow::ensure;
use cluster_tests::{DOMAIN, Load, Platform, on_platform, until};
use kit_http::{Client, Request};
use serde_json::{Value, json};

use self::routes::{Effect, ROUTES, text};

/// The system apps that may be scaled to 0.
const OPTIONAL: [&str; 2] = ["dashboard", "postgres-backup"];

/// A system app and its objects.
#[derive(Debug)]
struct SystemApp {
    name: String,
    release: String,
    /// A release of the app without process types.
    empty_release: String,
    /// The process types that have jobs.
    types: Vec<String>,
    /// Its formation's jobs that are up.
    jobs: Vec<Value>,
    routes: Vec<Value>,
    resources: Vec<Value>,
    volumes: Vec<Value>,
}

impl SystemApp {
    async fn read(api: &Client, app: &Value) -> anyhow::Result<Self> {
        let (name, release) = (text(app, "name"), text(app, "release"));
        let list =
            async |kind: &str| api.get_json::<Vec<Value>>(&format!("/apps/{name}/{kind}")).await;
        let current: Value = api.get_json(&format!("/releases/{release}")).await?;
        let empty =
            json!({"app_id": app["id"], "artifacts": current["artifacts"], "env": current["env"]});
        let empty: Value = api.post_json("/releases", &empty).await?;
        let formation: controller_api::Formation =
            api.get_json(&format!("/apps/{name}/formations/{release}")).await?;
        let types = formation.processes.into_iter().flatten().filter(|(_, count)| *count > 0);
        let (mut routes, mut volumes) = (list("routes").await?, list("volumes").await?);
        routes.retain(|route| route["type"] == "http" && text(route, "domain").ends_with(DOMAIN));
        let mut jobs = list("jobs").await?;
        jobs.retain(|job| {
            job["state"] == "up" && job["type"].as_str().is_some_and(|kind| !kind.is_empty())
        });
        volumes.retain(|volume| volume["state"] != "destroyed" && volume["delete_on_stop"] != true);
        if volumes.len() > 1 {
            volumes.retain(|volume| jobs.iter().any(|job| job["uuid"] == volume["job_id"]));
        }
        Ok(Self {
            name: name.to_owned(),
            release: release.to_owned(),
            empty_release: text(&empty, "id").to_owned(),
            types: types.map(|(kind, _)| kind).filter(|_| !OPTIONAL.contains(&name)).collect(),
            jobs,
            resources: list("resources").await?,
            routes,
            volumes,
        })
    }

    fn path(&self, suffix: &str) -> String {
        format!("/apps/{}{suffix}", self.name)
    }

    fn of_release(&self, kind: &str) -> String {
        self.path(&format!("/{kind}/{}", self.release))
    }
}

/// The text by which a refusal is known to come from the intended check.
fn expected_refusal(method: &str, route: &str) -> &'static str {
    match (method, route) {
        ("DELETE", "/apps/{app}/releases/{id}") => "cannot delete current app release",
        ("PUT", "/providers/{provider}/resources/{id}") => "object_exists",
        ("POST", "/apps/{app}/volumes") => "the volumes of system apps",
        _ => "platform",
    }
}

async fn controller(platform: &Platform) -> anyhow::Result<Client> {
    let servers = discoverd_api::Servers::parse("http://127.0.0.1:1111");
    let instances = discoverd_api::Client::new(&servers)?.instances("controller").await?;
    Ok(Client::builder(&format!("http://{}", instances[0].addr)).key(platform.key()?).build()?)
}

#[test]
fn destructive_requests_for_system_apps_are_refused() {
    on_platform("protecti1", async |platform| {
        let api = controller(&platform).await?;
        until("the database's volume is recorded", async || {
            api.get_json::<Vec<Value>>("/apps/postgres/volumes")
                .await
                .is_ok_and(|all| !all.is_empty())
        })
        .await?;
        let mut apps = Vec::new();
        for app in api.get_json::<Vec<Value>>("/apps").await? {
            // The controller's own tests cover the apps of database engines.
            let is_engine = ["flynn-provider", "flynn-database", "flynn-database-template"]
                .iter()
                .any(|key| app["meta"][key].is_string());
            if app["meta"]["flynn-system-app"] == "true" && !is_engine {
                apps.push(SystemApp::read(&api, &app).await?);
            }
        }
        for (method, route, effect) in ROUTES {
            let Effect::Destructive(requests) = effect else { continue };
            let requests: Vec<_> = apps.iter().flat_map(requests).collect();
            ensure!(!requests.is_empty(), "{method} {route} was not tried");
            for (path, body) in requests {
                let response =
                    api.send_raw(Request::new(method.parse()?, &path).json(&body)?).await?;
                let status = response.status();
                let message = String::from_utf8_lossy(&response.bytes().await?).into_owned();
                let is_refused =
                    status.is_client_error() && message.contains(expected_refusal(method, route));
                ensure!(is_refused, "{method} {path} {body}: {status} {message}");
            }
        }
        for app in &apps {
            api.delete(&app.path(&format!("/releases/{}", app.empty_release))).await?;
        }
        start_app(&platform, "survivor").await?;
        platform.flynn(&["-a", "survivor", "resource", "add", "postgres"])?;
        for app in ["survivor", "controller", "blobstore"] {
            ensure!(platform.sql(app, "select 1")? == "1", "the database of {app}");
        }
        platform.flynn(&["-a", "survivor", "delete", "-y"])?;
        let active = platform.node.client.active_jobs().await?;
        for job in apps.iter().flat_map(|app| &app.jobs) {
            ensure!(
                active.keys().any(|id| id.as_str() == text(job, "id")),
                "this job was stopped: {job}"
            );
        }
        Ok(())
    });
}

async fn start_app(platform: &Platform, name: &str) -> anyhow::Result<()> {
    let service = json!({"name": format!("{name}-web"), "create": true, "check": {"type": "tcp"}});
    let port = json!({"port": 8080, "proto": "tcp", "service": service});
    platform
        .app(name, &json!({"web": {"args": ["/bin/test-apps", "webapp"], "ports": [port]}}))
        .await?;
    platform.flynn(&["-a", name, "scale", "web=2"])?;
    until("the app responds", async || platform.fetch(&format!("http://{name}.{DOMAIN}/")).is_ok())
        .await
}

#[test]
fn only_the_new_release_gets_requests_after_a_deploy() {
    on_platform("protecti2", async |platform| {
        start_app(&platform, "cutover").await?;
        let host = format!("cutover.{DOMAIN}");
        let load = Load::start(&host);
        let commands: [&[&str]; 2] = [&["env", "set", "ROUND=1"], &["release", "rollback", "-y"]];
        for command in commands {
            let old = get(&host, "/")?;
            // An open request keeps an old job running after the command has returned.
            let slow = send(&host, "/slow/600000")?;
            platform.flynn(&[&["-a", "cutover"], command].concat())?;
            slow.set_nonblocking(true)?;
            let is_open =
                slow.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
            ensure!(is_open, "{command:?} waited for the old job to exit");
            for _ in 0..20 {
                let page = get(&host, "/")?;
                ensure!(page != old, "the old release responded after {command:?}: {page}");
            }
        }
        let counted = load.stop()?;
        ensure!(counted.failed.is_empty() && counted.succeeded > 0, "{counted:?}");
        platform.flynn(&["-a", "cutover", "delete", "-y"]).map(drop)
    });
}

fn send(host: &str, path: &str) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", 80))?;
    stream.set_read_timeout(Some(cluster_tests::TIMEOUT))?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

/// The release that responded, which is the last word of the page.
fn get(host: &str, path: &str) -> anyhow::Result<String> {
    let mut response = String::new();
    send(host, path)?.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200 "), "{response}");
    Ok(response.split_whitespace().last().unwrap_or_default().to_owned())
}
