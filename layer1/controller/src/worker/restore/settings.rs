//! The settings of a restored app besides its release and routes. Those with outside effects are applied only on request, and an
//! existing app loses none of its own. One that is refused is a warning, because the app works without it.

use controller_api::{App, Consent, MaintenanceUpdate, NewSchedule, RestoreSetting};
use kit_ids::AppId;
use timetable::MAX_SCHEDULES;

use super::switch::{Switch, own_meta};
use crate::apps::cron::settings;
use crate::apps::fields;
use crate::error::{Error, Result};
use crate::observability::drains;
use crate::store;
use crate::store::apps::Changes;
use crate::store::change::Change;
use crate::store::drains::Destination;
use crate::store::restores::plan::SavedApp;
use crate::store::schedules::{self, StoredSchedule};

impl Switch<'_> {
    pub(super) async fn apply_settings(
        &mut self,
        change: &mut Change<'_>,
        app: &App,
        saved: &SavedApp,
    ) -> Result<()> {
        let id = store::apps::id(app)?;
        if self.plan().project.is_some() && self.is_new(&id) {
            let (meta, strategy) = (Some(own_meta(&saved.app)), saved.app.strategy);
            fields::app_update(self.caller, app, meta.as_ref(), strategy)?;
            let changes =
                Changes { meta, strategy, deploy_timeout: Some(saved.app.deploy_timeout) };
            store::apps::update(change, &id, &changes).await?;
        }
        // An existing app may have had a consent removed since the backup.
        if self.is_new(&id) {
            for Consent { risk, subject, author, .. } in &saved.consents {
                store::consents::add(change, &id, *risk, subject, author).await?;
            }
        }
        self.add_schedules(change, (&id, &app.name), saved).await?;
        self.add_drains(change, (&id, &app.name), saved).await?;
        if self.origin() == controller_api::RestoreOrigin::Export {
            self.finish_import(change, &id, saved).await?;
        } else {
            for (name, policy) in saved.policies.iter().filter(|(_, it)| !it.is_empty()) {
                store::scaling::set_policy(change, &id, name, policy).await?;
            }
        }
        if saved.router_log && self.is_new(&id) {
            store::logs::set_router_log(change, &id, true).await?;
            store::routes::announce_app(change, &id).await?;
        }
        let enabled = saved.is_in_maintenance;
        if (enabled || saved.maintenance_page.is_some()) && self.is_new(&id) {
            let update = MaintenanceUpdate { enabled, page: saved.maintenance_page.clone() };
            store::maintenance::update(change, &id, &update).await?;
            if enabled {
                store::routes::announce_app(change, &id).await?;
                self.warn(format!(
                    "warning: {0} is in maintenance mode, as {1}. `flynn -a {0} maintenance off` ends it.",
                    app.name,
                    if self.origin().is_backup() { "in the backup" } else { "the original" }
                ));
            }
        }
        Ok(())
    }

    pub(super) fn copied(&self) -> &'static str {
        if self.origin().is_backup() { "restored" } else { "copied" }
    }

    async fn add_schedules(
        &mut self,
        change: &Change<'_>,
        (id, name): (&AppId, &str),
        saved: &SavedApp,
    ) -> Result<()> {
        let now = schedules::now(change.tx()).await?;
        let is_asked = self.wants(RestoreSetting::Schedules) && !self.stays_stopped();
        let current = schedules::of_app(change.tx(), id).await?;
        let (mut count, mut paused) = (current.len(), 0);
        for mut schedule in saved.schedules.clone() {
            self.rewrite(id, &mut schedule.command);
            if current.iter().any(|it| settings::is_same(&it.settings, &schedule)) {
                continue;
            }
            match settings::complete(
                NewSchedule { paused: schedule.paused || !is_asked, ..schedule.clone() },
                now,
            ) {
                Ok((new, next_at)) if count < MAX_SCHEDULES => {
                    let added = schedules::insert(change, id, &new, false, next_at).await?;
                    self.original.added_schedules.push(added.id);
                    (count, paused) =
                        (count + 1, paused + usize::from(new.paused != schedule.paused));
                }
                Ok(_) => self.warn(format!(
                    "A schedule is not restored, because {name} has {MAX_SCHEDULES}."
                )),
                Err(reason) => self.warn(format!("A schedule of {name} is not restored: {reason}")),
            }
        }
        // These came with the release.
        let is_copy = self.is_new(id) && !is_asked;
        for schedule in current.into_iter().filter(|it| is_copy && !it.is_paused) {
            schedules::update(change, &StoredSchedule { is_paused: true, ..schedule }).await?;
            paused += 1;
        }
        if paused > 0 && !self.wants(RestoreSetting::Schedules) {
            self.warn(format!(
                "warning: the {} schedules of {name} are paused without --with schedules. `flynn -a {name} cron resume` starts one.",
                self.copied()
            ));
        }
        Ok(())
    }

    async fn add_drains(
        &mut self,
        change: &mut Change<'_>,
        (id, name): (&AppId, &str),
        saved: &SavedApp,
    ) -> Result<()> {
        let current = store::drains::of_app(change.tx(), Some(id)).await?;
        for drain in &saved.drains {
            let url =
                drain.url.parse().map_err(|_| Error::invalid("the backup has an invalid drain"))?;
            let (format, headers, ca) =
                (drain.format.clone(), drain.headers.clone(), drain.ca.clone());
            let to = Destination { format, url, headers, ca, sink: None };
            if current.iter().any(|it| it.to.url == to.url) {
                continue;
            }
            if !self.wants(RestoreSetting::Drains) {
                self.warn(format!(
                    "warning: the drain {} is not {} without --with drains. `flynn -a {name} drain add` adds it.",
                    to.url,
                    self.copied()
                ));
                continue;
            }
            let savepoint = change.savepoint().await?;
            if let Err(error) = drains::insert(change, None, Some(id), &to).await {
                change.roll_back_to(savepoint).await?;
                self.warn(format!(
                    "warning: the drain {} is not {}: {}",
                    to.url,
                    self.copied(),
                    error.message()
                ));
            }
        }
        Ok(())
    }
}
