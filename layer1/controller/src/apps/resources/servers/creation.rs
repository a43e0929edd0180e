//! Creates the app and the release of a server from its template. It starts no jobs, and checks no quota.

use controller_api::{
    App, DatabaseEngine, EventType, META_DATABASE_FIXED_DISK, META_DATABASE_OF,
    META_DATABASE_REPLICAS, META_DATABASE_VERSION, Release, ServerKind,
};
use kit_http::PROXY_VARIABLES;
use kit_pg::GenericClient;

use super::size::{self, DISK_VARIABLE, Size};
use crate::apps::databases::API_PROCESS;
use crate::apps::releases::{self, Author, Starter};
use crate::apps::resources::operations::install_hint;
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::state::Backends;
use crate::store;
use crate::store::change::{Change, Op};

/// The variable of MongoDB's shared app that says where its packages are downloaded from.
const MIRROR_VARIABLE: &str = "MONGODB_MIRROR";

/// What distinguishes a server from its template.
#[derive(Debug)]
pub(crate) struct NewServer<'a> {
    /// The UUID in its name.
    pub(crate) uuid: &'a str,
    pub(crate) team: &'a str,
    pub(crate) kind: ServerKind,
    pub(crate) size: Size,
    /// Whether the number of replicas stays when hosts join.
    pub(crate) has_fixed_replicas: bool,
    /// Whether its volumes grow before they fill.
    pub(crate) grows: bool,
    /// The server whose settings it gets.
    pub(crate) like: Option<&'a App>,
}

/// Returns the app with its release.
pub(crate) async fn create(
    change: &mut Change<'_>,
    template: &App,
    new: &NewServer<'_>,
) -> Result<App> {
    let provider = template.database_provider().unwrap_or_default();
    let engine = DatabaseEngine::find(provider).ok_or_else(|| {
        Error::invalid(format!("the template {} is not of a known engine", template.name))
    })?;
    let Release { artifacts, env, processes, .. } =
        releases::current_or_empty(change.tx(), template).await?;
    let mut release = Release { artifacts, env, processes, ..Release::default() };
    let process = size::process_of(&release).to_owned();
    let name = format!("{process}-{}", new.uuid);

    let mut app = App::team_server(&name, new.team, new.kind, provider, &process, &template.name);
    let version = template.database_version().unwrap_or_default();
    app.meta.insert(META_DATABASE_VERSION.to_owned(), version.to_owned());
    if new.has_fixed_replicas {
        app.meta.insert(META_DATABASE_REPLICAS.to_owned(), new.size.replicas.to_string());
    }
    if !new.grows {
        app.meta.insert(META_DATABASE_FIXED_DISK.to_owned(), "true".to_owned());
    }
    let app = store::apps::insert(change, app).await?;
    change.announce(app.id.as_ref(), EventType::App, store::apps::id(&app)?, Op::Create, &app)?;

    rename(&mut release, &template.name, &name);
    size::apply(&mut release, new.size);
    release.env.remove(DISK_VARIABLE);
    if let Some(source) = new.like {
        super::settings::inherit(change.tx(), source, &mut release).await?;
    }
    let password = hex::encode(rand::random::<[u8; 16]>());
    release.env.insert(engine.password_variable.to_owned(), password);
    if engine == DatabaseEngine::MONGODB {
        add_download_settings(change.tx(), engine, &mut release).await?;
    }
    tracing::info!(server = name, team = new.team, version, "creating a database server");
    make_current(change, &app, release, "Create the server").await
}

/// A template has its own name wherever a server needs its name: in services and in variables.
fn rename(release: &mut Release, template: &str, server: &str) {
    let services = release.processes.values_mut().flat_map(|process| {
        let of_ports = process.ports.iter_mut().filter_map(|port| port.service.as_mut());
        of_ports.map(|service| &mut service.name).chain([&mut process.service])
    });
    for text in services.chain(release.env.values_mut()) {
        *text = text.replace(template, server);
    }
}

/// Only the provider downloads packages, so the database's process gets no credentials of a mirror or a proxy.
async fn add_download_settings(
    db: &impl GenericClient,
    engine: DatabaseEngine,
    release: &mut Release,
) -> Result<()> {
    let shared = optional(store::apps::find(db, engine.service.unwrap_or_default()).await)?;
    let Some(shared) = shared.filter(App::is_system) else { return Ok(()) };
    let mut env = releases::current_or_empty(db, &shared).await?.env;
    env.retain(|name, _| name == MIRROR_VARIABLE || PROXY_VARIABLES.contains(&name.as_str()));
    if let Some(provider) = release.processes.get_mut(API_PROCESS) {
        provider.env.extend(env);
    }
    Ok(())
}

/// After a cluster restore, a server has no current release. Its last one has its password and its memory, and
/// gets the image of its template and the size to which the server has grown.
pub(super) async fn revive(controller: &impl Backends, server: &App) -> Result<()> {
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    let id = store::apps::id(server)?;
    let app = store::apps::lock(&change, &id).await?;
    if app.release.is_some() {
        return Ok(());
    }
    let (db, name) = (change.tx(), &app.name);
    let mut former = store::releases::served_keys(db, &id).await?;
    if former.is_empty() {
        former = store::releases::keys(db, Some(&[id.to_string()])).await?;
    }
    let missing = || Error::invalid(format!("the database server {name} has no release"));
    let Release { env, processes, .. } =
        store::releases::find_any(db, &former.first().ok_or_else(missing)?.0).await?;
    let templates = store::team_servers::templates(db, app.database_provider().unwrap_or_default());
    let template =
        templates.await?.into_iter().find(|it| app.meta.get(META_DATABASE_OF) == Some(&it.name));
    let template = template.ok_or_else(|| {
        Error::invalid(format!(
            "cannot start the database server {name}: this cluster has no image of version {}{}",
            app.database_version().unwrap_or_default(),
            install_hint(app.database_provider().unwrap_or_default(), app.database_version())
        ))
    })?;
    let artifacts = releases::current_or_empty(db, &template).await?.artifacts;
    let mut release = Release { artifacts, env, processes, ..Release::default() };
    let (memory, disk) = size::requested(&release);
    if disk < size::resized_disk(&app) {
        size::apply(&mut release, Size { memory, disk: size::resized_disk(&app), replicas: 0 });
    }
    make_current(&mut change, &app, release, "Restore the server").await?;
    Ok(change.commit().await?)
}

async fn make_current(
    change: &mut Change<'_>,
    app: &App,
    release: Release,
    description: &str,
) -> Result<App> {
    let (id, caller) = (store::apps::id(app)?, Caller::platform());
    let release = Release { app_id: Some(id.clone()), ..release };
    let (author, description) = (Author::default(), Some(description.to_owned()));
    let created = releases::create_described(change, &caller, &id, release, &author, description);
    let release = Box::pin(created).await?;
    Box::pin(releases::make_current(change, Starter::Caller(&caller), app, &release)).await?;
    Ok(App { release: release.id, ..app.clone() })
}
