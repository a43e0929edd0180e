//! Creates a project again from its definition, in two steps. [`create`] adds the project with empty apps. The caller
//! gives those their releases and data. [`start`] then records them as deployed, and queues an `up` without builds.
//!
//! A definition may come from a client, so its images and route IDs are ignored, and the operation checks the author's
//! rights for each change like any other.

use std::collections::{BTreeMap, BTreeSet};

use compose_plan::{Database, Desired, Route, Service, Value};
use controller_api::resource_variables::Vars;
use controller_api::{
    ComposeAction, ComposeOperation, ComposeRevision, ComposeServiceKind, ComposeStep, Group,
    MAX_PROCESS_COUNT, NewGroup, Timestamp,
};
use kit_ids::ReleaseId;

use super::project::{self, Member, Members};
use super::source::MAX_TARGET_MIB;
use super::{members, routes};
use crate::apps::groups::{self, membership};
use crate::apps::hold;
use crate::apps::releases::{self, Author};
use crate::apps::switch::DatabaseSwitch;
use crate::error::{Error, Result, optional};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::check::MAX_APP_NAME;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;
use crate::store::compose::operations::Order;
use crate::store::compose::{Definition, Partial, SavedService, ServiceState, Settings, Target};

const MAX_SERVICE_NAME: usize = 255;

/// How a project is started.
pub(crate) struct Start {
    /// Where it is from, for its first revision.
    pub(crate) origin: String,
    /// Whether services keep their custom domains and public ports.
    pub(crate) keeps_routes: bool,
    /// Whether missing HTTP routes are created. False if the caller has restored the routes.
    pub(crate) adds_http_routes: bool,
    /// The services that are started, or `None` for all. The others stay stopped until the next operation.
    pub(crate) only: Option<BTreeSet<String>>,
    /// The first steps of the operation.
    pub(crate) warnings: Vec<ComposeStep>,
}

pub(super) fn new(
    controller: &Controller,
    project: &str,
    settings: Settings,
    members: &Members,
) -> Definition {
    let save = |member: &Member| SavedService {
        app: member.app.name.clone(),
        names: member.app.group.as_ref().map(|it| it.names.clone()).unwrap_or_default(),
        state: ServiceState { built: None, restoring: None, ..member.state.clone() },
    };
    let services = members.iter().map(|(name, member)| (name.clone(), save(member))).collect();
    Definition { project: project.to_owned(), domain: domain(controller), settings, services }
}

/// Creates the project and an empty app for each service. It uses the team's group of that name if there is one.
pub(crate) async fn create(
    controller: &Controller,
    change: &mut Change<'_>,
    caller: &Caller,
    new: &NewGroup,
    definition: &Definition,
) -> Result<(Group, Members)> {
    let team = groups::check_create(change.tx(), caller, new).await?;
    audit::add_team(&team);
    hold::refuse(change.tx(), &format!("create the project {}", new.name)).await?;
    let existing = optional(store::groups::find(change.tx(), &new.name).await)?;
    let group = match existing.filter(|it| it.team == team) {
        Some(group) => store::groups::lock(change, &group.id).await?,
        None => groups::create(change, caller, new).await?,
    };
    if store::compose::settings(change.tx(), &group.id).await?.is_some() {
        return Err(kit_http::ApiError::conflict(format!(
            "the project {0} exists: delete it first with `flynn compose -p {0} down --volumes`",
            group.name
        ))
        .into());
    }
    if definition.services.is_empty() {
        return Err(Error::field("definition", "has no services"));
    }
    store::compose::put(change, &group.id, &definition.settings).await?;
    let mut created = Members::new();
    for (name, saved) in &definition.services {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if !(1..=MAX_SERVICE_NAME).contains(&name.len()) || !name.chars().all(is_plain) {
            return Err(Error::field("definition", "has an invalid service name"));
        }
        let app = match definition.project == group.name {
            true => saved.app.clone(),
            false => compose_plan::app_name(&group.name, name),
        };
        let id = store::apps::id(&members::create(change, caller, &group, &app).await?)?;
        let names = membership::check_names(controller, change.tx(), &saved.names).await?;
        let app = membership::join(change, caller, &id, &group.id, &names).await?;
        let state = ServiceState {
            external_id: None,
            built: None,
            deployed: None,
            routes: BTreeSet::new(),
            restoring: None,
            stops_first: false,
            ..saved.state.clone()
        };
        let member =
            Member { name: name.clone(), group: group.id.clone(), id, app, state, database: None };
        member.save(change).await?;
        created.insert(name.clone(), member);
    }
    Ok((group, created))
}

/// Whether [`start`] needs the cluster's route lock. Its caller must take that before any other lock.
pub(super) fn has_routes(definition: &Definition) -> bool {
    let mut deployed = definition.services.values().filter_map(|it| it.state.deployed.as_ref());
    deployed.any(|it| !it.service.routes.is_empty())
}

/// Records the first revision, so that a rollback repeats the operation if it fails.
pub(crate) async fn start(
    controller: &Controller,
    change: &mut Change<'_>,
    (caller, author): (&Caller, &Author),
    group: &Group,
    definition: Definition,
    Start { origin, keeps_routes, adds_http_routes, only, mut warnings }: Start,
) -> Result<ComposeOperation> {
    let mut members = project::members(change.tx(), &group.id).await?;
    let mut target = set_deployed(change, &mut members, &definition, &mut warnings).await?;
    let own_domain = |app: &str| format!("{app}.{}", domain(controller));
    let renamed = definition.services.iter().filter(|_| !definition.domain.is_empty());
    let renamed = renamed.filter_map(|(name, saved)| {
        Some((saved.app.as_str(), own_domain(&members.get(name)?.app.name)))
    });
    let mut domains = DomainMove {
        old_suffix: format!(".{}", definition.domain),
        new_by_old_app: renamed.collect(),
        capacity: MAX_TARGET_MIB << 20,
    };
    let mut wanted = Vec::new();
    for (name, service) in &mut target.desired.services {
        let default = (!keeps_routes).then(|| own_domain(&service.app));
        domains.apply(service, default.as_deref())?;
        wanted.extend(std::mem::take(&mut service.routes).into_iter().map(|it| (name.clone(), it)));
    }
    // A path needs the route of its whole domain, and a port that the cluster chooses must not be a requested one.
    wanted.sort_by_key(|(_, route)| match route {
        Route::Http { path, .. } => path != "/",
        Route::Tcp { public_port, .. } | Route::Udp { public_port, .. } => public_port.is_none(),
    });
    for (name, route) in wanted {
        let member = members.get_mut(&name).ok_or(Error::NotFound)?;
        let may_add = adds_http_routes || !matches!(route, Route::Http { .. });
        match Box::pin(routes::claim(controller, change, caller, member, &route, may_add)).await {
            Ok(()) => target.desired.services.entry(name).or_default().routes.extend([route]),
            Err(error) => warn(&mut warnings, &name, error.message()),
        }
    }
    for member in members.values() {
        member.save(change).await?;
    }
    let mut settings = Settings { rollback_to: Some(1), ..definition.settings };
    if !keeps_routes {
        settings.domains.iter_mut().for_each(|it| it.domain.clear());
    }
    store::compose::put(change, &group.id, &settings).await?;
    let (action, delete) = (ComposeAction::Up, BTreeSet::new());
    let partial = only.map(|services| Partial { services, ..Partial::default() });
    // A warning has named each database that is missing.
    let order = Order {
        action,
        target: Target { partial, ..target.clone() },
        delete,
        pull: false,
        registry_auth: None,
        origin,
        overwrite: false,
        allow_detach: true,
        may_detach: BTreeSet::new(),
        accepts_internet_access: false,
        recopied: Default::default(),
        options: Default::default(),
    };
    let operation = super::enqueue(change, (caller, author), group, &order, warnings).await?;
    let revision = ComposeRevision {
        number: 1,
        author: operation.author.clone(),
        description: format!("Create from {}", order.origin),
        created_at: Timestamp(chrono::Utc::now()),
    };
    let releases = Vec::from_iter(members.values().filter_map(|it| it.app.release.clone()));
    store::compose::add_revision(change, &group.id, &revision, &target, &releases).await?;
    Ok(operation)
}

/// Gives a member without jobs the new variables of each pair of databases, wherever it has the old ones: in its schedules,
/// and in all texts and write-only values of `release`, which becomes its current one.
pub(crate) async fn replace_credentials(
    change: &mut Change<'_>,
    by: (&Caller, &Author),
    member: &mut Member,
    release: Option<ReleaseId>,
    databases: &[(Vars, Vars)],
) -> Result<()> {
    let before = match &release {
        Some(id) => store::releases::find_any(change.tx(), id.as_str()).await?,
        None => controller_api::Release::default(),
    };
    let mut release = before.clone();
    for (old, new) in databases {
        Box::pin(DatabaseSwitch::new(old, new).apply(change, &member.id, &mut release)).await?;
    }
    if before.id.is_none() || release == before && member.app.release == before.id {
        return Ok(());
    }
    super::deleted::set_release(change, by, member, release).await
}

/// Adds a warning, unless it is there already.
pub(super) fn warn(steps: &mut Vec<ComposeStep>, service: &str, text: &str) {
    let (service, text) = (service.to_owned(), text.to_owned());
    let step = ComposeStep { service, text, is_warning: true, ..ComposeStep::default() };
    if !steps.contains(&step) {
        steps.push(step);
    }
}

fn domain(controller: &Controller) -> String {
    controller.config().default_route_domain.clone().unwrap_or_default()
}

/// Gives each member its definition, with the image of its current release. Returns the services that are to run.
async fn set_deployed(
    change: &Change<'_>,
    members: &mut Members,
    definition: &Definition,
    warnings: &mut Vec<ComposeStep>,
) -> Result<Target> {
    let mut target = Target::default();
    for (name, member) in members {
        let (app, state) = (member.app.name.clone(), &mut member.state);
        if state.kind == ComposeServiceKind::Database {
            let provider = state.provider.clone().filter(|_| !state.is_orphan);
            let database =
                provider.map(|provider| (name.clone(), Database { app, provider, version: None }));
            target.desired.databases.extend(database);
            continue;
        }
        let release = releases::current_or_empty(change.tx(), &member.app).await?;
        let deployed = definition.services.get(name).and_then(|it| it.state.deployed.clone());
        let (Some(mut deployed), [artifact]) = (deployed, release.artifacts.as_slice()) else {
            warn(warnings, name, "It has no image, and is not started: run `flynn compose up`");
            continue;
        };
        if deployed.service.replicas > MAX_PROCESS_COUNT {
            let what = format!("has more than {MAX_PROCESS_COUNT} replicas of {name}");
            return Err(Error::field("definition", what));
        }
        (deployed.service.app, deployed.artifact) = (app, artifact.clone());
        if !state.is_orphan {
            target.desired.services.insert(name.clone(), deployed.service.clone());
            target.desired.volumes.extend(deployed.volumes.clone());
            target.artifacts.insert(name.clone(), artifact.clone());
        }
        state.deployed = Some(deployed);
    }
    set_order(&mut target.desired);
    Ok(target)
}

/// Puts each service after its dependencies. Those that do not run are dropped, and so are cycles, which definitions
/// from different revisions can form.
fn set_order(desired: &mut Desired) {
    let Desired { services, order, .. } = desired;
    let mut waiting = Vec::from_iter(services.keys().cloned());
    while !waiting.is_empty() {
        let is_ready =
            |name: &String| services[name].depends_on.keys().all(|it| !waiting.contains(it));
        let next = waiting.iter().position(is_ready).unwrap_or(0);
        let name = waiting.remove(next);
        if let Some(service) = services.get_mut(&name) {
            service.depends_on.retain(|it, _| order.contains(it));
        }
        order.push(name);
    }
}

/// Replaces the default domains of the former apps with those of the new ones.
struct DomainMove<'a> {
    /// The former cluster's domain, after a dot.
    old_suffix: String,
    new_by_old_app: BTreeMap<&'a str, String>,
    /// The bytes that are left for variables. A client chooses the old domains, which may be much shorter than the new ones.
    capacity: usize,
}

impl DomainMove<'_> {
    /// With `default`, that replaces the domains of all other routes, and the cluster chooses the public ports.
    fn apply(&mut self, service: &mut Service, default: Option<&str>) -> Result<()> {
        for Value::Text(text) | Value::Reference(text) in service.env.values_mut() {
            *text = self.replace_in(text)?;
        }
        for mut route in std::mem::take(&mut service.routes) {
            match &mut route {
                Route::Http { domain, .. } => {
                    let app = domain.strip_suffix(&self.old_suffix);
                    let new = app.and_then(|app| self.new_by_old_app.get(app));
                    if let Some(new) = new.map(String::as_str).or(default) {
                        new.clone_into(domain);
                    }
                }
                Route::Tcp { public_port, .. } | Route::Udp { public_port, .. } => {
                    *public_port = public_port.filter(|_| default.is_none());
                }
            }
            service.routes.insert(route);
        }
        Ok(())
    }

    /// It reads the text once, so a new domain is never replaced again. The longest name of an app matches.
    fn replace_in(&mut self, text: &str) -> Result<String> {
        let mut result = String::new();
        for piece in text.split_inclusive(&self.old_suffix) {
            let head = piece.strip_suffix(&self.old_suffix).unwrap_or_default();
            let found = (head.len().saturating_sub(MAX_APP_NAME)..head.len()).find_map(|start| {
                Some((head.get(..start)?, self.new_by_old_app.get(head.get(start..)?)?.as_str()))
            });
            let (kept, new) = found.unwrap_or((piece, ""));
            self.capacity = self.capacity.checked_sub(kept.len() + new.len()).ok_or_else(|| {
                let what = format!("has more than {MAX_TARGET_MIB} MiB of variables with the new domains: use a shorter project name");
                Error::field("definition", what)
            })?;
            result.extend([kept, new]);
        }
        Ok(result)
    }
}
