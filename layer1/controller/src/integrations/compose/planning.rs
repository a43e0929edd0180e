//! Compares a request with the cluster: it finds the target, narrows it to the selected services, and rehearses it.

use std::collections::BTreeMap;

use controller_api::{
    ComposeAction, ComposeGoal, ComposeMessage, ComposePlan, ComposeRequest, ComposeRevision,
    ComposeSelection, ComposeSource, NewGroup, REGISTRY_AUTH, Risk, Role,
};
use kit_ids::GroupId;
use kit_pg::GenericClient;
use sha2::{Digest as _, Sha256};

use super::project::{self, Members, Project};
use super::startup::{self, Requested};
use super::{MAX_ORIGIN, consents, copies, detached, rehearsal, selection, source, start};
use crate::apps::groups;
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::compose::operations::Order;
use crate::store::compose::{Settings, Target};

/// A request that has been compared with the cluster.
pub(super) struct Planned {
    pub(super) plan: ComposePlan,
    /// None if the caller sees no such group.
    pub(super) project: Option<Project>,
    pub(super) settings: Settings,
    /// None if the files were refused.
    pub(super) order: Option<Order>,
}

struct Planner<'a> {
    controller: &'a Controller,
    caller: &'a Caller,
    project: Option<Project>,
    members: Members,
    revisions: Vec<ComposeRevision>,
    settings: Settings,
    plan: ComposePlan,
    order: Order,
}

pub(super) async fn make_plan(
    controller: &Controller,
    caller: &Caller,
    name: String,
    mut request: ComposeRequest,
) -> Result<Planned> {
    let is_start = request.selection.as_ref().is_some_and(|it| it.goal == Some(ComposeGoal::Start));
    check_fields(&request, is_start)?;
    let requested = Requested::new(&request);
    let mut planner = Planner::load(controller, caller, name, &request, is_start).await?;
    let source = request.source.take();
    let contexts = source.as_ref().map(|it| it.contexts.clone()).unwrap_or_default();
    let large = source.as_ref().map(source::large_directories).unwrap_or_default();
    if let Some(source) = source
        && !planner.read_source(source, &request).await?
    {
        return Ok(planner.into_planned(false));
    }
    planner.select(request.selection.filter(|_| !is_start), requested).await?;
    if !planner.plan.refusals.is_empty() {
        planner.add_cluster_refusals().await?;
        return Ok(planner.into_planned(false));
    }
    if !is_start {
        planner.require_internet_access().await?;
        planner.compare_files().await?;
    }
    planner.rehearse().await?;
    assign_uploads(&mut planner.plan, &planner.order.target, &contexts, &large);
    Ok(planner.into_planned(true))
}

impl<'a> Planner<'a> {
    /// Checks the caller's rights, and reads the project. Only a request with files has no target afterwards.
    async fn load(
        controller: &'a Controller,
        caller: &'a Caller,
        name: String,
        request: &ComposeRequest,
        is_start: bool,
    ) -> Result<Self> {
        let client = controller.client().await?;
        let project = match request.action {
            ComposeAction::Up if !is_start => Project::find(&client, caller, &name).await?,
            ComposeAction::Up | ComposeAction::Rollback | ComposeAction::Down => {
                Some(Project::require(&client, caller, &name, Role::Deployer).await?)
            }
        };
        let team = request.source.as_ref().map(|it| it.team.clone()).unwrap_or_default();
        let new = NewGroup { name, team };
        let team = check_team(&client, caller, project.as_ref(), &new).await?;
        let stored = project.as_ref().and_then(|it| it.settings.clone());
        let plan = ComposePlan {
            project: new.name,
            team,
            is_new: stored.is_none(),
            running: project.as_ref().and_then(Project::running).map(|it| it.id.clone()),
            ..Default::default()
        };
        let mut planner = Self {
            controller,
            caller,
            project,
            members: Members::new(),
            revisions: Vec::new(),
            settings: stored.unwrap_or_else(new_settings),
            plan,
            order: new_order(request),
        };
        let Some(group) = planner.project.as_ref().map(|it| it.group.id.clone()) else {
            return Ok(planner);
        };
        planner.members = project::members(&client, &group).await?;
        planner.revisions = store::compose::revisions(&client, &group).await?;
        if request.action != ComposeAction::Down {
            planner.order.may_detach =
                store::compose::consenting(&client, &group, Risk::DetachData).await?;
        }
        if request.action == ComposeAction::Rollback {
            planner.read_revision(&client, &group, request.revision).await?;
        } else if let Some(selection) = request.selection.as_ref().filter(|_| is_start) {
            planner.order.target =
                start::target(&client, &group, &planner.members, &selection.services).await?;
        }
        Ok(planner)
    }

    async fn read_revision(
        &mut self,
        db: &impl GenericClient,
        group: &GroupId,
        requested: Option<u32>,
    ) -> Result<()> {
        let previous = self.revisions.get(1).map(|it| it.number);
        let number = requested.or(self.settings.rollback_to).or(previous);
        let number = number.ok_or_else(|| Error::invalid("the project has no earlier revision"))?;
        self.order.target =
            store::compose::revision(db, group, number).await?.ok_or_else(|| {
                Error::field("revision", format!("{number} does not exist, or is no longer kept"))
            })?;
        let target = &mut self.order.target;
        Box::pin(consents::restrict_revision(db, group, &self.plan.project, number, target))
            .await?;
        self.order.origin = format!("revision {number}");
        self.settings.rollback_to = Some(number);
        Ok(())
    }

    /// Returns whether the files have a target. If not, the plan has the refusals.
    async fn read_source(
        &mut self,
        source: ComposeSource,
        request: &ComposeRequest,
    ) -> Result<bool> {
        self.order.pull = source.pull;
        self.order.registry_auth = source.variables.get(REGISTRY_AUTH).cloned();
        self.order.origin = check::single_line(&source.origin, MAX_ORIGIN);
        let selection = request.selection.clone().unwrap_or_default();
        // `run`, `pull` and `build` do not deploy their files.
        if selection.goal.is_none() {
            self.settings.rollback_to = self.revisions.first().map(|it| it.number);
        }
        let options = compose_plan::Options {
            scale: request.scale.clone(),
            allowed_ports: request.allow_ports.clone(),
            overwrite: request.overwrite,
            ..Default::default()
        };
        let named = Vec::from_iter(selection.services);
        let Self { controller, members, settings, plan, .. } = self;
        let target = source::target(controller, members, (source, options), named, settings, plan);
        let Some(target) = target.await? else { return Ok(false) };
        self.order.target = target;
        Ok(true)
    }

    async fn select(
        &mut self,
        selection: Option<ComposeSelection>,
        requested: Requested,
    ) -> Result<()> {
        if !self.plan.refusals.is_empty() {
            return Ok(());
        }
        let client = self.controller.client().await?;
        if let Some(selection) = selection {
            selection::apply(&client, &self.members, selection, &mut self.order).await?;
        }
        requested.apply(&client, &self.members, &mut self.order, &mut self.plan).await
    }

    async fn require_internet_access(&mut self) -> Result<()> {
        let client = self.controller.client().await?;
        consents::require_internet_access(&client, &self.members, &self.order, &mut self.plan).await
    }

    /// Compares the project's files with their copies in volumes.
    async fn compare_files(&mut self) -> Result<()> {
        let Self { controller, members, order, plan, .. } = self;
        let client = controller.client().await?;
        detached::protect_files(&client, members, order, plan).await?;
        let target = &order.target;
        if target.is_images_only() {
            return Ok(());
        }
        let is_selected = |name: &str| target.includes(name) && !target.is_one_off(name);
        let volumes = copies::volumes(&client, members, &target.desired, is_selected).await?;
        drop(client);
        order.recopied = copies::plan(controller.hosts(), volumes, order, plan).await;
        Ok(())
    }

    async fn rehearse(&mut self) -> Result<()> {
        let Self { controller, caller, project, members, order, plan, .. } = self;
        // The definitions can be large, and the rehearsal reads them again.
        members.clear();
        let group = project.as_ref().map(|it| &it.group);
        rehearsal::rehearse(controller, caller, group, order, plan).await?;
        // The digest covers only what the plan shows: a new template's passwords differ from one request to the next.
        let risks = (&plan.detached, &plan.consents);
        let shown = (order.action, &plan.team, &plan.services, risks, &order.origin);
        let shown = serde_json::to_vec(&shown).map_err(|error| Error::internal(&error))?;
        plan.digest = hex::encode(Sha256::digest(shown));
        startup::list_awaited(order, plan);
        Ok(())
    }

    /// Rehearses a target that the planner has refused. Only the services without a refusal are complete enough for that.
    async fn add_cluster_refusals(&mut self) -> Result<()> {
        let Self { controller, caller, project, order, plan, .. } = self;
        let group = project.as_ref().map(|it| &it.group);
        let mut rehearsed = ComposePlan { refusals: Vec::new(), ..plan.clone() };
        rehearsal::rehearse(controller, caller, group, order, &mut rehearsed).await?;
        rehearsed.refusals.retain(|ComposeMessage { service, .. }| {
            let is_refused = plan.refusals.iter().any(|it| it.service == *service);
            service.is_empty() || !is_refused && order.target.desired.services.contains_key(service)
        });
        plan.refusals.extend(rehearsed.refusals);
        Ok(())
    }

    fn into_planned(self, is_accepted: bool) -> Planned {
        let Self { plan, project, settings, order, .. } = self;
        Planned { plan, project, settings, order: is_accepted.then_some(order) }
    }
}

/// Returns the team that the project has, or would get.
async fn check_team(
    db: &impl GenericClient,
    caller: &Caller,
    project: Option<&Project>,
    new: &NewGroup,
) -> Result<String> {
    let Some(project) = project else { return groups::check_create(db, caller, new).await };
    project.require_role(Role::Deployer)?;
    if !new.team.is_empty() && new.team != project.group.team {
        let what = format!("must be {:?}, the team of the project", project.group.team);
        return Err(Error::field("source.team", what));
    }
    Ok(project.group.team.clone())
}

fn new_settings() -> Settings {
    Settings {
        seed: hex::encode(rand::random::<[u8; 32]>()),
        seeded_at: chrono::Utc::now().timestamp(),
        ..Settings::default()
    }
}

fn new_order(request: &ComposeRequest) -> Order {
    Order {
        action: request.action,
        target: Target::default(),
        delete: request.delete.clone(),
        pull: false,
        registry_auth: None,
        origin: String::new(),
        overwrite: request.overwrite,
        allow_detach: request.accepts(Risk::DetachData),
        may_detach: Default::default(),
        accepts_internet_access: request.accepts(Risk::InternetAccess),
        recopied: Default::default(),
        options: Default::default(),
    }
}

/// A service that runs another one's build has no context, so the client must upload the other's. The rehearsal knows
/// only the digest of a large directory.
fn assign_uploads(
    plan: &mut ComposePlan,
    target: &Target,
    contexts: &BTreeMap<String, String>,
    large: &BTreeMap<String, String>,
) {
    for name in plan.uploads.iter_mut().filter(|name| !contexts.contains_key(name.as_str())) {
        let source = target.desired.services.get(name.as_str()).map(|it| &it.source);
        if let Some(compose_plan::Source::Build(build)) = source
            && let Some((builder, _)) = contexts.iter().find(|(_, digest)| **digest == build.digest)
        {
            name.clone_from(builder);
        } else if let Some((path, _)) = large.iter().find(|(_, digest)| *digest == name) {
            *name = format!("./{path}");
        }
    }
}

fn check_fields(request: &ComposeRequest, is_start: bool) -> Result<()> {
    let action = request.action;
    let selection = request.selection.clone();
    let until_started = request.until_started;
    let start =
        ComposeRequest { selection, until_started, ..ComposeRequest::new(ComposeAction::Up) };
    if is_start && *request != start {
        return Err(Error::field(
            "selection",
            "with the goal start requires up, and allows only until_started",
        ));
    }
    if !is_start && request.source.is_some() != (action == ComposeAction::Up) {
        return Err(Error::field("source", "is required for up, and applies to no other action"));
    }
    if request.revision.is_some() && action != ComposeAction::Rollback {
        return Err(Error::field("revision", format!("does not apply to {action}")));
    }
    let has_options = request.force_recreate
        || request.until_started
        || !request.scale.is_empty()
        || !request.allow_ports.is_empty();
    if has_options && action != ComposeAction::Up {
        let text = "force_recreate, scale, until_started and allow_ports apply only to up";
        return Err(Error::invalid(text));
    }
    if action == ComposeAction::Down && (request.overwrite || request.allow_detach) {
        return Err(Error::invalid("overwrite and allow_detach do not apply to down"));
    }
    let applies =
        |risk: &Risk| action != ComposeAction::Down && ComposeRequest::RISKS.contains(risk);
    if let Some(risk) = request.accept.iter().find(|risk| !applies(risk)) {
        return Err(Error::field(
            "accept",
            format!("has {risk}, which does not apply to {action}"),
        ));
    }
    Ok(())
}
