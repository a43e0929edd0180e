//! The summary of an app: what `flynn info` shows, and what `flynn delete` would remove.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Path;
use controller_api::{
    AppInfo, ProcessSummary, Release, Role, RouteSummary, VolumeState, VolumeType,
};
use kit_http::Json;
use kit_pg::GenericClient;

use crate::apps::redact;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

/// Process types that only hold the settings of builds and of the release command.
const NOT_SCALED: [&str; 2] = ["slugbuilder", "release"];

/// `GET /apps/A/info`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
) -> Result<Json<AppInfo>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let app = store::apps::find(&db, &app).await?;
    let id = store::apps::id(&app)?;
    let release = match &app.release {
        Some(release) => Some(store::releases::find_any(&db, release.as_str()).await?),
        None => None,
    };
    // A deployment scales the current release down.
    let desired = match store::deployments::running(&db, &id).await? {
        Some(deployment) => store::deployments::find(&db, &deployment).await?.0.processes,
        None => store::desired::of_app(&db, &app).await?.0.processes,
    };
    let up = store::app_info::jobs_up(&db, &id).await?;
    let policies = store::scaling::processes(&db, Some(&id)).await?;
    let mut processes = BTreeMap::new();
    for name in release.iter().flat_map(|release| release.processes.keys()) {
        let desired = desired.get(name).copied().unwrap_or(0);
        if desired > 0 || !NOT_SCALED.contains(&name.as_str()) {
            let up = up.get(name).copied().unwrap_or(0);
            let sleeping = policies.iter().any(|it| it.name == *name && it.is_asleep());
            let desired = if sleeping { 0 } else { desired };
            processes.insert(name.clone(), ProcessSummary { desired, up, sleeping });
        }
    }
    let mut volumes = store::volumes::of_app(&db, &id).await?;
    volumes.retain(|volume| {
        volume.kind == Some(VolumeType::Data)
            && volume.state != Some(VolumeState::Destroyed)
            && !volume.delete_on_stop
    });
    let routes = store::routes::of_app(&db, &id).await?;
    let without_secrets =
        |release| Release { env: BTreeMap::new(), processes: BTreeMap::new(), ..release };
    let mut info = AppInfo {
        release: release.map(without_secrets),
        processes,
        resources: store::app_info::resources(&db, &id).await?,
        routes: routes.iter().map(RouteSummary::from).collect(),
        volumes,
        maintenance: store::maintenance::of_app(&db, &id).await?.enabled,
        dependent_routes: store::app_info::dependent_routes(&db, &id).await?,
        unbuilt_push: store::forge_pushes::unbuilt(&db, Some(&id))
            .await?
            .first()
            .and_then(alerting::UnbuiltPush::describe),
        consents: store::consents::of_app(&db, &id).await?,
        app,
    };
    if !caller.can(&info.app, Role::Deployer) {
        info.release.iter_mut().for_each(redact::release);
    }
    if !caller.is_cluster_admin() {
        remove_hidden_apps(&db, &caller, &mut info).await?;
    }
    Ok(Json(info))
}

async fn remove_hidden_apps(
    db: &impl GenericClient,
    caller: &Caller,
    info: &mut AppInfo,
) -> Result<()> {
    let apps = store::apps::list(db, &caller.rights.grants).await?.into_iter();
    let visible: BTreeSet<String> =
        apps.filter(|app| caller.can(app, Role::Viewer)).map(|app| app.name).collect();
    info.dependent_routes.retain(|route| visible.contains(&route.app));
    for resource in &mut info.resources {
        resource.shared_with.retain(|name| visible.contains(name));
        resource.referenced_by.retain(|name| visible.contains(name));
    }
    Ok(())
}
