//! The endpoints that export a project's definition, and that create and start a project from one.

use std::collections::BTreeMap;

use axum::extract::Path;
use controller_api::resource_variables::Vars;
use controller_api::{
    ComposeDefinition, ComposeImport, ComposeImportStart, ComposeOperation, ComposeProject,
    DatabaseEngine, Group, NewGroup, Role,
};
use kit_http::{ApiError, Json};

use super::definition::{self, Start};
use super::project::{self, Project};
use super::{MAX_ORIGIN, status};
use crate::apps::hold;
use crate::apps::releases::Author;
use crate::apps::switch::DatabaseSwitch;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::{Definition, operations};

const FORMAT: u32 = 1;
const MAX_DOMAIN: usize = 253;

/// `GET /compose/P/definition`
pub(crate) async fn export(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ComposeDefinition>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let Project { group, settings, .. } =
        Project::require(&db, &caller, &name, Role::Deployer).await?;
    let members = project::members(&db, &group.id).await?;
    let data = definition::new(&controller, &group.name, settings.unwrap_or_default(), &members);
    let data = serde_json::to_value(data).map_err(|error| Error::internal(&error))?;
    Ok(Json(ComposeDefinition { format: FORMAT, data }))
}

/// `POST /compose/P/import`
pub(crate) async fn create(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ComposeImport>,
) -> Result<Json<ComposeProject>> {
    audit::note("project", check::single_line(&name, MAX_ORIGIN));
    let (new, saved) = (NewGroup { name, team: request.team }, parse(request.definition)?);
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    Box::pin(definition::create(&controller, &mut change, &caller, &new, &saved)).await?;
    let project = Project::require(change.tx(), &caller, &new.name, Role::Admin).await?;
    let project = status::show(&controller, change.tx(), project).await?;
    change.commit().await?;
    Ok(Json(project))
}

/// `POST /compose/P/import/start`
pub(crate) async fn start(
    controller: Controller,
    caller: Caller,
    author: Author,
    Path(name): Path<String>,
    JsonBody(request): JsonBody<ComposeImportStart>,
) -> Result<Json<ComposeOperation>> {
    audit::note("project", check::single_line(&name, MAX_ORIGIN));
    let mut client = controller.client().await?;
    let Project { group, .. } = Project::require(&client, &caller, &name, Role::Admin).await?;
    let mut saved = parse(request.definition)?;
    let by = (&caller, &author);
    // This rewrites every release, so it must not hold the route lock. It can be repeated if the start fails.
    if !request.databases.is_empty() {
        let mut change = Change::begin(&mut client).await?;
        let group = lock_unstarted(&change, &group).await?;
        Box::pin(leave_originals(&mut change, by, &group, &mut saved, &request.databases)).await?;
        change.commit().await?;
    }
    let mut change = Change::begin(&mut client).await?;
    if definition::has_routes(&saved) {
        store::routes::lock(&change).await?;
    }
    let group = lock_unstarted(&change, &group).await?;
    let how = Start {
        origin: "an export".to_owned(),
        keeps_routes: request.routes,
        adds_http_routes: true,
        only: request.stopped.then(Default::default),
        warnings: Vec::new(),
    };
    let operation =
        Box::pin(definition::start(&controller, &mut change, by, &group, saved, how)).await?;
    change.commit().await?;
    Ok(Json(operation))
}

async fn lock_unstarted(change: &Change<'_>, group: &Group) -> Result<Group> {
    let group = store::groups::lock(change, &group.id).await?;
    if operations::latest(change.tx(), &group.id).await?.is_some()
        || !store::compose::revisions(change.tx(), &group.id).await?.is_empty()
    {
        return Err(ApiError::conflict("the project has been started before").into());
    }
    hold::refuse(change.tx(), &format!("start the project {}", group.name)).await?;
    Ok(group)
}

/// Replaces the credentials of the exported databases in the apps and in the definition, from which later deployments
/// set values again. Otherwise a copy on the same cluster would use the original's data.
async fn leave_originals(
    change: &mut Change<'_>,
    by: (&Caller, &Author),
    group: &Group,
    saved: &mut Definition,
    originals: &BTreeMap<String, Vars>,
) -> Result<()> {
    let (mut members, mut pairs) =
        (project::members(change.tx(), &group.id).await?, BTreeMap::new());
    for member in members.values() {
        for new in store::resources::of_app(change.tx(), &member.id).await? {
            let id = store::rows::text_of(new.id.as_ref()).unwrap_or_default();
            let Some(mut old) = originals.get(&id).cloned() else { continue };
            // Generated values have fixed lengths, except for the shorter host names of shared servers. A client's other
            // values could make the texts grow without bound.
            let shared = DatabaseEngine::ALL.iter().filter_map(|engine| engine.service);
            let shared = Vec::from_iter(shared.map(|name| format!("leader.{name}.discoverd")));
            old.retain(|name, value| {
                let is_shared = shared.iter().any(|host| value.contains(host));
                new.env.get(name).is_some_and(|it| it.len() <= value.len() || is_shared)
            });
            pairs.insert(id, (old, new.env));
        }
    }
    let pairs = Vec::from_iter(pairs.into_values());
    for member in members.values_mut() {
        let release = member.app.release.clone();
        definition::replace_credentials(change, by, member, release, &pairs).await?;
    }
    let replacements =
        Vec::from_iter(pairs.iter().map(|(old, new)| DatabaseSwitch::new(old, new).exact()));
    let rewrite = |mut text: String| {
        for replacement in &replacements {
            replacement.in_text(&mut text);
        }
        text
    };
    for deployed in saved.services.values_mut().filter_map(|it| it.state.deployed.as_mut()) {
        for file in deployed.service.files.values_mut() {
            if let Ok(text) = std::str::from_utf8(&file.content) {
                file.content = rewrite(text.to_owned()).into_bytes();
            }
        }
        let json = serde_json::to_string(&deployed.service).map_err(|it| Error::internal(&it))?;
        deployed.service = serde_json::from_str(&rewrite(json)).map_err(|_| damaged())?;
    }
    Ok(())
}

/// The parser's message may quote a secret.
fn damaged() -> Error {
    Error::field("definition", "is damaged: repeat the export")
}

pub(crate) fn parse(ComposeDefinition { format, data }: ComposeDefinition) -> Result<Definition> {
    if format != FORMAT {
        let what =
            format!("has format {format}, and this cluster reads {FORMAT}: update the cluster");
        return Err(Error::field("definition", what));
    }
    let parsed = serde_json::from_value::<Definition>(data).ok();
    parsed.filter(|it| it.domain.len() <= MAX_DOMAIN).ok_or_else(damaged)
}
