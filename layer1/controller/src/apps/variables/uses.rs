//! The variables of apps that refer to shared ones.
//!
//! The app's release has a copy of the value, or for a write-only variable the placeholder of a copy, so a rollback gets
//! the value of its time. The use itself is the app's permission to get later values. It is stored outside the release,
//! where only a deployer of the team can create it and no rollback brings it back.

use std::collections::BTreeMap;

use axum::extract::Path;
use controller_api::{App, ProcessEnvChange, Release, Role, SharedVariableUse};
use kit_http::{ApiError, Json};
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::shared::MAX_VARIABLES;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::variables::{Shared, Use};

/// `GET /apps/A/shared-env`
pub(crate) async fn list(
    controller: Controller,
    Path(app): Path<String>,
) -> Result<Json<Vec<SharedVariableUse>>> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, &app).await?;
    let uses = store::variables::uses_of_app(&client, &store::apps::id(&app)?).await?;
    if uses.is_empty() {
        return Ok(Json(Vec::new()));
    }
    let variables = store::variables::of_team(&client, app.team_name()).await?;
    describe(&client, uses, &variables).await.map(Json)
}

/// Compares each use with its app's current release. The uses are sorted by app.
pub(super) async fn describe(
    db: &impl GenericClient,
    uses: Vec<Use>,
    variables: &BTreeMap<String, Shared>,
) -> Result<Vec<SharedVariableUse>> {
    let (mut described, mut loaded, mut env) = (Vec::new(), None, BTreeMap::new());
    for Use { app, release, name, shared, placeholder } in uses {
        if release != loaded {
            env = match &release {
                Some(id) => store::releases::find_any(db, id.as_str()).await?.env,
                None => BTreeMap::new(),
            };
            loaded = release;
        }
        let readable = variables.get(&shared).filter(|it| !it.write_only).map(|it| &it.value);
        let expected = readable.or(placeholder.as_ref());
        let outdated = expected.is_none() || env.get(&name) != expected;
        described.push(SharedVariableUse { app, name, shared, outdated });
    }
    Ok(described)
}

/// Ends the uses that a request overwrites, and adds the current values of `wanted` to its `set`. Returns warnings.
/// The app is locked, and the request's write-only values are already in its `set`.
pub(crate) async fn apply(
    change: &Change<'_>,
    caller: &Caller,
    app: &App,
    wanted: BTreeMap<String, String>,
    request: &mut ProcessEnvChange,
) -> Result<Vec<String>> {
    let (id, team) = (store::apps::id(app)?, app.team_name());
    let known = store::variables::uses_of_app(change.tx(), &id).await?;
    let mut warnings = Vec::new();
    for Use { name, shared, .. } in &known {
        let is_set = request.set.contains_key(name) || request.references.contains_key(name);
        if is_set {
            warnings.push(format!("{name} no longer refers to the shared variable {shared}"));
        }
        if is_set || request.unset.contains(name) {
            store::variables::delete_use(change, &id, name).await?;
        }
    }
    if wanted.is_empty() {
        return Ok(warnings);
    }
    if app.is_system() || app.is_preview() {
        return Err(Error::invalid("previews and system apps cannot refer to shared variables"));
    }
    let added = wanted.keys().filter(|name| known.iter().all(|it| it.name != **name)).count();
    if known.len() + added > MAX_VARIABLES {
        let text = format!("an app can refer to at most {MAX_VARIABLES} shared variables");
        return Err(Error::invalid(text));
    }
    let is_member = caller.rights.role_on_team(team) >= Some(Role::Deployer);
    store::variables::lock_team(change, team).await?;
    let variables = store::variables::of_team(change.tx(), team).await?;
    for (name, shared) in &wanted {
        super::check_name(name)?;
        super::check_name(shared)?;
        if !is_member && known.iter().all(|it| it.shared != *shared) {
            return Err(ApiError::forbidden(format!(
                "referring to the shared variable {shared} requires the role deployer on team {team:?}: \
                 a role on the app is not enough"
            ))
            .into());
        }
        let variable = variables.get(shared).ok_or_else(|| {
            Error::invalid(format!(
                "team {team:?} has no shared variable {shared}: `flynn env shared` lists them"
            ))
        })?;
        let placeholder = if variable.write_only {
            Some(super::write_only::store(change, app, &variable.value).await?)
        } else {
            None
        };
        store::variables::put_use(change, &id, name, &variable.id, placeholder.as_deref()).await?;
        let value = placeholder.unwrap_or_else(|| variable.value.clone());
        if request.set.insert(name.clone(), value).is_some() {
            return Err(super::named_twice(name));
        }
    }
    audit::note("shared", wanted);
    Ok(warnings)
}

/// Ends the uses that a client has overwritten or unset by sending a whole release, a build or a setup.
pub(crate) async fn forget_overwritten(
    change: &Change<'_>,
    app: &AppId,
    release: &Release,
    current: &Release,
) -> Result<()> {
    for Use { name, .. } in store::variables::uses_of_app(change.tx(), app).await? {
        if release.env.get(&name) != current.env.get(&name) {
            store::variables::delete_use(change, app, &name).await?;
        }
    }
    Ok(())
}
