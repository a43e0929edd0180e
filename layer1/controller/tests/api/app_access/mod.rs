//! What rights on one app do not give: other apps' objects, the platform's fields and names, and secrets for viewers.

mod apps;
mod artifacts;
mod jobs;
mod releases;

use axum::Router;
use http::Method;
use kit_tasks::Tasks;
use serde_json::{Value, json};

use crate::hosts::discoverd_with;
use crate::support::{Answer, DEADLINE, Server};
use crate::users::{On, User};

/// Every variable and command of the fixture contains this.
const SECRET: &str = "s3cret";
const MISSING: &str = "0f0e0d0c-0000-4000-8000-000000000000";

/// An app with a current release, and a job and a volume of it.
struct TestApp {
    id: String,
    artifact: String,
    release: String,
    job: String,
    volume: String,
}

/// The users belong to the team `a`, which has `shop`. `blog` is team `b`'s.
struct World {
    server: Server,
    tasks: Tasks,
    shop: TestApp,
    blog: TestApp,
    controller: TestApp,
    owner: User,
    deployer: User,
    viewer: User,
}

impl World {
    async fn start() -> Self {
        Self::with_host(Router::new()).await
    }

    async fn with_host(host: Router) -> Self {
        let tasks = Tasks::root("cluster");
        let discoverd = discoverd_with(&tasks, host).await;
        Self::with_discoverd(tasks, &discoverd).await
    }

    async fn with_discoverd(tasks: Tasks, address: &str) -> Self {
        let servers = discoverd_api::Servers::parse(address);
        let discoverd = discoverd_api::Client::new(&servers).unwrap();
        let server = Server::start_with(|config| config.discoverd = Some(discoverd)).await;
        Self {
            shop: fill(&server, server.team_app("a", "shop").await).await,
            blog: fill(&server, server.team_app("b", "blog").await).await,
            controller: system_app(&server, "controller").await,
            owner: server.user("owner", "admin", On::Team("a")).await,
            deployer: server.user("dev", "deployer", On::App("shop")).await,
            viewer: server.user("viewer", "viewer", On::Team("a")).await,
            server,
            tasks,
        }
    }

    /// The deployer creates a release of `shop` with these members.
    async fn release(&self, mut release: Value) -> Answer {
        release["app_id"] = json!(self.shop.id);
        self.deployer.post("/releases", &release.to_string()).await
    }

    /// A cluster admin gives an app a current release with these members.
    async fn set_release(&self, app: &str, mut release: Value) -> String {
        release["app_id"] = json!(app);
        let id = self.server.post("/releases", &release.to_string()).await.field("id");
        let body = json!({ "id": id }).to_string();
        assert_ok(&self.server.put(&format!("/apps/{app}/release"), &body).await);
        id
    }

    /// The details of the newest audit entry with this action.
    async fn audited(&self, action: &str) -> Value {
        let entries = self.server.get("/audit").await.json();
        let entry = entries.as_array().unwrap().iter().find(|entry| entry["action"] == action);
        entry.unwrap_or_else(|| panic!("no {action:?} in {entries}"))["detail"].clone()
    }

    async fn stop(self) {
        self.server.stop().await;
        self.tasks.shutdown(DEADLINE).await;
    }
}

async fn system_app(server: &Server, name: &str) -> TestApp {
    let app = json!({"name": name, "meta": {"flynn-system-app": "true"}});
    fill(server, server.post("/apps", &app.to_string()).await.field("id")).await
}

fn image(uri: &str) -> Value {
    json!({
        "type": "flynn", "uri": uri, "layer_url_template": "http://blobstore.discoverd/layers/{id}.squashfs",
        "manifest": {
            "entrypoints": {"_default": {"args": ["run"], "env": {"OF_IMAGE": SECRET}}},
            "rootfs": [{"layers": [{"id": "aa11", "type": kit_artifact::LAYER_TYPE}]}],
        },
    })
}

async fn fill(server: &Server, id: String) -> TestApp {
    let image = image(&format!("http://user:{SECRET}@images.test/{id}"));
    let artifact = server.post("/artifacts", &image.to_string()).await.field("id");
    let check = json!({"type": "http", "path": format!("/up?key={SECRET}"), "command": [SECRET],
        "headers": {"Authorization": SECRET}});
    let process = json!({"args": ["serve", SECRET], "env": {"OWN": SECRET}, "ports": [{"service": {"check": check}}]});
    let release = json!({
        "app_id": id, "artifacts": [artifact], "env": {"KEY": SECRET}, "processes": {"web": process},
        "meta": {"git.release_command": SECRET, "app.json.settings": SECRET},
    });
    let release = server.post("/releases", &release.to_string()).await.field("id");
    let [job, volume] = [(); 2].map(|()| kit_ids::VolumeId::random().to_string());
    let job_record = json!({
        "id": format!("host0-{job}"), "uuid": job, "host_id": "host0", "app": id, "release": release,
        "type": "web", "state": "up", "args": ["serve", SECRET],
    });
    let volume_record = json!({
        "id": volume, "host_id": "host0", "type": "data", "state": "created", "app": id, "release": release,
        "job_type": "web", "path": "/data",
    });
    assert_ok(
        &server.post(&format!("/apps/{id}/deploy"), &json!({"id": release}).to_string()).await,
    );
    for (path, body) in [
        (format!("/apps/{id}/formations/{release}"), json!({"processes": {"web": 1}})),
        (format!("/apps/{id}/jobs/{job}"), job_record),
        (format!("/volumes/{volume}"), volume_record),
    ] {
        assert_ok(&server.put(&path, &body.to_string()).await);
    }
    TestApp { id, artifact, release, job, volume }
}

#[track_caller]
fn assert_ok(response: &Answer) {
    assert_eq!(response.status, 200, "{response:?}");
}

#[track_caller]
fn assert_refused(response: &Answer, status: u16, text: &str) {
    assert!(response.status == status && response.body.contains(text), "{text}: {response:?}");
}

#[track_caller]
fn assert_needs_cluster_admin(response: &Answer) {
    assert_refused(response, 403, "requires the role cluster-admin");
}

/// Sends a request with `id` in place of `ID`, and again with an ID that nothing has. The responses must be the same.
async fn assert_hidden(user: &User, (method, path, body): (Method, &str, &str), id: &str) {
    let mut responses = Vec::new();
    for id in [id, MISSING] {
        let (path, body) = (path.replace("ID", id), body.replace("ID", id));
        let response = user.send(method.clone(), &path, &body).await;
        assert!([400, 404].contains(&response.status), "{method} {path} {body}: {response:?}");
        responses.push(response.line().replace(id, "ID"));
    }
    assert_eq!(responses[0], responses[1], "{method} {path} {body}");
}

/// One member of each element of a list.
fn members(list: &Answer, pointer: &str) -> Vec<String> {
    assert_ok(list);
    let member = |item: &Value| item.pointer(pointer).unwrap().as_str().unwrap().to_owned();
    list.json().as_array().unwrap().iter().map(member).collect()
}
