//! What a restore replaces: the existing apps and databases that correspond to those in the backup.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::resource_variables::url_variables;
use controller_api::{App, Resource, RestoreKind, Role};
use kit_ids::{AppId, GroupId};
use kit_pg::GenericClient;

use super::{Run, original};
use crate::apps::resources::operations;
use crate::apps::{protection, releases};
use crate::error::{Error, Result, optional};
use crate::identity::auth::Caller;
use crate::store;
use crate::store::change::Change;
use crate::store::restores::plan::Database;

/// It is empty for a copy.
#[derive(Default)]
pub(super) struct Scope {
    /// The IDs of the existing apps by their IDs in the backup.
    pub(super) targets: BTreeMap<AppId, AppId>,
    /// For each database of the plan, the resource that it replaces.
    pub(super) replaced: Vec<Option<Resource>>,
    /// The apps that are stopped for the switch, locked: the targets that change, and the other users of their data.
    pub(super) apps: BTreeMap<AppId, App>,
}

impl Run<'_> {
    /// The group of the project that is replaced.
    pub(super) fn group(&self) -> Option<GroupId> {
        let is_project = self.operation.request.kind == RestoreKind::Project;
        self.operation.progress.target.as_ref().filter(|_| is_project)?.parse().ok()
    }

    /// The value of [`Scope::targets`].
    pub(super) async fn existing(&self, db: &impl GenericClient) -> Result<BTreeMap<AppId, AppId>> {
        let progress = &self.operation.progress;
        let Some(target) = &progress.target else { return Ok(BTreeMap::new()) };
        if let Some(undone) = &progress.undone {
            let mut targets = BTreeMap::new();
            for id in &undone.targets {
                let found = optional(store::apps::find_id(db, id.as_str()).await)?;
                targets.extend(found.map(|found| (id.clone(), found)));
            }
            return Ok(targets);
        }
        let Some(group) = self.group() else {
            let app = store::apps::find_id(db, target).await?;
            return Ok(progress.plan.apps.iter().map(|it| (it.id.clone(), app.clone())).collect());
        };
        store::compose::settings(db, &group).await?.ok_or(Error::NotFound)?;
        let mut targets = BTreeMap::new();
        for (name, app, _) in store::compose::services(db, &group, false).await? {
            let saved = progress.plan.apps.iter().find(|it| it.service.as_ref() == Some(&name));
            targets.extend(saved.map(|saved| (saved.id.clone(), app)));
        }
        Ok(targets)
    }

    /// Takes the locks of a change to several apps, in the order of all other changes.
    pub(super) async fn scope(&self, change: &Change<'_>, caller: &Caller) -> Result<Scope> {
        let (db, plan) = (change.tx(), &self.operation.progress.plan);
        store::routes::lock(change).await?;
        if let Some(group) = self.group() {
            store::groups::lock(change, &group).await?;
        }
        let mut scope = Scope { targets: self.existing(db).await?, ..Scope::default() };
        let mut affected = BTreeSet::new();
        if self.operation.request.only.is_empty() {
            affected.extend(scope.targets.values().cloned());
        }
        for database in &plan.databases {
            let owner = database.owner.as_ref().filter(|_| database.entry.is_some());
            let (owner, mut replaced) = (self.target(&scope, owner)?, None);
            if let Some(owner) = &owner {
                replaced = self.counterpart(db, database, owner, &scope).await?;
            }
            if replaced.is_none() && owner.is_some() {
                affected.extend(
                    database.resource.apps.iter().filter_map(|it| scope.targets.get(it).cloned()),
                );
            }
            scope.replaced.push(replaced);
        }
        let mut volumes = Vec::from_iter(plan.volumes.iter().map(|it| &it.saved.volume));
        if let Some(undone) = &self.operation.progress.undone {
            scope
                .replaced
                .extend(original::check_unchanged(db, undone).await?.into_iter().map(Some));
            volumes.extend(&undone.volumes);
        }
        for old in scope.replaced.iter().flatten() {
            protection::data::check_resource_removal(db, old).await?;
            operations::refuse_busy(db, &store::rows::texts(old.id.as_slice())).await?;
            affected.extend(old.apps.iter().cloned());
        }
        for volume in volumes {
            let Some(owner) = self.target(&scope, volume.app.as_ref())? else { continue };
            for peer in store::volumes::shared::peers(db, &owner).await? {
                let release =
                    releases::current_or_empty(db, &store::apps::find(db, peer.as_str()).await?)
                        .await?;
                if release
                    .shared_volumes()
                    .any(|(_, it)| it.app == owner.as_str() && it.name == volume.name)
                {
                    affected.insert(peer);
                }
            }
            if store::volumes::persistent(db, Some(&owner))
                .await?
                .iter()
                .any(|it| it.move_target.is_some())
            {
                return Err(Error::invalid("the volumes are being moved: restore them afterwards"));
            }
            affected.insert(owner);
        }
        for id in affected {
            let app = store::apps::lock(change, &id).await?;
            let has_moved = scope.targets.values().any(|it| *it == id)
                && app.team_name() != self.operation.report.team;
            if has_moved || app.is_system() || !caller.can(&app, Role::Admin) {
                let hint = match self.operation.report.undoes {
                    Some(_) => "ask a cluster admin",
                    None => "omit --replace to restore a copy",
                };
                return Err(Error::invalid(format!(
                    "an app outside your control uses the data that would be replaced: {hint}"
                )));
            }
            scope.apps.insert(id, app);
        }
        Ok(scope)
    }

    /// The existing app that gets the data of an app in the backup. `None` if the restore creates one.
    fn target(&self, scope: &Scope, owner: Option<&AppId>) -> Result<Option<AppId>> {
        let (request, Some(owner)) = (&self.operation.request, owner) else { return Ok(None) };
        let target = scope.targets.get(owner).cloned();
        if target.is_none() && request.replace && !request.only.is_empty() {
            return Err(Error::invalid(
                "the service that had this data was deleted: omit --only to restore it too",
            ));
        }
        Ok(target)
    }

    /// The owner's database in the same variable, or else the same resource, or else its only one of that provider.
    /// A fork or an earlier restore may have replaced the one in the backup.
    async fn counterpart(
        &self,
        db: &impl GenericClient,
        database: &Database,
        owner: &AppId,
        scope: &Scope,
    ) -> Result<Option<Resource>> {
        let (plan, saved) = (&self.operation.progress.plan, &database.resource);
        let env = releases::current_or_empty(db, &store::apps::find(db, owner.as_str()).await?)
            .await?
            .env;
        let owned = store::resources::list_owned(
            db,
            saved.provider.as_ref(),
            Some(vec![owner.to_string()]),
        )
        .await?;
        let owned =
            owned.into_iter().filter(|it| it.owner.as_ref() == Some(owner)).map(|it| it.resource);
        let mut owned = Vec::from_iter(owned.filter(|it| it.apps.contains(owner)));
        owned.retain(|it| scope.replaced.iter().flatten().all(|taken| taken.id != it.id));
        let app = plan.apps.iter().find(|it| database.owner.as_ref() == Some(&it.id));
        let names = app.and_then(|it| it.release.as_ref()).map(|it| url_variables(&it.env, saved));
        let names = names.unwrap_or_default();
        let siblings = plan
            .databases
            .iter()
            .filter(|it| it.owner == database.owner && it.provider == database.provider);
        let is_only = siblings.count() == 1 && owned.len() == 1;
        let in_variable =
            owned.iter().find(|it| url_variables(&env, it).iter().any(|name| names.contains(name)));
        let same = owned.iter().find(|it| it.id == saved.id);
        // One in another variable is an unrelated database.
        let only = owned
            .first()
            .filter(|it| is_only && (names.is_empty() || url_variables(&env, it).is_empty()));
        Ok(in_variable.or(same).or(only).cloned())
    }
}
