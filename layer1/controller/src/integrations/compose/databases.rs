//! Which resource each managed database of a project is, and how a service gets its variables.
//!
//! The project records the resource. Only an operation that replaces it in one of the project's apps changes the record,
//! and that operation moves the other services too (`worker::operation::switch`). `up` never moves a service that uses
//! another database, and creates no empty one in place of a removed one, unless its request says so.

use compose_plan::{Database, Service};
use controller_api::resource_variables::{self as variables, MIN_GENERATED_LENGTH};
use controller_api::{DatabaseEngine, OperationKind, OperationRequest, Release, Resource};
use kit_pg::GenericClient;

use super::project::{Member, Members};
use crate::apps::{releases, resources};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;

/// The version of a new database: that of its image if the cluster offers it, and otherwise the default. Fails if the
/// cluster lacks only the version's optional part.
pub(crate) async fn new_version(
    db: &impl GenericClient,
    database: &Database,
) -> Result<Option<String>> {
    let Some(version) = database.version.map(|it| it.to_string()) else { return Ok(None) };
    let templates = store::team_servers::templates(db, &database.provider).await?;
    if templates.iter().any(|it| it.database_version() == Some(version.as_str())) {
        return Ok(Some(version));
    }
    let hint = resources::operations::install_hint(&database.provider, Some(&version));
    if hint.is_empty() || templates.is_empty() {
        return Ok(None);
    }
    Err(Error::invalid(format!("version {version} is not available{hint}")))
}

/// The resource of a service. Without a record, as for a new service or one from 0.4.0, it is the one that is in use.
pub(super) async fn find(
    db: &impl GenericClient,
    members: &Members,
    name: &str,
) -> Result<Option<Resource>> {
    let member = members.get(name).ok_or(Error::NotFound)?;
    let Some(provider) = &member.state.provider else { return Ok(None) };
    let Some(provider) = optional(store::providers::find(db, provider).await)? else {
        return Ok(None);
    };
    if let Some(id) = &member.state.external_id {
        let found = store::resources::find_external(db, provider.id.as_ref(), id).await;
        return Ok(optional(found)?.map(|it| it.resource));
    }
    let (engine, mut oldest) = (DatabaseEngine::find(&provider.name), None);
    for user in [member].into_iter().chain(users(members, name)) {
        let env = releases::current_or_empty(db, &user.app).await?.env;
        let mut attached = store::resources::of_app(db, &user.id).await?;
        attached.retain(|it| it.provider == provider.id);
        let is_used =
            |it: &&Resource| engine.is_some_and(|engine| engine.is_selected(it, &env, None));
        if let Some(used) = attached.iter().find(is_used) {
            return Ok(Some(used.clone()));
        }
        if user.id == member.id {
            oldest = attached.into_iter().min_by_key(|it| it.created_at);
        }
    }
    Ok(oldest)
}

/// The services that used a database at their last deployment.
fn users<'a>(members: &'a Members, name: &str) -> Vec<&'a Member> {
    let uses = |it: &&Member| {
        it.state.deployed.as_ref().is_some_and(|it| it.service.databases.contains(name))
    };
    members.values().filter(uses).collect()
}

/// Says so if the service had a database that no longer exists.
pub(crate) fn loss(members: &Members, member: &Member) -> Option<String> {
    let (state, app) = (&member.state, &member.app.name);
    let had_one = state.external_id.is_some() || !users(members, &member.name).is_empty();
    let is_lost = had_one && member.database.is_none() && state.restoring.is_none();
    let provider = state.provider.as_ref().filter(|_| is_lost)?;
    Some(format!(
        "its database was removed, so it gets an empty one. To restore the data, find it with `flynn resource \
         removed {provider}`, and run `flynn -a {app} resource restore {provider} ID`"
    ))
}

pub(crate) async fn record(
    change: &Change<'_>,
    member: &mut Member,
    database: Resource,
) -> Result<()> {
    if member.state.external_id.as_ref() != Some(&database.external_id) {
        member.state.external_id = Some(database.external_id.clone());
        member.save(change).await?;
    }
    member.database = Some(database);
    Ok(())
}

/// What a release's variables say about one of the project's databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    /// They are its own.
    Same,
    /// They name no database of its engine.
    Nothing,
    /// They are those of a database that no longer exists, or that the service's definition has dropped.
    Former,
    /// Somebody has pointed them to another database.
    Other,
}

pub(super) async fn usage(
    db: &impl GenericClient,
    release: &Release,
    database: &Member,
    dropped: &[&Resource],
) -> Result<Use> {
    let engine = database.state.provider.as_deref().and_then(DatabaseEngine::find);
    let Some((engine, id)) = engine.and_then(|it| Some((it, it.id(&release.env)?))) else {
        return Ok(Use::Nothing);
    };
    let is_it = |resource: &Resource| engine.id(&resource.env) == Some(id);
    if database.database.as_ref().is_some_and(is_it) {
        return Ok(Use::Same);
    }
    if dropped.iter().any(|it| is_it(it)) {
        return Ok(Use::Former);
    }
    let is_of_cluster = id.len() >= MIN_GENERATED_LENGTH
        && release.env.contains_key(engine.marker)
        && release.env.values().any(|value| value.ends_with(".discoverd"));
    let provider = store::providers::find(db, engine.provider).await?.id.ok_or(Error::NotFound)?;
    let is_gone =
        is_of_cluster && !store::resources::of_provider(db, &provider).await?.iter().any(is_it);
    Ok(if is_gone { Use::Former } else { Use::Other })
}

/// Gives a release the provider's variables that the service does not define. With `replaces`, existing values go too.
pub(super) fn set_variables(
    release: &mut Release,
    service: &Service,
    database: &Resource,
    replaces: bool,
) {
    for (name, value) in database.env.iter().filter(|(name, _)| !service.env.contains_key(*name)) {
        if replaces || !release.env.contains_key(name) {
            let variable = controller_api::Variable::new("", name);
            controller_api::references::remove(release, &variable);
            variable.set(release, Some(value.clone()));
        }
    }
}

/// Removes the variables of the databases that a service no longer uses.
pub(super) fn unset_variables(release: &mut Release, dropped: &[&Resource], staying: &[Resource]) {
    for database in dropped {
        variables::remove(&mut release.env, database, staying);
    }
}

/// The attached databases that the service used at its last deployment, and no longer uses.
pub(crate) fn dropped<'a>(
    members: &'a Members,
    member: &'a Member,
    service: &'a Service,
) -> Vec<&'a Resource> {
    let deployed = member.state.deployed.iter();
    let names = deployed.flat_map(|it| it.service.databases.difference(&service.databases));
    let databases = names.filter_map(|name| members.get(name)?.database.as_ref());
    databases.filter(|it| it.apps.contains(&member.id)).collect()
}

/// Attaches a database to a service's app with the caller's rights, without changing its variables.
pub(crate) async fn attach(
    change: &mut Change<'_>,
    caller: &Caller,
    member: &Member,
    mut database: Resource,
) -> Result<()> {
    let (id, provider) =
        database.id.clone().zip(database.provider.clone()).ok_or(Error::NotFound)?;
    let provider = store::providers::find(change.tx(), provider.as_str()).await?;
    let request = OperationRequest::for_resource(OperationKind::Attach, &provider.name, &id);
    resources::operations::check(change.tx(), caller, &member.app, &provider, &request).await?;
    resources::operations::refuse_busy(change.tx(), &[id.to_string()]).await?;
    resources::link(change, &mut database, &member.id).await
}
