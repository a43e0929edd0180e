//! Lists the removed resources that the servers of teams still keep.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use controller_api::{App, Provider, RemovedResource};
use futures_util::StreamExt as _;
use kit_pg::GenericClient;

use super::{Server, has_own_providers};
use crate::apps::resources::provisioning;
use crate::error::{Error, Result};
use crate::state::Backends;
use crate::store;
use crate::store::team_servers::Placed;

/// How far back the records of removed resources are read. A provider keeps them for a week by default.
const MAX_AGE: Duration = Duration::from_secs(400 * 24 * 3600);
/// No team's server may hold up the list for longer.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENT_REQUESTS: usize = 32;

/// Adds the removed resources of all servers to `shared`, those of the registered provider. A copy is listed only on
/// the server in the resource's last record, so the source of a move cannot be restored.
pub(crate) async fn merge(
    controller: &impl Backends,
    provider: &Provider,
    mut shared: Vec<RemovedResource>,
) -> Result<Vec<RemovedResource>> {
    if !has_own_providers(&provider.name) {
        return Ok(shared);
    }
    let client = controller.client().await?;
    let mut records = store::team_servers::removed(&client, MAX_AGE).await?;
    records.retain(|it| it.provider == provider.name);
    let mut live = store::team_servers::placed(&client, None).await?;
    live.retain(|it| it.provider == provider.name);
    let moved = BTreeSet::from_iter(live.iter().chain(&records).map(|it| it.external_id.clone()));
    shared.retain(|it| !moved.contains(&it.id));

    let mut recorded = BTreeMap::<String, BTreeSet<String>>::new();
    for record in records {
        recorded.entry(record.server).or_default().insert(record.external_id);
    }
    let mut requests = Vec::new();
    for app in super::list(&client).await? {
        if let Some(ids) = recorded.remove(&app.name) {
            requests.push(kept_on(controller, Server::new(app, provider), ids));
        }
    }
    drop(client);
    let responses = futures_util::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    shared.extend(responses.collect::<Vec<_>>().await.into_iter().flatten());
    Ok(shared)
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
            let kept = kept_on(controller, server, BTreeSet::from([record.external_id])).await;
            kept.is_empty().then_some(record.id)
        });
    }
    drop(client);
    let responses = futures_util::stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
    Ok(responses.collect::<Vec<_>>().await.into_iter().flatten().collect())
}

/// While a server does not respond, it may keep all that were removed from it.
async fn kept_on(
    controller: &impl Backends,
    server: Server,
    mut ids: BTreeSet<String>,
) -> Vec<RemovedResource> {
    let listed =
        tokio::time::timeout(TIMEOUT, provisioning::removed_by(controller, &server.provider));
    let Ok(Ok(mut listed)) = listed.await else {
        tracing::warn!(server = %server.app.name, "cannot list the removed databases of a server");
        return ids
            .into_iter()
            .map(|id| RemovedResource { id, ..RemovedResource::default() })
            .collect();
    };
    listed.retain(|it| ids.remove(&it.id));
    listed
}
