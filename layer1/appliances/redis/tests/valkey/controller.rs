//! The part of the controller that the provider uses. It runs one server for each app that is scaled up.

use std::collections::BTreeMap;
use std::sync::Arc;

use appliance_provider::Secret;
use axum::Router;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::{Method, Uri};
use controller_api::{App, Release};
use kit_http::{ApiError, Json};
use kit_tasks::Tasks;
use parking_lot::Mutex;
use serde_json::{Value, from_value, json};
use tokio::net::TcpListener;

use crate::support::{Peer, any_port};

#[derive(Default)]
pub(crate) struct Controller {
    discoverd: String,
    pub apps: BTreeMap<String, App>,
    pub releases: Vec<Release>,
    /// The number of servers of each app.
    pub formations: BTreeMap<String, u64>,
    pub peers: BTreeMap<String, Peer>,
}

pub(crate) type Shared = Arc<Mutex<Controller>>;

/// Returns the controller and its client.
pub(crate) async fn start(discoverd: &str, tasks: &Tasks) -> (Shared, controller_api::Client) {
    let controller = Controller { discoverd: discoverd.to_owned(), ..Controller::default() };
    let controller = Arc::new(Mutex::new(controller));
    let router = Router::new().fallback(handle).with_state(controller.clone());
    let listener = TcpListener::bind(any_port()).await.unwrap();
    let url = format!("http://{}", kit_http::serve(tasks, listener, router).unwrap().addr());
    (controller, controller_api::Client::new(&url, "key").unwrap())
}

async fn handle(
    State(controller): State<Shared>,
    method: Method,
    uri: Uri,
    body: Bytes,
) -> Result<Json<Value>, ApiError> {
    let path: Vec<_> = uri.path().split('/').skip(1).collect();
    let body = serde_json::from_slice(&body).unwrap_or_default();
    let response =
        tokio::task::block_in_place(|| controller.lock().respond(method.as_str(), &path, body));
    response.map(Json).ok_or_else(|| ApiError::object_not_found("not found"))
}

impl Controller {
    fn respond(&mut self, method: &str, path: &[&str], body: Value) -> Option<Value> {
        Some(match (method, path) {
            ("GET", ["apps", "redis", "release"]) => json!({ "artifacts": [uuid(999)] }),
            ("GET", ["apps"]) => json!(self.apps.values().collect::<Vec<_>>()),
            ("POST", ["apps"]) => {
                let app: App = from_value(body).unwrap();
                json!(self.apps.entry(app.name.clone()).or_insert(app))
            }
            ("GET", ["apps", app]) => json!(self.apps.get(*app)?),
            ("DELETE", ["apps", app]) => {
                self.lose_servers(app);
                json!(self.apps.remove(*app)?)
            }
            ("POST", ["apps", app, "meta"]) => {
                self.apps.get_mut(*app)?.meta = from_value(body["meta"].clone()).unwrap();
                json!({})
            }
            ("POST", ["releases"]) => {
                let id = uuid(self.releases.len()).parse().ok();
                self.releases.push(Release { id, ..from_value(body).unwrap() });
                json!(self.releases.last())
            }
            ("GET", ["releases", id]) => json!(self.release(id)?),
            ("GET", ["apps", app, "releases"]) => {
                let all = self.releases.iter().rev();
                json!(all.filter(|release| release.env["FLYNN_REDIS"] == *app).collect::<Vec<_>>())
            }
            ("GET", ["apps", _, "deployments"]) => json!([]),
            ("PATCH", ["apps", app, "env"]) => {
                let change: controller_api::EnvChange = from_value(body).unwrap();
                let mut release =
                    self.release(self.apps.get(*app)?.release.as_ref()?.as_str())?.clone();
                release.env.extend(change.set);
                release.env.retain(|name, _| !change.unset.contains(name));
                let id = self.respond("POST", &["releases"], json!(release))?["id"].clone();
                let deployment =
                    self.respond("PUT", &["apps", app, "release"], json!({ "id": id }))?;
                json!({ "release": id, "number": 0, "description": "", "deployment": deployment })
            }
            ("PUT", ["apps", app, "release"]) => {
                self.apps.get_mut(*app)?.release = from_value(body["id"].clone()).unwrap();
                self.restart(app)?;
                json!({ "finished_at": "2026-01-01T00:00:00Z", "status": "complete" })
            }
            ("GET", ["apps", app, "formations"]) => {
                let release = &self.apps.get(*app)?.release;
                let formation =
                    |count| json!({ "release": release, "processes": { "redis": count } });
                json!(self.formations.get(*app).map(formation).into_iter().collect::<Vec<_>>())
            }
            ("PUT", ["apps", app, "formations", _]) => {
                self.formations.insert((*app).to_owned(), body["processes"]["redis"].as_u64()?);
                self.restart(app)?;
                body
            }
            _ => panic!("unexpected request {method} {path:?}"),
        })
    }

    fn release(&self, id: &str) -> Option<&Release> {
        self.releases.iter().find(|release| release.id.as_ref().unwrap().as_str() == id)
    }

    fn restart(&mut self, app: &str) -> Option<()> {
        let env = self.release(self.apps.get(app)?.release.as_ref()?.as_str())?.env.clone();
        let peer =
            self.peers.entry(app.to_owned()).or_insert_with(|| Peer::new(app, &self.discoverd));
        peer.stop();
        peer.config.password = Secret(env["REDIS_PASSWORD"].clone());
        peer.config.admin_password = Secret(env["REDIS_ADMIN_PASSWORD"].clone());
        if self.formations.get(app).is_some_and(|count| *count > 0) {
            peer.start();
        }
        Some(())
    }

    /// Leaves an app as a cluster restore does: without a current release, a formation or a volume.
    pub(crate) fn lose_servers(&mut self, app: &str) {
        self.peers.remove(app).iter_mut().for_each(Peer::stop);
        self.formations.remove(app);
        if let Some(app) = self.apps.get_mut(app) {
            app.release = None;
        }
    }
}

fn uuid(number: usize) -> String {
    format!("00000000-0000-4000-8000-{number:012}")
}
