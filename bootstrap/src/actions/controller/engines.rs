//! What is special about the apps of database engines: their names may be taken, and resources may have apps of their
//! own.

use controller_api::{
    App, Artifact, Client, DASHBOARD_APP, META_DATABASE_OF, META_PROVIDER, Provider,
};
use kit_ids::ReleaseId;
use tokio::time::Instant;

use super::super::run_app::image;
use super::super::{ActionError, Context, call};
use super::client;
use super::update::{Change, DEPLOYMENT_TIMEOUT, counts, deploy, runs_image};
use crate::cluster::Host;
use crate::engine::UpdateMode;
use crate::platform::OPTIONAL_PARTS;
use crate::steps::AppSpec;

/// With this many servers, one can be replaced without downtime.
pub(super) const MIN_SERVERS: u32 = 3;

/// Why an engine or the dashboard cannot be added: clusters of earlier versions may use its name for something else.
pub(crate) async fn name_conflict(
    spec: &AppSpec,
    context: &Context<'_>,
) -> Result<Option<String>, ActionError> {
    if spec.name == DASHBOARD_APP {
        return super::dashboard::find_conflict(context).await;
    }
    if spec.provider.is_none() && !spec.is_server_template() {
        return Ok(None);
    }
    let (client, failed) = (client(context).await?, || call("listing apps and providers"));
    let apps = client.apps().await.map_err(failed())?;
    Ok(conflict(spec, &apps, &client.providers().await.map_err(failed())?))
}

/// Why the steps of an engine or a template are skipped, if its image is optional and all of `hosts` lack it.
pub(crate) async fn missing_optional_image(
    name: &str,
    hosts: &[Host],
) -> Result<Option<String>, ActionError> {
    if !OPTIONAL_PARTS.contains(&name) {
        return Ok(None);
    }
    match image(name, hosts).await {
        Err(ActionError::NoImage(_)) => Ok(Some(format!(
            "this host lacks the optional image {name}: to install it, run `flynn-host update --add {name}`"
        ))),
        found => found.map(|_| None),
    }
}

fn conflict(spec: &AppSpec, apps: &[App], providers: &[Provider]) -> Option<String> {
    if spec.is_server_template() {
        return apps.iter().find(|other| has_taken_name(spec, other)).map(|other| {
            format!(
                "a version of a database engine was not added, because an app is named {}. To get it, move that app to \
                 another name with `flynn export` and `flynn import --name`, delete it, and run `flynn-host update`",
                other.name
            )
        });
    }
    let (provider, app) = (spec.provider.as_ref()?, spec.name);
    let name = provider.name;
    if apps.iter().any(|other| has_taken_name(spec, other)) {
        return Some(format!(
            "the provider {name} was not added, because an app is named {app}. To get it, move that app to another \
             name with `flynn export` and `flynn import --name`, delete it, and run `flynn-host update`"
        ));
    }
    let taken =
        providers.iter().find(|other| (other.name == name) != (other.url == provider.url))?;
    Some(format!(
        "the provider {name} was not added, because provider {} has its name or URL",
        taken.name
    ))
}

/// Whether an app has the name of an engine or of the dashboard without being that.
pub(super) fn has_taken_name(spec: &AppSpec, app: &App) -> bool {
    if spec.name == DASHBOARD_APP {
        return app.name == spec.name && !app.is_confined();
    }
    if spec.is_server_template() {
        return app.name == spec.name && !app.is_server_template();
    }
    let is_engine = app.is_system() && app.meta.contains_key(META_PROVIDER);
    spec.provider.is_some() && app.name == spec.name && !is_engine
}

/// Whether deploying an engine's or a resource's app interrupts its database.
pub(super) async fn needs_restart(app: &App, client: &Client) -> Result<bool, ActionError> {
    let Some(process) = app.database_process() else { return Ok(false) };
    let current = client
        .app_release(&app.name)
        .await
        .map_err(call(format!("reading the release of {}", app.name)))?;
    let servers = counts(&app.name, &current, client).await?.get(process).copied().unwrap_or(0);
    if servers < MIN_SERVERS {
        return Ok(servers > 0);
    }
    Ok(!client.database_cluster(&app.name).await.is_ok_and(|cluster| cluster.spans_three_hosts()))
}

pub(super) fn restart_notice(apps: &str) -> String {
    format!(
        "{apps} still runs the old version. With servers on fewer than three hosts, updating it makes its databases \
         unavailable for a few seconds. At a quiet time, run: flynn-host update --restart-database"
    )
}

/// Gives the servers of an engine or a template its image, one after the other. A failure does not stop the others,
/// and a team's server does not fail the update, because the team could then block all updates.
pub(super) async fn refresh_resources(
    spec: &AppSpec,
    image: &Artifact,
    context: &Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let client = client(context).await?;
    let mut apps = client.apps().await.map_err(call("listing apps"))?;
    apps.retain(|app| {
        let is_own = app.meta.get(META_DATABASE_OF).is_some_and(|engine| engine == spec.name);
        is_own && app.is_system() && app.release.is_some()
    });
    let (mut result, mut kept, mut notices) = (Ok(Change::None), Vec::new(), Vec::new());
    for app in apps {
        match refresh_resource(&app, image, &client, context, mode).await {
            Ok(Change::None) => {}
            Ok(Change::Kept(_)) => kept.push(app.name),
            Err(error) if app.is_team_server() => notices.push(format!(
                "{0} was not updated: {1}. See `flynn -a {0} log`, then run `flynn-host update` again",
                app.name,
                kit_diagnostics::with_causes(&error)
            )),
            other => result = result.and(other),
        }
    }
    notices.extend((!kept.is_empty()).then(|| restart_notice(&kept.join(", "))));
    if notices.is_empty() { result } else { result.map(|_| Change::Kept(notices.join("\n"))) }
}

async fn refresh_resource(
    app: &App,
    image: &Artifact,
    client: &Client,
    context: &Context<'_>,
    mode: UpdateMode,
) -> Result<Change, ActionError> {
    let (name, failed) = (&app.name, || call(format!("updating {}", app.name)));
    if mode == UpdateMode::Apply {
        client
            .wait_for_running_deployment(name, Instant::now() + DEPLOYMENT_TIMEOUT)
            .await
            .map_err(failed())?;
    }
    let current = client.app_release(name).await.map_err(failed())?;
    if runs_image(&current, image, client).await? {
        return Ok(Change::None);
    }
    if !context.options.restart_database && needs_restart(app, client).await? {
        return Ok(Change::Kept(String::new()));
    }
    if mode == UpdateMode::Check {
        return Ok(Change::Differs);
    }
    let known = client.create_artifact(image).await.map_err(failed())?;
    let mut next = current.clone();
    next.artifacts =
        known.id.into_iter().chain(current.artifacts.iter().skip(1).cloned()).collect();
    next.id = Some(ReleaseId::random());
    next.created_at = None;
    deploy(name, &next, &current, client).await.map(|()| Change::Made)
}

#[cfg(test)]
mod tests {
    use controller_api::META_SYSTEM_APP;

    use super::*;
    use crate::steps::Action;
    use crate::test_host::TestHost;

    /// In a restore, only the host with the backup has the optional parts, and hosts are ordered by their addresses.
    #[tokio::test]
    async fn a_bootstrap_takes_an_optional_image_from_any_host() {
        let tasks = kit_tasks::Tasks::root("test");
        let (_, first) = TestHost::start(&tasks, "host1", "127.0.0.1:0").await;
        let (mock, second) = TestHost::start(&tasks, "host2", "127.0.0.1:0").await;
        mock.lock().images.insert("mariadb".to_owned(), Artifact::default());
        let hosts = [first, second];
        assert_eq!(missing_optional_image("mariadb", &hosts).await.unwrap(), None);
        let reason = missing_optional_image("mongodb", &hosts).await.unwrap().unwrap();
        assert!(reason.ends_with("run `flynn-host update --add mongodb`"), "{reason}");
    }

    #[test]
    fn an_engine_never_takes_over_another_app_or_provider() {
        let steps = crate::engines::steps();
        let Some(Action::DeployApp(spec)) =
            steps.into_iter().find(|step| step.id == "redis").map(|step| step.action)
        else {
            panic!("no step");
        };
        let app = |keys: &[&str]| App {
            meta: keys.iter().map(|key| ((*key).to_owned(), "true".to_owned())).collect(),
            ..App::named("redis")
        };
        let provider = |url: &str| Provider {
            name: "redis".to_owned(),
            url: url.to_owned(),
            ..Provider::default()
        };
        let own = provider(spec.provider.as_ref().unwrap().url);
        assert_eq!(
            conflict(&spec, &[app(&[META_SYSTEM_APP, META_PROVIDER]), App::named("shop")], &[own]),
            None
        );
        for other in [app(&[]), app(&[META_SYSTEM_APP]), app(&[META_PROVIDER])] {
            assert!(conflict(&spec, &[other], &[]).unwrap().contains("an app is named redis"));
        }
        assert!(conflict(&spec, &[], &[provider("http://elsewhere/")]).is_some());
    }
}
