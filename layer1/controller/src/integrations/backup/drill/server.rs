//! Loads the dump of a database on a team's server into a temporary server with the same version and memory.
//!
//! A copy on the original could fill its volume. The temporary server is hidden from its team and from the team's
//! quotas. If the drill is killed, the controller deletes it like any server without databases.

use appliance_api::provider::{LoginRequest, ProviderClient};
use controller_api::{DatabaseEngine, META_DATABASE_OF, Provider, ServerKind};
use kit_ids::{AppId, ResourceId};
use kit_units::Bytes;
use serde_json::json;

use super::resources::{RENEWAL_INTERVAL, restore};
use super::{DrillError, Result};
use crate::apps::deletion;
use crate::apps::resources::provisioning;
use crate::apps::resources::servers::creation::{self, NewServer};
use crate::apps::resources::servers::size::{self, Size};
use crate::apps::resources::servers::{self, META_DRILL, Placement, Server};
use crate::error::optional;
use crate::state::Controller;
use crate::store;
use crate::store::apps::Changes;
use crate::store::change::Change;

/// A volume is reserved at once, so the temporary one has twice the database's size and this much for logs.
const SPARE_DISK: Bytes = Bytes::gib(2);

/// Where a database of the backup is now, or was when it was removed.
pub(super) enum Origin {
    Shared,
    Team(Box<Server>),
    Deleted,
}

pub(super) async fn origin(
    controller: &Controller,
    provider: &Provider,
    id: &ResourceId,
) -> Result<Origin> {
    let client = controller.client().await?;
    let name = store::resources::server_of(&client, id).await?;
    // The provider of Redis creates a server for the scratch database by itself.
    let Some(name) = name.filter(|_| provider.name != DatabaseEngine::REDIS.provider) else {
        return Ok(Origin::Shared);
    };
    let server = optional(servers::find(&client, &name).await)?;
    Ok(server.map_or(Origin::Deleted, |server| Origin::Team(Box::new(server))))
}

pub(super) async fn load(
    controller: &Controller,
    original: &Server,
    id: &ResourceId,
    has_read_only_login: bool,
    dump: kit_backup::Stream,
) -> Result<Vec<String>> {
    let resource = optional(store::resources::find(&controller.client().await?, id).await)?;
    let (mut bytes, mut locale) = (None, None);
    if let Some(resource) = resource.map(|owned| owned.resource) {
        let provider = &original.provider;
        let usage =
            provisioning::client(controller, provider).await?.usage(&resource.provisioned()).await;
        bytes = usage.ok().map(|usage| usage.bytes.unsigned_abs());
        locale =
            servers::options_like(&controller.client().await?, provider, &resource).await?.locale;
    }
    let scratch = Box::pin(create(controller, original, bytes)).await?;
    let mut loaded = tokio::select! {
        loaded = Box::pin(fill(controller, &scratch, locale, has_read_only_login, dump)) => loaded,
        never = keep_chosen(controller, &scratch) => match never {},
    };
    if let Err(error) = Box::pin(deletion::servers::delete_empty(controller, &scratch.app)).await {
        loaded.iter_mut().for_each(|warnings| {
            warnings.push(format!("its scratch server is removed later: {}", error.message()));
        });
    }
    loaded
}

/// `bytes` is the database's current size, if that is known.
async fn create(controller: &Controller, original: &Server, bytes: Option<u64>) -> Result<Server> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let template = original.app.meta.get(META_DATABASE_OF).map_or("", String::as_str);
    let template = store::apps::find(change.tx(), template).await?;
    let Size { memory, disk, .. } = size::of_server(change.tx(), &original.app).await?;
    let needed = bytes.map_or(disk, |bytes| bytes.saturating_mul(2).saturating_add(SPARE_DISK.0));
    // A server that grows may have little more space than its data, which is too little for a load.
    let most = if original.app.disk_grows() { disk.saturating_mul(2) } else { disk };
    let uuid = AppId::random();
    let new = NewServer {
        uuid: uuid.as_str(),
        team: original.app.team_name(),
        kind: ServerKind::Dedicated,
        size: Size { memory, disk: most.min(needed), replicas: 1 },
        has_fixed_replicas: true,
        like: Some(&original.app),
        grows: false,
    };
    let mut app = creation::create(&mut change, &template, &new).await?;
    app.meta.insert(META_DRILL.to_owned(), "true".to_owned());
    let changes = Changes { meta: Some(app.meta.clone()), strategy: None, deploy_timeout: None };
    store::apps::update(&change, &store::apps::id(&app)?, &changes).await?;
    change.commit().await?;
    Ok(Server::new(app, &original.provider))
}

async fn fill(
    controller: &Controller,
    scratch: &Server,
    locale: Option<String>,
    has_read_only_login: bool,
    dump: kit_backup::Stream,
) -> Result<Vec<String>> {
    let provider = &scratch.provider;
    servers::start(controller, provider, &Placement::Team(Box::new(scratch.clone()))).await?;
    let (http, key) = (provisioning::http(controller, provider).await?, AppId::random());
    let created =
        provisioning::create(http, provider, &json!({ "locale": locale }), key.as_str()).await;
    let created = created.map_err(DrillError::about("cannot create a scratch database"))?;
    let client = ProviderClient::new(http.clone(), &provider.url);
    // Policies in the dump may name it.
    if has_read_only_login {
        let added = client.login(&created, LoginRequest::AddReadOnly).await;
        added.map_err(DrillError::about("cannot create its read-only login"))?;
    }
    restore(client, &created, dump).await
}

/// Keeps the controller from deleting the server as unused.
async fn keep_chosen(controller: &Controller, scratch: &Server) -> std::convert::Infallible {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        let touched = async {
            let id = store::apps::id(&scratch.app)?;
            store::team_servers::touch(&controller.client().await?, &id).await
        };
        // If it keeps failing, the server is deleted, and the load reports that.
        drop(touched.await);
    }
}
