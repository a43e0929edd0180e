//! Gives the apps of a platform that began on one host the counts of a bootstrap on three.

use anyhow::{Context as _, bail};
use bootstrap::{Action, Count};
use controller_api::{App, Client, DeploymentStatus, Formation, ProcessCounts, ScaleRequest};

/// The servers of a replicated database.
const SERVERS: u32 = 3;

/// The apps that may need more jobs. PostgreSQL is last, because the controller's writes can pause while it grows.
pub(super) async fn apps(controller: &Client) -> anyhow::Result<Vec<App>> {
    let mut apps = controller.apps().await.context("cannot list the apps")?;
    apps.retain(|app| !cluster_counts(app).is_empty());
    apps.sort_by_key(|app| app.name == "postgres");
    Ok(apps)
}

/// Scales an app, without waiting for its jobs, and returns the counts that changed.
pub(super) async fn scale(controller: &Client, name: &str) -> anyhow::Result<ProcessCounts> {
    let deployments = controller.deployments(name).await?;
    let app = controller.app(name).await?;
    let is_running =
        |status| matches!(status, Some(DeploymentStatus::Pending | DeploymentStatus::Running));
    // Meanwhile the formation does not have the counts that the operator chose.
    if app.is_updating() || deployments.iter().any(|it| is_running(it.status)) {
        bail!("it is being deployed");
    }
    let Some(release) = &app.release else { return Ok(ProcessCounts::new()) };
    let counts = match controller.formation(name, release).await {
        Err(error) if error.is_not_found() => ProcessCounts::new(),
        formation => changes(&app, &formation?),
    };
    if !counts.is_empty() {
        let request = ScaleRequest::pending(Some(counts.clone()), None);
        controller.put_scale(name, release, &request).await?;
    }
    Ok(counts)
}

/// Whether the controller has refused a request, so that repeating it would not help.
pub(super) fn is_refusal(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<kit_http::ClientError>();
    matches!(error, Some(kit_http::ClientError::Api { status, error }) if status.is_client_error() && !error.retry)
}

/// Whether the controller has refused replicas for a MySQL server that several apps share.
pub(super) fn needs_consent(error: &anyhow::Error) -> bool {
    let error = error.downcast_ref::<kit_http::ClientError>().and_then(kit_http::ClientError::api);
    error.and_then(controller_api::ConsentRequired::from_error).is_some()
}

/// Only process types that have one job and no tags grow: anything else is an operator's choice or an unused engine.
fn changes(app: &App, formation: &Formation) -> ProcessCounts {
    let mut counts = cluster_counts(app);
    counts.retain(|process, _| {
        let count = formation.processes.as_ref().and_then(|counts| counts.get(process));
        let tags = formation.tags.as_ref().and_then(|tags| tags.get(process));
        count == Some(&1) && tags.is_none_or(|tags| tags.is_empty())
    });
    counts
}

/// The counts that are higher on several hosts than on one.
fn cluster_counts(app: &App) -> ProcessCounts {
    let mut counts = ProcessCounts::new();
    if !app.is_system() || app.meta.contains_key(controller_api::META_DATABASE_REPLICAS) {
        return counts;
    }
    counts.extend(app.database_process().map(|process| (process.to_owned(), SERVERS)));
    for step in bootstrap::all_steps() {
        let (Action::RunApp(spec) | Action::DeployApp(spec)) = step.action else { continue };
        for process in spec.processes.iter().filter(|_| spec.name == app.name) {
            if let Count::Jobs { singleton: 1, cluster: count @ 2.. } = process.count {
                counts.insert(process.name.to_owned(), count);
            }
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use controller_api::{META_DATABASE, META_DATABASE_REPLICAS, META_SYSTEM_APP, ServerKind};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_counts_of_a_single_host_grow() {
        let system = |name: &str, database: Option<&str>| {
            let mut app = App::named(name);
            app.meta.insert(META_SYSTEM_APP.to_owned(), "true".to_owned());
            app.meta.extend(database.map(|it| (META_DATABASE.to_owned(), it.to_owned())));
            app
        };
        let (controller, postgres) = (system("controller", None), system("postgres", None));
        let (redis, mysql) = (system("redis-1", Some("redis")), system("mariadb", Some("mariadb")));
        let team = App::team_server(
            "postgres-1",
            "shop",
            ServerKind::Team,
            "postgres",
            "postgres",
            "template",
        );
        let mut chosen = team.clone();
        chosen.meta.insert(META_DATABASE_REPLICAS.to_owned(), "1".to_owned());
        for (app, counts, tags, expected) in [
            (&team, json!({"postgres": 1, "web": 1}), json!({}), json!({"postgres": 3})),
            (&chosen, json!({"postgres": 1, "web": 1}), json!({}), json!({})),
            (&controller, json!({"web": 1, "worker": 4}), json!({}), json!({"web": 2})),
            (
                &postgres,
                json!({"postgres": 1, "web": 1}),
                json!({}),
                json!({"postgres": 3, "web": 2}),
            ),
            (&postgres, json!({"postgres": 2}), json!({}), json!({})),
            (&postgres, json!({"postgres": 1}), json!({"postgres": {"disk": "ssd"}}), json!({})),
            (&redis, json!({"redis": 1}), json!({}), json!({"redis": 3})),
            (&mysql, json!({"mariadb": 0, "web": 0}), json!({}), json!({})),
            (&system("registry", None), json!({"web": 1}), json!({}), json!({})),
            (&App::named("dashboard"), json!({"web": 1}), json!({}), json!({})),
        ] {
            let formation = json!({"processes": counts, "tags": tags});
            let formation = serde_json::from_value(formation).unwrap();
            assert_eq!(json!(changes(app, &formation)), expected, "{}", app.name);
        }
    }
}
