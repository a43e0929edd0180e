//! Lists the copies that the servers still keep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{App, DatabaseEngine, KeptCopy, KeptReason, Provider, RemovedResource};
use futures_util::StreamExt as _;
use kit_pg::GenericClient;

use super::{Server, has_own_providers};
use crate::apps::resources::{engines, provisioning};
use crate::error::{Error, Result};
use crate::state::Backends;
use crate::store;
use crate::store::team_servers::Placed;

/// How far back the records of removed resources are read. A provider keeps them for a week by default.
const MAX_AGE: Duration = Duration::from_secs(400 * 24 * 3600);
/// No team's server may hold up the list for longer.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_REQUESTS: usize = 32;

/// Which copies are listed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection<'a> {
    /// Whether it includes the old copies of moved databases, which cannot be restored.
    pub(crate) moved: bool,
    /// `None` selects all databases.
    pub(crate) id: Option<&'a str>,
}

/// The name under which the copies of the registered provider are listed.
pub(crate) fn shared_name(provider: &Provider) -> &'static str {
    DatabaseEngine::find(&provider.name).and_then(|engine| engine.service).unwrap_or_default()
}

/// The copies that the registered provider and the servers of teams keep. It starts no engine. A team's server may
/// claim any ID, so its copy counts only if the records say that the database was removed or moved from there.
pub(crate) async fn list(
    controller: &impl Backends,
    provider: &Provider,
    selection: Selection<'_>,
) -> Result<Vec<KeptCopy>> {
    let is_selected = |id: &str| selection.id.is_none_or(|selected| selected == id);
    let mut shared = match engines::is_in_use(controller, provider).await? {
        true => provisioning::removed_by(controller, provider).await?,
        false => Vec::new(),
    };
    shared.retain(|it| is_selected(&it.id));
    let on_shared =
        |removed, reason| KeptCopy { removed, server: shared_name(provider).to_owned(), reason };
    if !has_own_providers(&provider.name) {
        return Ok(shared.into_iter().map(|it| on_shared(it, KeptReason::Removed)).collect());
    }
    let client = controller.client().await?;
    let mut records = store::team_servers::removed(&client, MAX_AGE).await?;
    records.retain(|it| it.provider == provider.name);
    let mut live = store::team_servers::placed(&client, None).await?;
    live.retain(|it| it.provider == provider.name);
    let elsewhere =
        BTreeSet::from_iter(live.iter().chain(&records).map(|it| it.external_id.clone()));

    let mut recorded = BTreeMap::<Option<String>, BTreeMap<String, KeptReason>>::new();
    let mut add = |server, id: String, reason| {
        if is_selected(&id) {
            recorded.entry(server).or_default().insert(id, reason);
        }
    };
    for record in records {
        add(Some(record.server), record.external_id, KeptReason::Removed);
    }
    if selection.moved {
        for (id, server) in store::kept_copies::former_servers(&client, provider, MAX_AGE).await? {
            add(server, id, KeptReason::Moved);
        }
    }
    let left_shared = recorded.remove(&None).unwrap_or_default();
    let mut copies = Vec::new();
    for removed in shared {
        if left_shared.contains_key(&removed.id) {
            copies.push(on_shared(removed, KeptReason::Moved));
        } else if !elsewhere.contains(&removed.id) {
            copies.push(on_shared(removed, KeptReason::Removed));
        }
    }
    let mut requests = Vec::new();
    for app in super::list(&client).await? {
        if let Some(reasons) = recorded.remove(&Some(app.name.clone())) {
            requests.push(kept_on(controller, Server::new(app, provider), reasons));
        }
    }
    drop(client);
    let responses = futures_util::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    copies.extend(responses.collect::<Vec<_>>().await.into_iter().flatten());
    Ok(copies)
}

/// Whether a team's server keeps the old copy of a database that has moved away from it.
pub(super) async fn has_old_copy(
    controller: &impl Backends,
    provider: &Provider,
    server: &App,
    id: &str,
) -> Result<bool> {
    let client = controller.client().await?;
    let former = store::kept_copies::former_servers(&client, provider, MAX_AGE).await?;
    drop(client);
    if !former.contains(&(id.to_owned(), Some(server.name.clone()))) {
        return Ok(false);
    }
    let reasons = BTreeMap::from([(id.to_owned(), KeptReason::Moved)]);
    Ok(!kept_on(controller, Server::new(server.clone(), provider), reasons).await.is_empty())
}

/// A removed database on the server of another team than its app's.
pub(crate) struct Foreign {
    pub(crate) record: Placed,
    /// Its owner, which may have been deleted.
    pub(crate) app: App,
}

/// Selects servers of one team.
pub(crate) struct Servers {
    pub(crate) team: String,
    /// `None` selects all.
    pub(crate) name: Option<String>,
}

/// The databases of other teams' apps that were removed from a team's servers. Some may have [`expired`].
pub(crate) async fn of_other_teams(
    db: &impl GenericClient,
    Servers { team, name }: &Servers,
) -> Result<Vec<Foreign>> {
    let mut servers = super::list(db).await?;
    servers
        .retain(|it| it.team_name() == team && name.as_ref().is_none_or(|name| *name == it.name));
    let mut records = store::team_servers::removed(db, MAX_AGE).await?;
    records.retain(|it| {
        has_own_providers(&it.provider) && servers.iter().any(|server| server.name == it.server)
    });
    let mut found = Vec::new();
    for record in records {
        let provider = store::providers::find(db, &record.provider).await?.id;
        let provider = provider.ok_or(Error::NotFound)?;
        let removed = store::resources::find_removed(db, &provider, &record.external_id).await?;
        let Some(owner) = removed.owner else { continue };
        let owner = store::apps::find_any(db, owner.as_str()).await?;
        if owner.team_name() != team {
            found.push(Foreign { record, app: owner });
        }
    }
    Ok(found)
}

/// The IDs of the records among [`of_other_teams`] whose data their server has destroyed.
pub(crate) async fn expired(controller: &impl Backends, servers: &Servers) -> Result<Vec<String>> {
    let client = controller.client().await?;
    let mut requests = Vec::new();
    for Foreign { record, .. } in of_other_teams(&client, servers).await? {
        let server = super::find(&client, &record.server).await?;
        requests.push(async move {
            let reasons = BTreeMap::from([(record.external_id, KeptReason::Removed)]);
            let kept = kept_on(controller, server, reasons).await;
            kept.is_empty().then_some(record.id)
        });
    }
    drop(client);
    let responses = futures_util::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    Ok(responses.collect::<Vec<_>>().await.into_iter().flatten().collect())
}

/// The server's copies among those in `reasons`. While it does not respond, it may keep them all.
async fn kept_on(
    controller: &impl Backends,
    server: Server,
    mut reasons: BTreeMap<String, KeptReason>,
) -> Vec<KeptCopy> {
    let listed =
        tokio::time::timeout(TIMEOUT, provisioning::removed_by(controller, &server.provider));
    let listed = listed.await.ok().and_then(Result::ok).unwrap_or_else(|| {
        tracing::warn!(server = %server.app.name, "cannot list the removed databases of a server");
        let unknown =
            |id: &String| RemovedResource { id: id.clone(), ..RemovedResource::default() };
        reasons.keys().map(unknown).collect()
    });
    let copies = listed.into_iter().filter_map(|removed| {
        let reason = reasons.remove(&removed.id)?;
        Some(KeptCopy { removed, server: server.app.name.clone(), reason })
    });
    copies.collect()
}
