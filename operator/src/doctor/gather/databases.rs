//! The servers of the databases that apps use, from the controller.

use std::time::Duration;

use controller_api::{App, Client, Resource, SharedDatabase};
use futures_util::StreamExt as _;
use kit_diagnostics::with_causes;
use kit_ids::AppId;

use super::CONCURRENT_REQUESTS;
use crate::doctor::report::{AppDatabase, DesiredJobs};

/// How long the resources of one engine are queried. Those that have not responded by then are not reported.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Queries every engine that was started or has resources, and every resource with servers of its own.
pub(super) async fn observe(
    controller: &Client,
    apps: &[App],
    desired: &[DesiredJobs],
) -> Vec<AppDatabase> {
    let resources = &controller.resources().await.unwrap_or_default();
    let is_started = |app: &&App| {
        let is_server = |jobs: &&DesiredJobs| {
            jobs.app == app.name && app.database_process() == Some(&jobs.process)
        };
        let is_used = resources.iter().any(|one| one.database_service() == Some(&app.name));
        desired.iter().filter(is_server).any(|jobs| jobs.count > 0)
            || (is_used && app.database_process().is_some())
    };
    let started: Vec<String> = apps.iter().filter(is_started).map(|app| app.name.clone()).collect();
    let observe = |name: String| async move {
        let own = resources.iter().filter(|resource| resource.database_service() == Some(&name));
        let own: Vec<&Resource> = own.collect();
        let cluster = controller.database_cluster(&name).await.map_err(|error| with_causes(&error));
        let is_writable =
            cluster.as_ref().is_ok_and(|it| it.servers.iter().any(|one| one.read_write));
        let restricted =
            if is_writable { restricted(controller, apps, &own).await } else { Vec::new() };
        AppDatabase { name, users: users(apps, &own), cluster, restricted }
    };
    futures_util::stream::iter(started).map(observe).buffered(CONCURRENT_REQUESTS).collect().await
}

/// The databases that could move to a team's server. There are none before the update has created the templates.
pub(super) async fn shared(controller: &Client, apps: &[App]) -> Vec<SharedDatabase> {
    if !apps.iter().any(App::is_server_template) {
        return Vec::new();
    }
    SharedDatabase::find(apps, &controller.resources().await.unwrap_or_default())
}

fn users(apps: &[App], resources: &[&Resource]) -> Vec<String> {
    let is_user = |id: &AppId| resources.iter().any(|resource| resource.apps.contains(id));
    let users = apps.iter().filter(|app| app.id.as_ref().is_some_and(is_user));
    users.map(|app| app.name.clone()).collect()
}

async fn restricted(
    controller: &Client,
    apps: &[App],
    resources: &[&Resource],
) -> Vec<(Vec<String>, String)> {
    let problem = |at: usize| async move {
        let resource = resources[at];
        let (provider, id) = (resource.provider.as_ref()?, resource.id.as_ref()?);
        let problem = controller.resource_usage(provider.as_str(), id).await.ok()?.problem?;
        Some((users(apps, &[resource]), problem))
    };
    let problems =
        futures_util::stream::iter(0..resources.len()).map(problem).buffered(CONCURRENT_REQUESTS);
    let problems: Vec<_> = problems.take_until(tokio::time::sleep(USAGE_TIMEOUT)).collect().await;
    problems.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_engine_with_resources_is_queried_even_without_desired_servers() {
        let id = "8c3b1f3e-8d4b-4d7e-9a5c-0c8d5a1e2f30";
        let engine = |name: &str| {
            let meta = json!({"flynn-system-app": "true", controller_api::META_DATABASE: name});
            json!({"name": name, "meta": meta})
        };
        let apps = json!([{"id": id, "name": "shop"}, engine("mariadb"), engine("mongodb")]);
        let resource =
            json!({"id": id, "provider": id, "apps": [id], "env": {"FLYNN_MYSQL": "mariadb"}});
        let mut router = axum::Router::new();
        for (path, response) in [
            ("/resources", json!([resource])),
            ("/databases/mariadb", json!({"servers": [{"read_write": true}]})),
            ("/providers/{provider}/resources/{id}/usage", json!({"problem": "read-only"})),
        ] {
            router = router.route(path, get(async move || kit_http::Json(response.clone())));
        }
        let tasks = kit_tasks::Tasks::root("test");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = kit_http::serve(&tasks, listener, kit_http::finish(router)).unwrap();
        let controller = Client::new(&format!("http://{}", server.addr()), "key").unwrap();

        let apps: Vec<App> = serde_json::from_value(apps).unwrap();
        let found = observe(&controller, &apps, &[]).await;
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].restricted, [(vec!["shop".to_owned()], "read-only".to_owned())]);
    }
}
