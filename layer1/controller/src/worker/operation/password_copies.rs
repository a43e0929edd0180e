//! The copies of a database's credentials outside its attached apps: which of them an operation updates, and how it
//! reports the others.

use controller_api::resource_variables;
use kit_ids::AppId;
use kit_pg::GenericClient;

use super::{Failure, Next, Run, Step, message};
use crate::apps::resources::copies::{self, Found};
use crate::apps::resources::logins;
use crate::apps::switch::{self, Replacement};
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;
use crate::store::operations::Target;
use crate::worker::runner::{self, Operation};

impl<O: Operation> runner::Run<'_, O> {
    /// Names the places that still have a database that the operation has replaced or removed, as far as its author can
    /// see them. `team` is the operation's own.
    pub(in crate::worker) async fn report_copies(
        &mut self,
        db: &impl GenericClient,
        markers: &[String],
        team: &str,
        state: &str,
    ) {
        let search = async {
            let caller = self.operation.author().0.caller(db).await?;
            copies::find(db, caller.as_ref(), markers, &[]).await
        };
        let all = match Box::pin(search).await {
            Ok(all) => all,
            Err(error) => {
                return self
                    .warn(format!("Cannot search for copies of its URL: {}", error.message()));
            }
        };
        for found in all.iter().filter(|it| it.is_visible) {
            let holder = &found.holder;
            let text = match &holder.app {
                Some(app) => format!("{app} still {state}, in {}.", holder.places.join(", ")),
                None => format!("A shared variable still {state}, in {}.", found.name_for(team)),
            };
            self.add(message(text, true, found.app.as_ref()));
        }
    }
}

impl Run<'_> {
    /// The step after a rotation or a move. It reads the data of all teams, so its failure does not keep the attached
    /// apps from following. The apps that it selects are deployed in the next steps.
    pub(super) async fn settle_copies(&mut self) -> Step {
        self.operation.progress.has_unsettled_copies = false;
        let mut found = match self.find_copies().await.map_err(Failure::from) {
            Ok(found) => found,
            Err(temporary @ Failure::Temporary(..)) => return Err(temporary),
            Err(Failure::Final(cause)) => {
                self.leave_behind(
                    format!(
                        "No copy of the old {} was found or updated: {cause}",
                        self.old_value()
                    ),
                    None,
                );
                Vec::new()
            }
        };
        // An app is locked before its team's variables.
        found.sort_by_key(|found| found.app.is_none());
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        let replacement = self.database_switch(change.tx()).await?.ok_or(Error::NotFound)?.exact();
        let own = store::apps::find_any(change.tx(), self.operation.report.app.as_str()).await?;
        let old = self.old_value();
        let mut hidden = 0;
        for found in found {
            let name = found.name_for(own.team_name());
            // Unlike a new password, a new host name gives nobody access, so the request need not name the copies.
            if found.is_selected(&self.operation.request)
                || self.is_move() && found.holder.updatable
            {
                self.update_copies(&change, &replacement, &found).await?;
                self.add(message(format!("Updating {name}."), false, found.app.as_ref()));
            } else if found.is_visible {
                let how = if found.app.is_some() { "there" } else { "with `flynn env shared set`" };
                let text = format!(
                    "The old {old} is still in {name}. If it should have access, set the new one {how}."
                );
                self.leave_behind(text, found.app.as_ref());
            } else {
                hidden += 1;
            }
        }
        if hidden > 0 {
            let text =
                format!("The old {old} is also in {hidden} app(s) or team(s) that you cannot see.");
            self.leave_behind(text, None);
        }
        Ok(self.commit(change, Next::Continue).await?)
    }

    fn old_value(&self) -> &'static str {
        if self.is_move() { "host name" } else { "password" }
    }

    fn leave_behind(&mut self, text: String, app: Option<&AppId>) {
        self.add(message(text, true, app));
        if !self.is_move() {
            self.operation.progress.error = Some(copies::LEFT_BEHIND.to_owned());
        }
    }

    async fn find_copies(&mut self) -> Result<Vec<Found>> {
        let current = self.resource(&self.worker.client().await?).await?.resource;
        let before = self.operation.progress.before.clone().ok_or(Error::NotFound)?;
        let mut markers = resource_variables::passwords([&before.env]);
        if self.is_move() {
            markers.extend(switch::reader_name(&before.env));
        } else {
            // A provider derives the read-only password from the one that it is given.
            let controller = self.controller();
            let reader = |resource| logins::reader_password(controller, resource);
            match tokio::try_join!(reader(&before), reader(&current)) {
                Ok(readers) => self.operation.progress.readers = readers.into(),
                Err(error) => {
                    let cause = error.message();
                    self.warn(format!(
                        "If the database has a read-only login, its URL was not updated: {cause}"
                    ));
                }
            }
            markers.extend(self.operation.progress.readers[0].clone());
        }
        let client = self.worker.client().await?;
        let caller = self.operation.principal.caller(&client).await?;
        copies::find(&client, caller.as_ref(), &markers, &current.apps).await
    }

    async fn update_copies(
        &mut self,
        change: &Change<'_>,
        replacement: &Replacement,
        found: &Found,
    ) -> Result<()> {
        let Some(app) = &found.app else {
            let team = &found.holder.team;
            store::variables::lock_team(change, team).await?;
            for (name, mut shared) in store::variables::of_team(change.tx(), team).await? {
                if replacement.in_text(&mut shared.value) {
                    store::variables::put(change, team, &name, &shared.value, shared.write_only)
                        .await?;
                }
            }
            return Ok(());
        };
        let previews = store::previews::env(change.tx(), app).await?;
        let mut places = switch::Places { previews, ..Default::default() };
        if !places.edit(|text| replacement.in_text(text)).is_empty() {
            store::previews::set_env(change, app, &places.previews).await?;
        }
        let targets = &mut self.operation.progress.targets;
        if targets.iter().all(|it| it.app != *app) {
            targets.push(Target { app: app.clone(), deployment: None, failure: None });
        }
        Ok(())
    }
}
