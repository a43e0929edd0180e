//! The options of a new database: who may give which, and what its provider is told about them.

use controller_api::{
    App, DatabaseEngine, META_DATABASE_REPLICAS, Provider, Resource, ServerKind, ServerOptions,
};
use kit_pg::GenericClient;
use serde_json::Value;

use super::selection::version_of;
use super::{Placement, has_own_providers, size};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::store;

/// The longest name, version or locale, in bytes.
const MAX_TEXT: usize = 100;

/// The major version of each shared server, which never changes.
const SHARED_VERSIONS: [(&str, &str); 3] =
    [("postgres", "17"), ("mariadb", "11.8"), ("mongodb", "8.0")];

/// Whether the options name the server that all teams share.
pub(super) fn names_shared(provider: &Provider, options: &ServerOptions) -> bool {
    let shared = DatabaseEngine::find(&provider.name).and_then(|engine| engine.service);
    shared.is_some() && options.server.as_deref() == shared
}

/// Refuses options that are invalid, that exclude each other, or that the caller or the provider cannot use.
pub(crate) async fn check_options(
    db: &impl GenericClient,
    caller: &Caller,
    provider: &Provider,
    owner: &App,
    options: &ServerOptions,
) -> Result<()> {
    let ServerOptions { dedicated, server, version, memory, disk, grow, replicas, locale } =
        options;
    for (field, text) in [("server", server), ("version", version), ("locale", locale)] {
        let is_invalid = |text: &String| {
            text.is_empty() || text.len() > MAX_TEXT || text.contains(char::is_control)
        };
        if text.as_ref().is_some_and(is_invalid) {
            return Err(Error::field(field, format!("must be a line of 1 to {MAX_TEXT} bytes")));
        }
    }
    let given = [
        ("dedicated", *dedicated),
        ("server", server.is_some()),
        ("version", version.is_some()),
        ("memory", memory.is_some()),
        ("disk", disk.is_some()),
        ("grow", grow.is_some()),
        ("replicas", replicas.is_some()),
        ("locale", locale.is_some()),
    ];
    let allow_only = |allowed: &[&str], why: &str| match given
        .iter()
        .find(|(field, is_given)| *is_given && !allowed.contains(field))
    {
        Some((field, _)) => Err(Error::field(field, why)),
        None => Ok(()),
    };
    let name = &provider.name;
    if options.is_default() {
        return Ok(());
    } else if names_shared(provider, options) {
        caller.require_cluster_admin("a database on the server that all teams share")?;
        allow_only(&["server", "locale"], "does not apply to a shared server")?;
    } else if owner.is_system() {
        allow_only(&["locale"], "does not apply to a database of the platform")?;
    } else if !has_own_providers(name) {
        allow_only(&["dedicated", "memory", "replicas"], "does not apply to Redis")?;
    } else if store::team_servers::templates(db, name).await?.is_empty() {
        let why = format!("does not apply to provider {name}, which has no servers for teams");
        allow_only(&[], &why)?;
    } else if server.is_some() {
        allow_only(&["server", "locale"], "cannot be combined with server")?;
    }
    if locale.is_some() && name != DatabaseEngine::POSTGRES.provider {
        return Err(Error::field("locale", "applies only to PostgreSQL"));
    }
    size::check(name, *memory, *disk, *replicas)
}

/// The name of a database's server, and its app if it is a team's that still exists. The database may be a record in a
/// backup, or a removed one that has only its locale.
pub(super) async fn server_of(
    db: &impl GenericClient,
    provider: &Provider,
    database: &Resource,
) -> Result<(Option<String>, Option<App>)> {
    let name = store::team_servers::of_resource(db, provider, &database.external_id).await?;
    let name = name.or(database.database_service().map(str::to_owned));
    let server = super::list(db).await?.into_iter().find(|it| Some(&it.name) == name.as_ref());
    Ok((name, server))
}

/// The options for a database that gets the data of `source`: its locale, its version, and a dedicated server of the
/// same size if it has one.
pub(crate) async fn options_like(
    db: &impl GenericClient,
    provider: &Provider,
    source: &Resource,
) -> Result<ServerOptions> {
    let locale = store::resources::locale(source).map(str::to_owned);
    let mut options = ServerOptions { locale, ..ServerOptions::default() };
    let (name, server) = server_of(db, provider, source).await?;
    let name = name.as_deref();
    let Some(server) = &server else {
        // The team's newest server may be older than the source, so the version is never left open.
        let templates = store::team_servers::templates(db, &provider.name).await?;
        let newest =
            templates.iter().max_by_key(|it| version_of(it)).and_then(App::database_version);
        let shared = SHARED_VERSIONS.iter().find(|(service, _)| Some(*service) == name);
        options.version = shared.map(|(_, version)| *version).or(newest).map(str::to_owned);
        return Ok(options);
    };
    options.version = server.database_version().map(str::to_owned);
    if options.version.is_some() && server.server_kind() == Some(ServerKind::Dedicated) {
        let ServerOptions { version, locale, .. } = options;
        return Ok(ServerOptions {
            dedicated: true,
            version,
            locale,
            ..size_of(db, server).await?
        });
    }
    Ok(options)
}

/// The options that give a new server the size of this one.
pub(super) async fn size_of(db: &impl GenericClient, server: &App) -> Result<ServerOptions> {
    let size = size::of_server(db, server).await?;
    // Three replicas are the default wherever they are possible.
    let is_fixed = server.meta.contains_key(META_DATABASE_REPLICAS);
    Ok(ServerOptions {
        memory: Some(size.memory).filter(|it| *it > 0),
        disk: Some(size.disk).filter(|it| *it > 0),
        grow: Some(server.disk_grows()),
        replicas: (is_fixed && size.replicas == 1).then_some(1),
        ..ServerOptions::default()
    })
}

/// Completes the request to a provider. `servers` is the result of [`start`](super::start).
pub(crate) fn configure(
    config: &mut Value,
    (provider, placement): (&Provider, &Placement),
    owner: Option<&App>,
    options: &ServerOptions,
    servers: Option<u32>,
) {
    placement.add_to(config);
    let Value::Object(config) = config else { return };
    let mut set = |key: &str, value: Option<Value>| {
        if let Some(value) = value {
            config.entry(key).or_insert(value);
        }
    };
    set("locale", options.locale.as_deref().map(Value::from));
    let Some(servers) = servers else { return };
    let owner = owner.filter(|app| !app.is_system() && !has_own_providers(&provider.name));
    let replicas = options.replicas.or(owner.filter(|app| app.is_preview()).map(|_| 1));
    set("servers", Some(replicas.map_or(servers, |wanted| wanted.min(servers)).into()));
    if let Some(owner) = owner {
        set("team", Some(owner.team_name().into()));
        set("memory", options.memory.map(Value::from));
    }
}
