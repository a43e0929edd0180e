//! The versions and images of the database servers that run, beside those that new servers get.

use controller_api::{App, Artifact, Client, DatabaseEngine, ExpandedFormation};

use crate::doctor::report::ServerVersion;

/// One entry for each app with database jobs, including the platform's PostgreSQL.
pub(super) async fn observe(
    controller: &Client,
    apps: &[App],
    formations: &[ExpandedFormation],
) -> Vec<ServerVersion> {
    let images = current_images(controller, apps).await;
    let mut found = Vec::new();
    for formation in formations {
        let Some((app, engine)) = server(formation) else { continue };
        let version = match app.database_version() {
            Some(version) => version.to_owned(),
            None if engine.service.is_some() => running_version(controller, &app.name).await,
            None => String::new(),
        };
        let templates = apps.iter().filter(|it| it.is_server_template());
        let offered = templates.filter(|it| it.database_provider() == Some(engine.provider));
        let has_old_image = images
            .as_ref()
            .zip(formation.artifacts.first())
            .is_some_and(|(current, own)| current.iter().all(|image| image.hashes != own.hashes));
        found.push(ServerVersion {
            name: app.name.clone(),
            engine,
            version,
            offered: offered.filter_map(App::database_version).map(str::to_owned).collect(),
            has_old_image,
        });
    }
    found
}

/// The app and its engine, if the formation runs database jobs of the app's current release.
fn server(formation: &ExpandedFormation) -> Option<(&App, DatabaseEngine)> {
    let app = formation.app.as_ref().filter(|app| app.is_system())?;
    let is_platform = DatabaseEngine::POSTGRES.service == Some(app.name.as_str());
    let process = if is_platform { app.name.as_str() } else { app.database_process()? };
    let runs = formation.processes.get(process).is_some_and(|count| *count > 0);
    let is_current = formation.release.as_ref().is_some_and(|release| release.id == app.release);
    // The process type has the name of the engine's shared service, or else that of its provider.
    let mut engines = DatabaseEngine::ALL.into_iter();
    let engine = engines.find(|engine| engine.service.unwrap_or(engine.provider) == process)?;
    (runs && is_current).then_some((app, engine))
}

/// The images of the templates and of Redis's provider, which every update replaces. None if one is unknown.
async fn current_images(controller: &Client, apps: &[App]) -> Option<Vec<Artifact>> {
    if !apps.iter().any(App::is_server_template) {
        return None;
    }
    let mut images = Vec::new();
    for app in apps {
        if app.is_server_template()
            || (app.is_system() && app.name == DatabaseEngine::REDIS.provider)
        {
            let release = controller.app_release(&app.name).await.ok()?;
            images.push(controller.artifact(release.artifacts.first()?).await.ok()?);
        }
    }
    Some(images)
}

/// Empty if the primary does not report it.
async fn running_version(controller: &Client, service: &str) -> String {
    let servers = controller.database_cluster(service).await.unwrap_or_default().servers;
    servers.into_iter().next().map(|primary| primary.version).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use controller_api::{
        META_DATABASE, META_DATABASE_PROVIDER, META_DATABASE_TEMPLATE, META_DATABASE_VERSION,
        META_SYSTEM_APP,
    };
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn running_servers_are_compared_with_the_templates() {
        let id = "8c3b1f3e-8d4b-4d7e-9a5c-0c8d5a1e2f30";
        let mut router = axum::Router::new();
        for (path, response) in [
            ("/apps/{app}/release", json!({"artifacts": [id]})),
            ("/artifacts/{id}", json!({"hashes": {"sha512_256": "new"}})),
            ("/databases/postgres", json!({"servers": [{"version": "17.2"}]})),
        ] {
            router = router.route(path, get(async move || kit_http::Json(response.clone())));
        }
        let tasks = kit_tasks::Tasks::root("test");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = kit_http::serve(&tasks, listener, kit_http::finish(router)).unwrap();
        let controller = Client::new(&format!("http://{}", server.addr()), "key").unwrap();

        let meta = json!({
            META_SYSTEM_APP: "true", META_DATABASE_TEMPLATE: "true",
            META_DATABASE_PROVIDER: "postgres", META_DATABASE_VERSION: "17",
        });
        let template: App = serde_json::from_value(json!({"name": "new", "meta": meta})).unwrap();
        let formation = |name: &str, process: &str, count: u32, image: &str| -> ExpandedFormation {
            let meta = json!({META_SYSTEM_APP: "true", META_DATABASE: process});
            let formation = json!({
                "app": {"name": name, "meta": meta}, "release": {}, "processes": {process: count},
                "artifacts": [{"hashes": {"sha512_256": image}}],
            });
            serde_json::from_value(formation).unwrap()
        };
        let formations = [
            formation("postgres", "postgres", 1, "old"),
            formation("redis-1", "redis", 3, "new"),
            formation("mariadb", "mariadb", 0, "old"),
        ];
        let found = observe(&controller, &[template], &formations).await;
        let found = found
            .iter()
            .map(|it| format!("{} {} {:?} {}", it.name, it.version, it.offered, it.has_old_image));
        assert_eq!(found.collect::<Vec<_>>(), ["postgres 17.2 [\"17\"] true", "redis-1  [] false"]);
    }
}
