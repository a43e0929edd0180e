//! Turns the description of an app without code or data into a plan.

use std::collections::BTreeMap;

use controller_api::{
    App, AppCreation, AppDescription, DescribedDrain, MAX_PROCESS_COUNT, META_CREATED_FROM,
    NewDrain, ProcessType, Release, Resource, RestoreKind, RestoreOrigin, RestoreRequest,
    RestoreSetting, Role, Route, check_variable_name,
};
use kit_http::Json;

use crate::apps::releases::Author;
use crate::apps::resources::operations;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::integrations::backup::restores::creation::{self, New};
use crate::observability::drains;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::restores::Progress;
use crate::store::restores::plan::{Database, Drain, Plan, SavedApp};

const MAX_SOURCE: usize = 255;
const MAX_DATABASES: usize = 20;
const MAX_DOMAINS: usize = 100;
const MAX_DRAINS: usize = 20;

/// `POST /app-descriptions`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    author: Author,
    JsonBody(description): JsonBody<AppDescription>,
) -> Result<Json<AppCreation>> {
    check(&description)?;
    let request = RestoreRequest {
        name: Some(description.name.clone()),
        team: description.team.clone(),
        with: vec![RestoreSetting::Domains, RestoreSetting::Drains],
        ..RestoreRequest::new(RestoreKind::App, &description.source)
    };
    let started = async {
        let db = controller.client().await?;
        creation::find_target(&db, &caller, &request).await?;
        for database in &description.databases {
            operations::find_provider(&db, &database.provider).await?;
        }
        drop(db);
        let (plan, warnings) = plan(&controller, &description).await;
        let progress = Progress { plan, ..Progress::default() };
        let new = New { origin: RestoreOrigin::Description, request, progress, warnings };
        creation::start(&controller, &caller, &author, new).await
    };
    // The app may appear at any time, so this is checked after the refusal.
    match Box::pin(started).await {
        Err(_) if exists(&controller, &caller, &description).await? => {
            audit::set_unaudited();
            Ok(Json(AppCreation { restore: None }))
        }
        started => Ok(Json(AppCreation { restore: Some(started?) })),
    }
}

/// Whether an earlier request with this source has created the app.
async fn exists(
    controller: &Controller,
    caller: &Caller,
    AppDescription { name, team, source, .. }: &AppDescription,
) -> Result<bool> {
    let app = optional(store::apps::find(&controller.client().await?, name).await)?;
    Ok(app.is_some_and(|app| {
        caller.can(&app, Role::Admin)
            && team.as_deref().is_none_or(|team| team == app.team_name())
            && app.meta.get(META_CREATED_FROM) == Some(source)
    }))
}

fn check(description: &AppDescription) -> Result<()> {
    let AppDescription { name, source, env, processes, databases, domains, drains, .. } =
        description;
    crate::request::check::name_for_app(name)?;
    if !(1..=MAX_SOURCE).contains(&source.len()) || source.contains(char::is_control) {
        return Err(Error::field("source", format!("must be one line of 1 to {MAX_SOURCE} bytes")));
    }
    for (field, count, max) in [
        ("databases", databases.len(), MAX_DATABASES),
        ("domains", domains.len(), MAX_DOMAINS),
        ("drains", drains.len(), MAX_DRAINS),
    ] {
        if count > max {
            return Err(Error::field(field, format!("must have at most {max} entries")));
        }
    }
    if processes.values().any(|count| *count > MAX_PROCESS_COUNT) {
        let what = format!("must have counts up to {MAX_PROCESS_COUNT}");
        return Err(Error::field("processes", what));
    }
    let mut names = env.keys().chain(databases.iter().flat_map(|it| &it.variables));
    names.try_for_each(|name| check_variable_name(name).map_err(Error::invalid))?;
    // PostgreSQL cannot store it.
    let mut texts = (env.values().chain(domains).chain(&description.team))
        .chain(processes.keys().chain(description.process_types.keys()))
        .chain(description.process_types.values().flat_map(|it| it.resources.0.keys()))
        .chain(databases.iter().map(|it| &it.provider));
    if texts.any(|text| text.contains('\0')) {
        return Err(Error::invalid("a description must not contain NUL"));
    }
    Ok(())
}

/// The saved form, and a warning for each drain that is refused.
async fn plan(controller: &Controller, description: &AppDescription) -> (Plan, Vec<String>) {
    let private = description.private;
    let mut saved = SavedApp::new(App { private, ..App::named(&description.name) });
    let sized = description.process_types.iter().map(|(name, process)| {
        (name.clone(), ProcessType { resources: process.resources.clone(), ..Default::default() })
    });
    let counted = description.processes.keys().map(|name| (name.clone(), ProcessType::default()));
    let processes = counted.chain(sized).collect();
    saved.release = Some(Release { env: description.env.clone(), processes, ..Release::default() });
    saved.processes.clone_from(&description.processes);

    let domain = controller.config().default_route_domain.clone();
    let default = domain.as_ref().filter(|_| !private);
    let default = default.map(|domain| format!("{}.{domain}", description.name));
    let route = |domain: &String| Route { drain_backends: true, ..Route::http(domain, "") };
    saved.routes = default.iter().chain(&description.domains).map(route).collect();

    let mut warnings = Vec::new();
    for (number, DescribedDrain { format, url }) in (1..).zip(description.drains.clone()) {
        let new = NewDrain { url: url.clone(), format: Some(format), ..NewDrain::default() };
        match drains::check(controller, new).await {
            Ok(to) => {
                saved.drains.push(Drain { format: to.format, url, headers: to.headers, ca: to.ca })
            }
            Err(error) => {
                warnings.push(format!("warning: drain {number} is not added: {}", error.message()))
            }
        }
    }
    let databases = description.databases.iter().map(|described| Database {
        entry: Some(Database::EMPTY.to_owned()),
        variables: described.variables.clone(),
        ..Database::new(Resource::default(), described.provider.clone(), Some(saved.id.clone()))
    });
    let plan = Plan {
        domain: domain.unwrap_or_default(),
        databases: databases.collect(),
        apps: vec![saved],
        meta: BTreeMap::from([(META_CREATED_FROM.to_owned(), description.source.clone())]),
        ..Plan::default()
    };
    (plan, warnings)
}
