//! Gives an app its directory, variables and databases, and queues its build, in one transaction.
//!
//! Each database is an ordinary operation, and no build starts while one adds a database to its app. An app without
//! code gets the variables at once, so they outlast a failed build. For an app with code they are stored with the
//! build, because the running release may not work with them.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::Path;
use controller_api::{
    App, AppSetup, Build, BuildInput, DatabaseEngine, OperationKind, OperationRequest,
    PROJECT_PATH, ProcessEnvChange, Role, Variable, check_variable_name, references,
};
use kit_http::{ApiError, Json};
use kit_ids::{AppId, OperationId};
use kit_pg::GenericClient;
use serde_json::json;

use super::{Order, input, output};
use crate::apps::quotas;
use crate::apps::releases::edit::Edit;
use crate::apps::releases::{self, Author, description};
use crate::apps::resources::operations;
use crate::apps::variables::{uses, write_only};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::integrations::forges::BranchBuild;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::builds::Setup;
use crate::store::change::Change;
use crate::store::delegation::Principal;

const MAX_DATABASES: usize = 10;

type Vars = BTreeMap<String, String>;

/// `POST /apps/A/setup`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<AppSetup>,
) -> Result<Json<Option<Build>>> {
    let app = store::apps::find(&controller.client().await?, &name).await?;
    if app.is_system() {
        let text = format!("cannot set up {}: it is part of the platform", app.name);
        return Err(Error::invalid(text));
    }
    let (input, env) = read(&app, &request)?;
    let branch = match &input {
        Some(BuildInput::Git { git, .. }) => {
            BranchBuild::for_source(&controller, &caller, &app, git).await?
        }
        Some(_) | None => None,
    };
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let build = match (branch, input) {
        (Some(branch), _) => Some(branch.queue(&change).await?),
        (None, Some(input)) => {
            let order = Order { input, requester: Principal::new(&caller), key_of: None };
            Some(super::queue(&change, &app, order).await?)
        }
        (None, None) => None,
    };
    let app = store::apps::lock(&change, &store::apps::id(&app)?).await?;
    let env = set_variables(&mut change, (&caller, &author), &app, env, build.as_ref()).await?;
    let operations =
        add_databases(&change, (&caller, &author), &app, &request.databases, build.as_ref())
            .await?;
    if let Some(build) = &build {
        store::builds::set_setup(&change, &build.id, &Setup { env, operations }).await?;
        audit::note("build", build.number);
        audit::note("source", &build.source);
    }
    change.commit().await?;
    Ok(Json(build))
}

/// The source, and the variables together with that of the directory.
fn read(app: &App, request: &AppSetup) -> Result<(Option<BuildInput>, Vars)> {
    if *request == AppSetup::default() {
        return Err(Error::invalid("the request has no source, directory, variable or database"));
    }
    let input = match (&request.build, &request.archive) {
        (Some(_), Some(_)) => return Err(Error::field("archive", "cannot be combined with build")),
        (Some(build), None) => Some(input::read(build.clone())?),
        (None, Some(text)) => {
            let bytes =
                hex::decode(text).map_err(|_| Error::field("archive", "must be hexadecimal"));
            Some(input::archive(&bytes?)?)
        }
        (None, None) => None,
    };
    let mut env = request.env.clone();
    for (name, value) in &env {
        check_variable_name(name).map_err(|why| at_field("env", Error::invalid(why)))?;
        if value.contains('\0') {
            return Err(Error::field("env", format!("has a NUL character in the value of {name}")));
        }
    }
    let Some(directory) = request.directory.as_deref().map(input::directory).transpose()? else {
        return Ok((input, env));
    };
    if !directory.is_empty() {
        if app.is_project_app() || matches!(input, Some(BuildInput::Image { .. })) {
            return Err(Error::field(
                "directory",
                "does not apply to an image or a compose project",
            ));
        }
        if env.get(PROJECT_PATH).is_some_and(|other| *other != directory) {
            let what = format!("differs from the variable {PROJECT_PATH}: remove one of them");
            return Err(Error::field("directory", what));
        }
    }
    env.entry(PROJECT_PATH.to_owned()).or_insert(directory);
    Ok((input, env))
}

/// Returns the variables that are left for the build to set.
async fn set_variables(
    change: &mut Change<'_>,
    (caller, author): (&Caller, &Author),
    app: &App,
    mut env: Vars,
    build: Option<&Build>,
) -> Result<Vars> {
    let current = releases::current_or_empty(change.tx(), app).await?;
    env.retain(|name, value| match current.env.get(name) {
        Some(old) => old != value,
        None => name != PROJECT_PATH || !value.is_empty(),
    });
    // A write-only variable stays write-only.
    let mut request = ProcessEnvChange { set: env, ..ProcessEnvChange::default() };
    let concealed = write_only::conceal(change, app, &current, "", &mut request).await;
    concealed.map_err(|error| at_field("env", error))?;
    let env = request.set;
    if env.is_empty() || (build.is_some() && !current.artifacts.is_empty()) {
        description::note_names("variables", &Vars::new(), &env);
        return Ok(env);
    }
    let id = store::apps::id(app)?;
    if build.is_some() {
        // The edit would try the failed build again, which the new one replaces.
        store::kept_builds::delete(change, &id).await?;
    }
    let mut edit = Edit::begin(change, &id).await?;
    for (name, value) in env {
        let variable = Variable::new("", &name);
        references::remove(&mut edit.release, &variable);
        let is_root = name == PROJECT_PATH && value.is_empty();
        variable.set(&mut edit.release, (!is_root).then_some(value));
    }
    uses::forget_overwritten(change, &id, &edit.release, &edit.base).await?;
    releases::resolve_references(&mut edit.release)?;
    edit.deploy(change, caller, author).await.map_err(|error| at_field("env", error))?;
    Ok(Vars::new())
}

/// Starts an operation for each provider of which the app has no resource.
async fn add_databases(
    change: &Change<'_>,
    (caller, author): (&Caller, &Author),
    app: &App,
    providers: &[String],
    build: Option<&Build>,
) -> Result<Vec<OperationId>> {
    if providers.is_empty() {
        return Ok(Vec::new());
    }
    caller.require(app, Role::Admin)?;
    if providers.len() > MAX_DATABASES {
        return Err(Error::field(
            "databases",
            format!("must have at most {MAX_DATABASES} entries"),
        ));
    }
    let (db, id) = (change.tx(), store::apps::id(app)?);
    let (attached, mut missing) = (store::resources::of_app(db, &id).await?, BTreeSet::new());
    for name in providers {
        let provider = operations::find_provider(db, name).await?;
        if attached.iter().all(|resource| resource.provider != provider.id) {
            missing.insert(provider.name);
        }
    }
    if let Some(refusal) = quotas::check_planned(db, &id, 0, missing.len() as u64).await?.pop() {
        return Err(refusal);
    }
    let mut started = Vec::new();
    for provider in &missing {
        let request = OperationRequest::new(OperationKind::Add, provider);
        started.push(operations::queue(change, caller, author, app, request).await?.id);
        if let Some(build) = build {
            let line = format!("-----> Adding a {} database\n", title(provider));
            output::append(change, &build.id, &line).await?;
        }
    }
    audit::note("databases", &missing);
    Ok(started)
}

/// The output about a build's finished operations, and why the build cannot start if one of them has failed.
pub(super) async fn results(
    db: &impl GenericClient,
    app: &AppId,
    operations: &[OperationId],
) -> Result<(String, Option<String>)> {
    let (mut lines, mut failure) = (String::new(), None);
    for id in operations {
        let Some(operation) = optional(store::operations::find(db, app, id).await)? else {
            continue;
        };
        let (title, variables) = (title(&operation.provider), operation.variables.join(" and "));
        if let Some(error) = &operation.error {
            failure =
                Some(format!("cannot add the {title} database, so nothing was built: {error}"));
        } else if !variables.is_empty() {
            lines += &format!("       The URL of {title} is in {variables}\n");
        }
        for warning in operation.messages.iter().filter(|message| message.is_warning) {
            lines += &format!("       WARNING: {}\n", warning.text);
        }
    }
    Ok((lines, failure))
}

fn title(provider: &str) -> &str {
    DatabaseEngine::find(provider).map_or(provider, |engine| engine.title)
}

/// Names the request's field in a refusal that has no details, so that a form can show it there.
fn at_field(field: &str, error: Error) -> Error {
    match error {
        Error::Api(refusal @ ApiError { detail: None, .. }) if refusal.status().as_u16() == 400 => {
            refusal.with_detail(json!({ "field": field })).into()
        }
        other @ (Error::Api(_) | Error::NotFound) => other,
    }
}
