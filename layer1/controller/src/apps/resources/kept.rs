//! Lists and purges the copies that providers keep: removed resources, and the old copies of moved databases.
//!
//! An old copy has the ID of the database in use, and a copy can be reopened at any time. So a purge holds a lock on the
//! resource's IDs from its checks until the provider has responded. Whatever reopens or overwrites a copy records itself
//! and calls [`refuse_during_purge`]: either it sees the lock, or the purge sees its record. The provider also refuses
//! to purge a database that is not removed.

use std::time::Duration;

use axum::extract::Path;
use controller_api::{DatabaseEngine, KeptCopy, KeptReason, Provider, PurgeRequest};
use kit_http::{ApiError, ClientError, Json, Query};
use kit_ids::ProviderId;
use kit_pg::GenericClient;
use serde::Deserialize;

use super::provisioning::{self, forwarded};
use super::rights::{self, Need};
use super::servers::removed::Selection;
use super::{is_unsupported, operations, provider_id, servers};
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::{Backends, Controller};
use crate::store;
use crate::store::change::Change;
use crate::store::resources::Owned;

/// How long a provider can keep a purge's lock and database connection occupied.
const TIMEOUT: Duration = Duration::from_secs(90);
const MAX_ID: usize = 255;

#[derive(Debug, Deserialize)]
pub(crate) struct ListOptions {
    #[serde(default)]
    moved: bool,
}

/// `GET /providers/P/removed-resources`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Path(provider): Path<String>,
    Query(ListOptions { moved }): Query<ListOptions>,
) -> Result<Json<Vec<KeptCopy>>> {
    let provider = store::providers::find(&controller.client().await?, &provider).await?;
    let copies = find(&controller, &provider, Selection { moved, id: None }).await?;
    let client = controller.client().await?;
    let provider = provider_id(&provider)?;
    let mut visible = Vec::new();
    for mut copy in copies {
        if let Some(apps) = visible_apps(&client, &caller, &provider, &copy).await? {
            copy.removed.apps = apps;
            visible.push(copy);
        }
    }
    Ok(Json(visible))
}

/// The copies of one database on all servers, the newest first.
pub(crate) async fn of_database(
    controller: &impl Backends,
    provider: &Provider,
    external_id: &str,
) -> Result<Vec<KeptCopy>> {
    find(controller, provider, Selection { moved: true, id: Some(external_id) }).await
}

async fn find(
    controller: &impl Backends,
    provider: &Provider,
    selection: Selection<'_>,
) -> Result<Vec<KeptCopy>> {
    let mut copies = servers::removed::list(controller, provider, selection).await?;
    if !copies.is_empty() {
        let replaced = store::kept_copies::of_restores(&controller.client().await?, false).await?;
        for copy in &mut copies {
            if copy.reason == KeptReason::Removed && replaced.contains(&copy.removed.id) {
                copy.reason = KeptReason::Replaced;
            }
        }
    }
    copies.sort_by_key(|copy| std::cmp::Reverse(copy.removed.removed_at));
    Ok(copies)
}

/// The apps that a copy is listed with, or `None` if the caller does not see its owner. Only a cluster admin gets those
/// besides the owner, because their recorded names may have been reused.
async fn visible_apps(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &ProviderId,
    copy: &KeptCopy,
) -> Result<Option<Vec<String>>> {
    let id = &copy.removed.id;
    let record = match copy.reason {
        KeptReason::Moved => last_record(db, provider, id).await?,
        _ if caller.is_cluster_admin() => {
            return store::resources::former_apps(db, provider, id).await.map(Some);
        }
        KeptReason::Removed | KeptReason::Replaced => {
            optional(store::resources::find_removed(db, provider, id).await)?
        }
    };
    let Some(owner) = record.and_then(|owned| owned.owner) else {
        return Ok(caller.is_cluster_admin().then(Vec::new));
    };
    if !caller.is_cluster_admin() && caller.role_on_app_id(db, &owner).await?.is_none() {
        return Ok(None);
    }
    Ok(Some(vec![store::resources::app_name(db, &owner).await?]))
}

async fn last_record(
    db: &impl GenericClient,
    provider: &ProviderId,
    id: &str,
) -> Result<Option<Owned>> {
    match optional(store::resources::find_external(db, Some(provider), id).await)? {
        Some(live) => Ok(Some(live)),
        None => optional(store::resources::find_removed(db, provider, id).await),
    }
}

/// `POST /providers/P/removed-resources/purge`
pub(crate) async fn purge(
    controller: Controller,
    caller: Caller,
    Path(provider): Path<String>,
    JsonBody(request): JsonBody<PurgeRequest>,
) -> Result<Json<KeptCopy>> {
    for (field, text) in [("id", Some(&request.id)), ("server", request.server.as_ref())] {
        if text.is_some_and(|text| text.len() > MAX_ID || text.contains(char::is_control)) {
            return Err(Error::field(field, format!("must be a line of at most {MAX_ID} bytes")));
        }
    }
    let client = controller.client().await?;
    let provider = store::providers::find(&client, &provider).await?;
    audit::note("provider", &provider.name);
    audit::note("copy", &request.id);
    authorize(&client, &caller, &provider, &request.id).await?;
    drop(client);
    let copy =
        select(of_database(&controller, &provider, &request.id).await?, &provider, &request)?;
    audit::note("server", &copy.server);
    audit::note("reason", copy.reason);
    audit::note("bytes", copy.removed.bytes);
    let work = Box::pin(destroy(controller.clone(), caller, provider, copy));
    controller.finish("purge a copy", work).await.map(Json)
}

/// Returns the last record of the resource. Only a cluster admin may purge a copy that has none.
async fn authorize(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &Provider,
    id: &str,
) -> Result<Option<Owned>> {
    let Some(record) = last_record(db, &provider_id(provider)?, id).await? else {
        return if caller.is_cluster_admin() { Ok(None) } else { Err(not_kept(provider)) };
    };
    let allowed = rights::require(db, caller, &record, Need::Owner).await;
    allowed.map_err(|error| error.if_not_found(not_kept(provider)))?;
    rights::note_in_audit(db, &record).await?;
    Ok(Some(record))
}

fn not_kept(provider: &Provider) -> Error {
    let name = &provider.name;
    Error::field(
        "id",
        format!("does not name a kept copy: `flynn resource removed {name}` lists them"),
    )
}

fn select(
    mut copies: Vec<KeptCopy>,
    provider: &Provider,
    request: &PurgeRequest,
) -> Result<KeptCopy> {
    let servers = Vec::from_iter(copies.iter().map(|copy| copy.server.as_str())).join(", ");
    if copies.is_empty() {
        return Err(not_kept(provider));
    }
    copies.retain(|copy| request.server.as_ref().is_none_or(|server| *server == copy.server));
    match copies.pop() {
        Some(copy) if copies.is_empty() => Ok(copy),
        Some(_) | None => Err(Error::field(
            "server",
            format!("must name one of the servers that keep a copy with this ID: {servers}"),
        )),
    }
}

async fn destroy(
    controller: Controller,
    caller: Caller,
    registered: Provider,
    copy: KeptCopy,
) -> Result<KeptCopy> {
    let server =
        Some(copy.server.as_str()).filter(|it| *it != servers::removed::shared_name(&registered));
    let placement = servers::named(&controller.client().await?, server).await?;
    let provider = placement.provider(&registered);
    let keeper = provisioning::client(&controller, provider).await?;
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    reserve(&change, &caller, &registered, &copy.removed.id, server).await?;
    let purged = tokio::time::timeout(TIMEOUT, keeper.purge(&copy.removed.id)).await;
    let purged = purged.map_err(|_| {
        ApiError::service_unavailable(format!(
            "the server did not respond in time: `flynn resource removed {}` shows whether it still keeps the copy",
            provider.name
        ))
    })?;
    purged.map_err(|error| failed(provider, &error))?;
    change.commit().await?;
    Ok(copy)
}

/// Takes the locks, and checks that nothing uses the copy on this server, which is `None` for the shared one.
async fn reserve(
    change: &Change<'_>,
    caller: &Caller,
    provider: &Provider,
    id: &str,
    server: Option<&str>,
) -> Result<()> {
    let db = change.tx();
    let in_use = |by: &str| -> Error {
        ApiError::conflict(format!("{by} is using this copy: try again when it has finished"))
            .into()
    };
    if !store::kept_copies::lock_for_purge(change, id).await? {
        return Err(in_use("another request"));
    }
    // These come before the record is read, because they end by changing it.
    if store::kept_copies::is_requested(db, id).await? {
        return Err(in_use("a request to restore it"));
    }
    if store::kept_copies::of_restores(db, true).await?.contains(id) {
        return Err(in_use("a restore from a backup, or its undo,"));
    }
    operations::refuse_busy(db, &[id.to_owned()]).await?;
    let record = authorize(db, caller, provider, id).await?;
    if let Some(record) = record.and_then(|owned| owned.resource.id) {
        if !store::kept_copies::lock_for_purge(change, record.as_str()).await? {
            return Err(in_use("another request"));
        }
        operations::refuse_busy(db, &[record.to_string()]).await?;
    }
    if store::resources::is_stored(db, provider, id).await?
        && store::team_servers::of_resource(db, provider, id).await?.as_deref() == server
    {
        let text = "cannot purge a database that is in use: `flynn resource remove` removes it";
        return Err(ApiError::conflict(text).into());
    }
    Ok(())
}

fn failed(provider: &Provider, error: &ClientError) -> Error {
    if is_unsupported(error) {
        return Error::invalid(format!("provider {} cannot purge a copy", provider.name));
    }
    forwarded(provider, error).into()
}

/// Fails while a copy with one of these IDs or external IDs is purged. In a transaction, no purge starts until it ends.
pub(crate) async fn refuse_during_purge(db: &impl GenericClient, ids: &[String]) -> Result<()> {
    if store::kept_copies::lock_against_purge(db, ids).await? {
        return Ok(());
    }
    let text = "a copy of this resource is being purged: try again when that has finished";
    Err(ApiError::conflict(text).into())
}

/// Fails if the ID that is to be restored is that of a moved database, which the caller manages.
pub(super) async fn refuse_old_copy(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &ProviderId,
    id: &str,
) -> Result<()> {
    if id.contains('\0') || !store::kept_copies::was_moved(db, provider.as_str(), id).await? {
        return Ok(());
    }
    let live = store::resources::find_external(db, Some(provider), id).await?;
    if optional(rights::require(db, caller, &live, Need::Owner).await)?.is_none() {
        return Ok(());
    }
    let provider = store::providers::find(db, provider.as_str()).await?;
    let Some(DatabaseEngine { command, .. }) = DatabaseEngine::find(&provider.name) else {
        return Ok(());
    };
    Err(Error::invalid(format!(
        "cannot restore the old copy of a moved database, which is still in use: to return to that copy, run `flynn \
         {command} move --undo`"
    )))
}
