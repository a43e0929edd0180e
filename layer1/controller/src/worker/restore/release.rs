//! The releases of the switch: those of the backup, or the current ones, with the variables of the new databases.

use std::collections::BTreeMap;

use controller_api::write_only::{self, Values};
use controller_api::{
    App, Release, Resource, Variable, references, resource_variables, service_name,
};
use kit_ids::AppId;

use super::switch::Switch;
use crate::apps::releases::{self, Starter};
use crate::apps::services;
use crate::apps::switch::{self, DatabaseSwitch, Places, Replacement};
use crate::apps::variables;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;
use crate::store::compose::Settings;
use crate::store::restores::plan::SavedApp;
use crate::worker::operation::edits;
use crate::worker::runner::{message, warning};

impl Switch<'_> {
    /// With `saved`, the app gets the release that it had in the backup.
    pub(super) async fn switch_release(
        &mut self,
        change: &mut Change<'_>,
        app: &App,
        saved: Option<&SavedApp>,
    ) -> Result<()> {
        let (id, current) =
            (store::apps::id(app)?, releases::current_or_empty(change.tx(), app).await?);
        let attached = store::resources::of_app(change.tx(), &id).await?;
        let release = match saved.and_then(|it| Some((it, it.release.clone()?))) {
            Some((saved, release)) => {
                let mut release = self.adapt(change, app, (saved, release), &attached).await?;
                self.attach_described(&id, &mut release, &attached);
                self.keep_newer_databases(app, &mut release, &current, &attached);
                variables::uses::forget_overwritten(change, &id, &release, &current).await?;
                self.share_variables(change, app, saved, &release).await?;
                // The app's own schedules stay, so they need the new credentials too.
                for (switch, _) in self.switches(&id) {
                    let warnings = switch.complete(change, &id, &release).await?;
                    self.messages.extend(warnings.iter().map(warning));
                }
                release
            }
            None => Box::pin(self.follow(change, &id, current.clone(), &attached)).await?,
        };
        // A lost host may still run a job of the current release with its volume. With a new release, the scheduler
        // stops that job when the host returns, instead of choosing between two equal ones.
        if release == current && !self.original.is_recovery {
            return Ok(());
        }
        let release = Release { id: None, app_id: Some(id.clone()), ..release };
        let what = if saved.is_some() { "Restore" } else { "Restore data from" };
        let description = match self.origin().is_backup() {
            true => Some(format!("{what} the backup of {}", self.operation.report.from)),
            false => self.describe().map(|(description, _)| description),
        };
        let (caller, author) = (self.caller, self.author());
        let created =
            releases::create_described(change, caller, &id, release, &author, description).await;
        let verb = if self.origin().is_backup() { "restore" } else { "create" };
        let created =
            created.map_err(|error| error.within(&format!("cannot {verb} {}", app.name)))?;
        // The app may have been stopped already, so its counts before that apply.
        if let Some((saved, stopped)) = saved.zip(self.stopped.iter().find(|it| it.app == id)) {
            let mut counts = saved.processes.clone();
            counts.extend(stopped.processes.clone().into_iter().filter(|(_, count)| *count > 0));
            crate::apps::deployments::routed::check_routed_types(
                change.tx(),
                app,
                &created,
                &counts,
            )
            .await?;
        }
        self.messages.push(message(
            format!("Released {} of {}.", created.label(), app.name),
            false,
            None,
        ));
        releases::make_current(change, Starter::Caller(self.caller), app, &created).await
    }

    /// From the databases that the app has to its new ones, each with its index in the plan.
    fn switches(&self, app: &AppId) -> Vec<(DatabaseSwitch, usize)> {
        let mut switches = Vec::new();
        for (index, database) in self.plan().databases.iter().enumerate() {
            let Some(new) = self.new[index].as_ref().filter(|it| it.apps.contains(app)) else {
                continue;
            };
            let old = self.scope.replaced[index].as_ref().unwrap_or(&database.resource);
            let switch = DatabaseSwitch::new(&old.env, &new.env);
            switches.push((switch.with_readers(database.readers.clone()), index));
        }
        switches
    }

    /// Sets the variables of the databases that have no original. Only the named ones replace what the release has.
    fn attach_described(&self, app: &AppId, release: &mut Release, attached: &[Resource]) {
        let pairs = self.plan().databases.iter().zip(&self.new);
        let pairs = pairs.filter_map(|(database, new)| Some((database, new.as_ref()?)));
        let pairs = pairs.filter(|(it, new)| it.resource.env.is_empty() && new.apps.contains(app));
        for (database, new) in pairs.clone() {
            let url = new.env.iter().find(|(name, _)| name.ends_with("_URL"));
            let Some((_, url)) = url else { continue };
            release.env.extend(database.variables.iter().map(|name| (name.clone(), url.clone())));
        }
        for (database, new) in pairs {
            let (alias, added) =
                resource_variables::for_app(&release.env, &database.provider, new, None, attached);
            if alias.is_none() || database.variables.is_empty() {
                for (name, value) in added {
                    release.env.entry(name).or_insert(value);
                }
            }
        }
    }

    /// The databases that were added after the backup stay attached, so they keep their variables.
    fn keep_newer_databases(
        &mut self,
        app: &App,
        release: &mut Release,
        current: &Release,
        attached: &[Resource],
    ) {
        let saved = self.plan().databases.iter().map(|it| &it.resource);
        let known = Vec::from_iter(saved.chain(self.new.iter().flatten()).map(|it| it.id.clone()));
        for newer in attached.iter().filter(|it| !known.contains(&it.id)) {
            let mut others = current.env.clone();
            let staying = Vec::from_iter(attached.iter().filter(|it| it.id != newer.id).cloned());
            resource_variables::remove(&mut others, newer, &staying);
            let mut taken = Vec::new();
            for (name, value) in current.env.iter().filter(|(name, _)| !others.contains_key(*name))
            {
                if release.env.entry(name.clone()).or_insert_with(|| value.clone()).as_str()
                    != value.as_str()
                {
                    taken.push(name.as_str());
                }
            }
            if let Some(id) = newer.id.as_ref().filter(|_| !taken.is_empty()) {
                self.warn(format!(
                    "warning: {} keeps resource {id}, which is newer than the backup, but the backup's values replace {}. \
                     `flynn resource attach --as NAME` gives it another variable.",
                    app.name,
                    taken.join(", ")
                ));
            }
        }
    }

    /// A variable that was rewritten must not get the shared value again, which belongs to the original.
    async fn share_variables(
        &mut self,
        change: &Change<'_>,
        app: &App,
        saved: &SavedApp,
        release: &Release,
    ) -> Result<()> {
        let (id, Some(before)) = (store::apps::id(app)?, &saved.release) else { return Ok(()) };
        let before = filled(before, &saved.write_only)?.env;
        let after =
            filled(release, &variables::write_only::save(change.tx(), app, release).await?)?.env;
        let shared = store::variables::of_team(change.tx(), app.team_name()).await?;
        for (name, variable) in &saved.shared {
            let found = shared.values().find(|it| it.id == *variable);
            let Some(found) = found.filter(|_| before.get(name) == after.get(name)) else {
                store::variables::delete_use(change, &id, name).await?;
                self.warn(format!("{name} of {} no longer refers to a shared variable.", app.name));
                continue;
            };
            let is_current = after.get(name) == Some(&found.value);
            if !is_current {
                self.warn(format!(
                    "warning: {name} of {} has the {} value of a shared variable that has changed since. \
                     `flynn env shared deploy` updates it.",
                    app.name,
                    if self.origin().is_backup() { "backup's" } else { "original's" }
                ));
            }
            let placeholder = release
                .env
                .get(name)
                .filter(|_| is_current && found.write_only)
                .map(String::as_str);
            store::variables::put_use(change, &id, name, variable, placeholder).await?;
        }
        Ok(())
    }

    /// The next `up` of a new project expands its template with these values again.
    pub(super) fn switch_template_values(&mut self, settings: &mut Settings) {
        let mut replacements = vec![self.renamed_services()];
        let mut foreign = Vec::new();
        for (database, new) in self.plan().databases.iter().zip(&self.new) {
            let old = &database.resource.env;
            match new {
                Some(new) => {
                    let switch = DatabaseSwitch::new(old, &new.env);
                    replacements.push(switch.with_readers(database.readers.clone()).exact());
                }
                None => foreign.extend(switch::markers(old)),
            }
        }
        for values in [&mut settings.template_overrides, &mut settings.template_variables] {
            let is_foreign = |value: &str| foreign.iter().any(|it| value.contains(it.as_str()));
            for (name, _) in values.extract_if(.., |_, value| is_foreign(value)) {
                self.warn(format!(
                    "warning: the template variable {name} is not {}, because it has the credentials of another database",
                    self.copied()
                ));
            }
            for value in values.values_mut() {
                for replacement in &replacements {
                    replacement.in_text(value);
                }
            }
        }
    }

    /// From the services of the apps in the backup to those of their copies.
    fn renamed_services(&self) -> Replacement {
        let mut pairs = BTreeMap::new();
        for saved in &self.plan().apps {
            let id = self.scope.targets.get(&saved.id).filter(|id| self.is_new(id));
            let Some((copy, release)) =
                id.and_then(|id| self.scope.apps.get(id)).zip(saved.release.as_ref())
            else {
                continue;
            };
            // Jobs can also register themselves under the name of their app or process type.
            pairs.insert(saved.app.name.clone(), copy.name.clone());
            let of_types = release.processes.keys().map(|it| service_name(&saved.app.name, it));
            for old in services::named_by(release).into_keys().map(str::to_owned).chain(of_types) {
                let mut new = old.clone();
                services::rename(&mut new, &saved.app, &copy.name);
                pairs.insert(old, new);
            }
        }
        Replacement::of_services(pairs)
    }

    /// The current release with the new databases in the place of the replaced ones.
    async fn follow(
        &mut self,
        change: &Change<'_>,
        app: &AppId,
        mut release: Release,
        attached: &[Resource],
    ) -> Result<Release> {
        for (switch, index) in self.switches(app) {
            let warnings = switch.apply(change, app, &mut release).await?;
            self.messages.extend(warnings.iter().map(warning));
            let (None, Some(new)) = (&self.scope.replaced[index], &self.new[index]) else {
                continue;
            };
            let places = Places::of_release(change.tx(), app, release.clone()).await?;
            if places.containing(&switch::markers(&new.env)).is_empty() {
                let provider = self.plan().databases[index].provider.as_str();
                let note = edits::attach(&mut release, (provider, new), None, attached);
                self.messages
                    .extend(note.map(|(text, is_warning)| message(text, is_warning, None)));
            }
        }
        Ok(release)
    }

    /// The release of the backup, as one of this app.
    async fn adapt(
        &mut self,
        change: &Change<'_>,
        app: &App,
        (saved, release): (&SavedApp, Release),
        attached: &[Resource],
    ) -> Result<Release> {
        let id = store::apps::id(app)?;
        let mut places = Places { release, values: saved.write_only.clone(), ..Places::default() };
        let services = self.renamed_services();
        places.edit(|text| services.in_text(text));
        self.replacements.push((id.clone(), services));
        for (database, new) in self.plan().databases.iter().zip(self.new.clone()) {
            let old = &database.resource;
            if old.env.is_empty() {
                continue;
            }
            // Only attached apps get a password. One that is not restored may have another one by now.
            let new = new.filter(|it| it.apps.contains(&id));
            let new = new.as_ref().or(attached.iter().find(|it| it.id == old.id));
            if new.is_none() && !places.containing(&switch::markers(&old.env)).is_empty() {
                let unset = unset_database(&mut places.release, &places.values, old, attached)?;
                let list = if unset.is_empty() {
                    ".".to_owned()
                } else {
                    format!(": {}", unset.join(", "))
                };
                self.warn(format!(
                    "warning: {} lacks the variables of a {} database that is not {} or not attached to it{list}",
                    app.name,
                    database.provider,
                    self.copied()
                ));
            }
            // A copy must not reach the original's data, so without a new database the passwords are erased.
            let switch =
                DatabaseSwitch::new(&old.env, &new.map(|it| it.env.clone()).unwrap_or_default());
            let switch = switch.with_readers(database.readers.clone().map(|it| new.and(it)));
            self.replacements.push((id.clone(), switch.edit(&mut places, attached)));
            self.messages.extend(switch.warnings(&app.name, &places).iter().map(warning));
        }
        if self.origin() == controller_api::RestoreOrigin::Export {
            self.complete_variables(saved, &mut places.release);
        }
        let Places { release, mut values, .. } = places;
        let used = write_only::release_ids(&release);
        values.retain(|id, _| used.contains(id));
        let mut release = variables::write_only::restore(change, app, &release, &values).await?;
        for image in &release.artifacts {
            store::artifacts::add_owner(change, image, &id).await?;
        }
        for process in release.processes.values_mut() {
            services::rename_all(process, &saved.app, &app.name);
            for volume in &mut process.volumes {
                let owner = self.scope.targets.iter().find(|(old, _)| old.as_str() == volume.app);
                if let Some((_, owner)) = owner {
                    volume.app = owner.to_string();
                }
            }
        }
        if self.plan().project.is_none() && self.is_new(&id) {
            for at in release.detach_foreign_volumes() {
                self.warn(format!(
                    "{at} was another app's shared volume: {} gets an empty one there.",
                    app.name
                ));
            }
        }
        Ok(release)
    }
}

fn filled(release: &Release, values: &Values) -> Result<Release> {
    write_only::filled(release, values).map_err(|error| Error::invalid(error.to_string()))
}

/// A copy must not connect to the original's database, so this also unsets the variables with an edited URL.
fn unset_database(
    release: &mut Release,
    values: &Values,
    database: &Resource,
    attached: &[Resource],
) -> Result<Vec<String>> {
    let before = release.clone();
    edits::detach(release, database, attached);
    let markers = switch::markers(&database.env);
    let plain = filled(release, values)?;
    for (variable, value) in Variable::all(&plain) {
        if markers.iter().any(|marker| value.contains(marker.as_str())) {
            variable.set(release, None);
            references::remove(release, &variable);
        }
    }
    references::unset_dangling(release);
    let variables = Variable::all(&before).map(|(variable, _)| variable);
    Ok(variables.filter(|it| it.get(release).is_none()).map(|it| it.to_string()).collect())
}
