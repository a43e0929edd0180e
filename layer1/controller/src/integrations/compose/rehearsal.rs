//! Plans an order by making its changes in a transaction that is rolled back.
//!
//! The worker calls the same functions, so the plan reports what the cluster would refuse without a second copy of
//! its rules. Each change has a savepoint, and a refused one does not hide the refusals of the others.
//! The transaction takes no global lock, and is repeated if it collides with another one (`Change::rehearse`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use compose_plan::Service;
use controller_api::{
    ArtifactSource, ComposeAction, ComposeChange, ComposeChangeKind as Kind, ComposeDeletion,
    ComposePlan, ComposeServiceKind, Group, NewGroup, ResourceKind, Role,
};
use kit_http::{ApiError, ErrorCode};
use kit_ids::{ArtifactId, OperationId};

use super::difference::Difference;
use super::members::{in_order, outside};
use super::project::{self, Member, Members};
use super::release::{NewRelease, PROCESS_TYPE};
use super::routes::{self, Action};
use super::source::{self, message};
use super::{bases, databases, deletion, detached, layers, members};
use crate::apps::releases::Author;
use crate::apps::volumes::second_job;
use crate::apps::{groups, quotas};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::integrations::builds::{artifact, contexts};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Savepoint};
use crate::store::compose::Settings;
use crate::store::compose::operations::Order;

/// How long a rehearsal is repeated, and the longest pause between two attempts.
const RETRY_FOR: Duration = Duration::from_secs(20);
const MAX_PAUSE: Duration = Duration::from_millis(200);

struct Rehearsal<'a, 'c> {
    controller: &'a Controller,
    caller: &'a Caller,
    order: &'a Order,
    plan: &'a mut ComposePlan,
    change: Change<'c>,
    members: Members,
    changes: BTreeMap<String, (Kind, Vec<String>)>,
    /// The memory of the jobs that change, before and after.
    memory: (u64, u64),
}

/// Fills in the plan's services, uploads and deletable services, and adds to its refusals.
pub(super) async fn rehearse(
    controller: &Controller,
    caller: &Caller,
    group: Option<&Group>,
    order: &Order,
    plan: &mut ComposePlan,
) -> Result<()> {
    let mut client = controller.client().await?;
    let deadline = Instant::now() + RETRY_FOR;
    loop {
        let mut attempt = plan.clone();
        let result = {
            let (change, plan) = (Change::rehearse(&mut client).await?, &mut attempt);
            let (members, changes, memory) = Default::default();
            let mut rehearsal =
                Rehearsal { controller, caller, order, plan, change, members, changes, memory };
            let work = Box::pin(rehearsal.run(group.cloned()));
            store::audit_draft::scope(None, work).await
        };
        match result {
            Ok(()) => {
                *plan = attempt;
                return Ok(());
            }
            Err(Error::Api(error))
                if error.code == ErrorCode::ServiceUnavailable && Instant::now() < deadline => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(MAX_PAUSE.mul_f64(rand::random())).await;
    }
}

impl Rehearsal<'_, '_> {
    async fn run(&mut self, group: Option<Group>) -> Result<()> {
        // These locks are taken in the order of all other changes: group, apps.
        let group = match group {
            Some(group) => store::groups::lock(&self.change, &group.id).await?,
            None => {
                let new =
                    NewGroup { name: self.plan.project.clone(), team: self.plan.team.clone() };
                let savepoint = self.change.savepoint().await?;
                let created = groups::create(&self.change, self.caller, &new).await;
                let created = created.map_err(|error| match error {
                    Error::Api(error) if error.code == ErrorCode::ObjectExists => {
                        Error::invalid(format!(
                            "the name {:?} is in use in this cluster: choose another project name with -p",
                            new.name
                        ))
                    }
                    error @ (Error::NotFound | Error::Api(_)) => error,
                });
                let Some(group) = self.settle(savepoint, "", created).await? else { return Ok(()) };
                group
            }
        };
        self.plan.team.clone_from(&group.team);
        store::compose::put(&self.change, &group.id, &Settings::default()).await?;
        for member in &group.members {
            optional(store::apps::lock(&self.change, &member.app).await)?;
        }
        self.members = project::members(self.change.tx(), &group.id).await?;
        let order = self.order;
        let desired = &order.target.desired;
        for change in compose_plan::difference(&source::stored(&self.members), desired) {
            let kind = match change.action {
                compose_plan::Action::Create => Kind::Create,
                compose_plan::Action::Update => Kind::Update,
                compose_plan::Action::Remove => continue,
            };
            self.changes.insert(change.service, (kind, change.details));
        }
        self.stop().await?;
        if order.action != ComposeAction::Down {
            self.apps(&group).await?;
            self.databases(&group).await?;
            self.routes().await?;
            self.services().await?;
            self.quotas().await?;
        }
        self.list_changes();
        Ok(())
    }

    /// Turns an error into a refusal, and undoes the statements that led to it.
    async fn settle<T>(
        &mut self,
        savepoint: Savepoint,
        service: &str,
        result: Result<T>,
    ) -> Result<Option<T>> {
        if result.is_err() {
            self.change.roll_back_to(savepoint).await?;
        }
        self.check(service, result)
    }

    fn check<T>(&mut self, service: &str, result: Result<T>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(Error::Api(error))
                if matches!(error.code, ErrorCode::ServiceUnavailable | ErrorCode::Unknown) =>
            {
                Err(error.into())
            }
            Err(error) => {
                let refusal = message(service, error.message());
                if !self.plan.refusals.contains(&refusal) {
                    self.plan.refusals.push(refusal);
                }
                Ok(None)
            }
        }
    }

    fn note(&mut self, service: &str, kind: Kind, details: impl IntoIterator<Item = String>) {
        let (_, all) = self.changes.entry(service.to_owned()).or_insert((kind, Vec::new()));
        all.extend(details);
    }

    /// The services that do not run afterwards, and those that are deleted.
    async fn stop(&mut self) -> Result<()> {
        let (order, members) = (self.order, std::mem::take(&mut self.members));
        let desired = &order.target.desired;
        for (name, member) in outside(&order.target, &members) {
            self.change.give_way().await?;
            let is_running = member.is_scaled_up(self.change.tx()).await?;
            self.memory.0 += self.memory_of(member).await?;
            if desired.databases.contains_key(name) {
                continue;
            }
            let owns_used_volume = desired.volumes.values().any(|it| it.owner == *name);
            if !owns_used_volume {
                let data = deletion::data(self.change.tx(), member).await?;
                if order.delete.contains(name) {
                    let checked =
                        deletion::check(self.change.tx(), self.caller, &members, order, member);
                    let checked = checked.await;
                    self.check(name, checked)?;
                    self.note(name, Kind::Delete, data.clone());
                }
                self.plan.deletable.push(ComposeDeletion { service: name.clone(), data });
            }
            let leaves = order.action != ComposeAction::Down && !member.state.is_orphan;
            let is_job = member.state.kind == ComposeServiceKind::Job;
            if is_running || leaves || is_job && !member.state.is_stale {
                self.note(name, Kind::Stop, []);
            }
        }
        for name in &order.delete {
            if !self.plan.deletable.iter().any(|it| it.service == *name) {
                let text = match members.contains_key(name) {
                    true => "cannot delete it: the project still uses it or one of its volumes",
                    false => "cannot delete it: the project has no such service",
                };
                self.plan.refusals.push(message(name, text));
            }
        }
        self.members = members;
        Ok(())
    }

    async fn apps(&mut self, group: &Group) -> Result<()> {
        let (controller, caller, order) = (self.controller, self.caller, self.order);
        let desired = &order.target.desired;
        for name in members::names(desired) {
            let savepoint = self.change.savepoint().await?;
            let project = (group, &mut self.members);
            let ensured = members::ensure(&mut self.change, caller, project, desired, name).await;
            if self.settle(savepoint, name, ensured).await?.is_none() {
                self.members.remove(name);
            }
        }
        for only_remove in [true, false] {
            let touched = self.members.keys().filter(|name| order.target.touches(name));
            for name in Vec::from_iter(touched.cloned()) {
                let savepoint = self.change.savepoint().await?;
                let member = self.members.get_mut(&name).ok_or(Error::NotFound)?;
                let change = &mut self.change;
                let set =
                    members::set_names(controller, change, caller, member, desired, only_remove);
                let set = set.await;
                self.settle(savepoint, &name, set).await?;
            }
        }
        Ok(())
    }

    /// A service whose app is new may have a database already, because other services still use it.
    async fn databases(&mut self, group: &Group) -> Result<()> {
        let order = self.order;
        if order.target.desired.databases.is_empty() {
            return Ok(());
        }
        self.members = project::members(self.change.tx(), &group.id).await?;
        for (name, database) in &order.target.desired.databases {
            let member = self.members.get(name);
            let is_new = member.is_some_and(|it| it.database.is_none());
            if let Some(member) = member
                && let Some(text) = databases::loss(&self.members, member)
            {
                detached::report(order, self.plan, (name, &member.app.name), &text);
            }
            if is_new && order.action == ComposeAction::Up {
                let version = databases::new_version(self.change.tx(), database).await;
                self.check(name, version)?;
            }
        }
        Ok(())
    }

    async fn routes(&mut self) -> Result<()> {
        let (controller, caller, order) = (self.controller, self.caller, self.order);
        for mut route in routes::changes(self.change.tx(), &self.members, &order.target).await? {
            let (name, label) = (route.service.clone(), route.label());
            let (verb, is_wanted) = match route.action {
                Action::Add | Action::Take => ("add", true),
                Action::Update => ("update", true),
                Action::Remove | Action::Move => ("remove", false),
            };
            let savepoint = self.change.savepoint().await?;
            let applied =
                route.apply(controller, &mut self.change, caller, &mut self.members).await;
            // Only a route that was added since the check for conflicts violates a unique index.
            if matches!(&applied, Err(Error::Api(error)) if error.code == ErrorCode::ObjectExists) {
                let text = "the routes changed during the plan: try again";
                return Err(ApiError::service_unavailable(text).into());
            }
            let context = format!("cannot {verb} the route {label}");
            self.settle(savepoint, &name, applied.map_err(|it| it.within(&context))).await?;
            // The difference of the definitions already lists the routes that the file changes.
            let deployed = self.members.get(&name).and_then(|it| it.state.deployed.as_ref());
            let service = order.target.desired.services.get(&name);
            let is_listed = service
                .is_some_and(|new| deployed.is_none_or(|it| it.service.routes != new.routes));
            if !is_listed {
                let kind = if is_wanted || service.is_some() { Kind::Update } else { Kind::Stop };
                self.note(&name, kind, [format!("{verb} route {label}")]);
            }
        }
        Ok(())
    }

    async fn services(&mut self) -> Result<()> {
        let (order, members) = (self.order, std::mem::take(&mut self.members));
        let desired = &order.target.desired;
        let images = self.images(&members).await?;
        let mut deployed = BTreeSet::new();
        for (name, service) in in_order(desired) {
            if !order.target.includes(name) {
                continue;
            }
            let is_one_off = order.target.is_one_off(name);
            self.change.give_way().await?;
            let artifact = images.get(name).cloned();
            let Some(member) = members.get(name) else { continue };
            let db = self.change.tx();
            let difference =
                Difference::new(db, (&members, member), (order, service), artifact.as_ref())
                    .await?;
            let mut reasons = difference.reasons.clone();
            let restarts =
                service.depends_on.iter().any(|(it, how)| how.restart && deployed.contains(it));
            if service.once && order.action == ComposeAction::Up {
                let is_stale = member.state.is_stale || order.options.recreated.contains(name);
                let runs = difference.needs_release || is_stale || restarts;
                let is_listed = member.state.deployed.as_ref().is_none_or(|it| !it.service.once);
                reasons.extend((runs && !is_listed).then(|| "run again".to_owned()));
            } else if restarts && !service.once && !difference.needs_release {
                reasons.push("restart after a dependency".to_owned());
            }
            if difference.needs_deployment() || !reasons.is_empty() {
                let is_unexplained = reasons.is_empty() && !self.changes.contains_key(name);
                let has_new_image = replaces_image(member, service, artifact.as_ref());
                if is_unexplained || (difference.needs_release && has_new_image) {
                    reasons.push(match artifact {
                        Some(_) => "deploy another image of the same source".to_owned(),
                        None => "pull or build the image again".to_owned(),
                    });
                }
                self.note(name, Kind::Update, reasons);
            }
            let mut release = difference.current.clone();
            if difference.needs_release {
                deployed.extend((!is_one_off).then(|| name.clone()));
                // The release refers to the volumes' owners, whose refusals are reported already.
                let mut owners = super::difference::volumes(desired, service).into_values();
                if owners.any(|it| {
                    desired.services.contains_key(&it.owner) && !members.contains_key(&it.owner)
                }) {
                    continue;
                }
                let (members, difference, artifact) = (&members, &difference, None);
                let new = NewRelease { members, member, desired, service, difference, artifact };
                let savepoint = self.change.savepoint().await?;
                let by = (&OperationId::random(), &Author::default());
                let created = new.create(&mut self.change, self.caller, by).await;
                let created = self.settle(savepoint, name, created).await?;
                if is_one_off {
                    continue;
                }
                if let Some(created) = &created {
                    for text in detached::find(self.change.tx(), &new, created).await? {
                        detached::report(order, self.plan, (name, &member.app.name), &text);
                    }
                }
                release = created.unwrap_or_default();
            }
            let replicas = member.state.deployed.as_ref().map_or(0, |it| it.service.replicas);
            let [before, after] = [difference.jobs_now.max(replicas), difference.jobs]
                .map(|jobs| BTreeMap::from([(PROCESS_TYPE.to_owned(), jobs)]));
            let allowed =
                second_job::check_scale(self.change.tx(), &member.app, &release, &before, &after)
                    .await;
            self.check(name, allowed)?;
            if !difference.kept.is_empty() {
                self.note(name, Kind::Unchanged, difference.kept.clone());
            }
            self.memory.0 += self.memory_of(member).await?;
            let limits = release.processes.get(PROCESS_TYPE).map(|it| &it.resources);
            let limit = limits.and_then(|it| it.get(ResourceKind::Memory).limit).unwrap_or(0);
            let needed = limit.unsigned_abs().saturating_mul(difference.jobs.into());
            self.memory.1 = self.memory.1.saturating_add(needed);
        }
        self.members = members;
        Ok(())
    }

    /// The images that exist already, by service.
    async fn images(&mut self, members: &Members) -> Result<BTreeMap<String, ArtifactId>> {
        let order = self.order;
        if order.target.only_starts() {
            return Ok(order.target.artifacts.clone());
        }
        let mut images = BTreeMap::new();
        let mut sources = Vec::new();
        for (name, service) in order.target.desired.build_order() {
            if order.target.includes(name) {
                self.change.give_way().await?;
                let mut image = self.image(members, name, service, &images, &mut sources).await?;
                if let Some((id, member)) = image.clone().zip(members.get(name)) {
                    let db = self.change.tx();
                    image = Some(members::prefer_deployed(db, member, service, id).await?);
                }
                let image = self.with_directories(members, name, service, image).await?;
                images.extend(image.map(|id| (name.clone(), id)));
            }
        }
        Ok(images)
    }

    /// The service's image, if it exists. `sources` are those that earlier services will pull or build.
    async fn image(
        &mut self,
        members: &Members,
        name: &str,
        service: &Service,
        images: &BTreeMap<String, ArtifactId>,
        sources: &mut Vec<ArtifactSource>,
    ) -> Result<Option<ArtifactId>> {
        let (db, source) = (self.change.tx(), members::image_source(service));
        if let Some(id) = self.order.target.artifacts.get(name) {
            if optional(store::artifacts::find(db, id).await)?.is_none() {
                let text =
                    "its image was deleted: run `flynn compose up` with that revision's files";
                self.plan.refusals.push(message(name, text));
            }
            return Ok(Some(id.clone()));
        }
        let existing = match bases::resolve(&self.order.target, members, service, images) {
            Ok(Some(bases)) => members::existing_image(db, members, name, &source, &bases).await?,
            Ok(None) => None,
            Err(text) => {
                self.plan.refusals.push(message(name, text));
                return Ok(None);
            }
        };
        if existing.is_some() && !self.order.pull {
            return Ok(existing);
        }
        if sources.contains(&source) || self.check(name, artifact::check(&source))?.is_none() {
            return Ok(None);
        }
        if let ArtifactSource::Context { digest, .. } = &source {
            self.require_context(name, digest, name).await?;
        }
        sources.push(source);
        Ok(None)
    }

    /// The image, unless the operation will change its directories.
    async fn with_directories(
        &mut self,
        members: &Members,
        name: &str,
        service: &Service,
        image: Option<ArtifactId>,
    ) -> Result<Option<ArtifactId>> {
        if let Some(id) = &image {
            let found = optional(store::artifacts::find(self.change.tx(), id).await)?;
            if found.is_none_or(|it| layers::is_complete(&it, service)) {
                return Ok(image);
            }
        }
        let mut missing = layers::wanted(service);
        if !missing.is_empty() {
            let existing = layers::existing(self.change.tx(), &self.order.target, members).await?;
            missing.retain(|it| !existing.contains_key(*it));
        }
        for digest in missing.into_iter().map(layers::digest) {
            self.require_context(name, &digest, &digest).await?;
        }
        Ok(None)
    }

    async fn require_context(&mut self, service: &str, digest: &str, upload: &str) -> Result<()> {
        let team = &self.plan.team;
        if self.caller.rights.role_on_team(team) < Some(Role::Deployer) {
            let text = format!("a build requires the role deployer on team {team:?}");
            self.plan.refusals.push(message(service, text));
        } else if !contexts::exists(self.change.tx(), team, digest).await?
            && self.plan.uploads.iter().all(|it| it != upload)
        {
            self.plan.uploads.push(upload.to_owned());
        }
        Ok(())
    }

    async fn memory_of(&self, member: &Member) -> Result<u64> {
        Ok(quotas::memory_of(&self.change, &member.id).await?.unwrap_or(0))
    }

    async fn quotas(&mut self) -> Result<()> {
        let (caller, order, mut databases) = (self.caller, self.order, 0);
        for name in order.target.desired.databases.keys() {
            if let Some(member) = self.members.get(name).filter(|it| it.database.is_none()) {
                let allowed = caller.require(&member.app, Role::Admin);
                self.check(name, allowed.map_err(|it| it.within("cannot create its database")))?;
                databases += 1;
            }
        }
        let Some(app) = self.members.values().next().map(|it| it.id.clone()) else { return Ok(()) };
        let memory = self.memory.1.saturating_sub(self.memory.0);
        for refusal in quotas::check_planned(self.change.tx(), &app, memory, databases).await? {
            self.check("", Err::<(), _>(refusal))?;
        }
        Ok(())
    }

    fn list_changes(&mut self) {
        let desired = &self.order.target.desired;
        let wanted = Vec::from_iter(members::names(desired).cloned());
        let others = self.changes.keys().filter(|name| !wanted.contains(name)).cloned();
        for service in Vec::from_iter(wanted.iter().cloned().chain(others)) {
            if !self.order.target.includes(&service) {
                continue;
            }
            let (kind, details) =
                self.changes.remove(&service).unwrap_or((Kind::Unchanged, Vec::new()));
            let app = (self.members.get(&service).map(|it| &it.app.name))
                .or_else(|| desired.services.get(&service).map(|it| &it.app))
                .or_else(|| desired.databases.get(&service).map(|it| &it.app));
            let app = app.cloned().unwrap_or_default();
            self.plan.services.push(ComposeChange { service, app, kind, details });
        }
    }
}

/// Whether a service gets another image although its definition names the same one, as after `compose pull`.
fn replaces_image(member: &Member, service: &Service, artifact: Option<&ArtifactId>) -> bool {
    member.state.deployed.as_ref().is_some_and(|deployed| {
        artifact != Some(&deployed.artifact)
            && members::image_source(&deployed.service) == members::image_source(service)
            && layers::wanted(&deployed.service) == layers::wanted(service)
    })
}
