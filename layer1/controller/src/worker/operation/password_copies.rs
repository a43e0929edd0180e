//! What a rotation does with the copies of the old password: it updates those that its request names, and reports the
//! others.

use controller_api::Resource;

use super::{Failure, Next, Run, Step, message};
use crate::apps::resources::copies::{self, Found};
use crate::apps::resources::passwords::Replacement;
use crate::error::{Error, Result};
use crate::store;
use crate::store::change::Change;
use crate::store::operations::Target;

impl Run<'_> {
    /// The search reads the data of all teams, so it is a step of its own, after the new password is stored. Its failure
    /// does not keep the attached apps from getting that password.
    pub(super) async fn settle_copies(&mut self) -> Step {
        let mut client = self.worker.client().await?;
        let change = self.begin(&mut client).await?;
        self.operation.progress.has_unsettled_copies = false;
        let lengths = (self.operation.report.messages.len(), self.operation.progress.targets.len());
        let cause = match self.search_and_update(&change).await.map_err(Failure::from) {
            Ok(()) => return Ok(self.commit(change, Next::Continue).await?),
            Err(Failure::Final(cause)) => cause,
            Err(temporary @ Failure::Temporary(..)) => return Err(temporary),
        };
        drop(change);
        drop(client);
        self.operation.report.messages.truncate(lengths.0);
        self.operation.progress.targets.truncate(lengths.1);
        self.warn(format!("No copy of the old password was found or updated: {cause}"));
        self.operation.progress.error = Some(copies::LEFT_BEHIND.to_owned());
        Ok(self.save(Next::Continue).await?)
    }

    /// The selected apps are deployed in the next steps.
    async fn search_and_update(&mut self, change: &Change<'_>) -> Result<()> {
        let caller = self.operation.principal.caller(change.tx()).await?;
        let current = self.resource(change.tx()).await?.resource;
        let env = self.operation.progress.before.as_ref().ok_or(Error::NotFound)?.env.clone();
        let replacement = Replacement::new(&env, &current.env);
        let mut all =
            copies::find(change.tx(), caller.as_ref(), &Resource { env, ..current }).await?;
        // An app is locked before its team's variables.
        all.sort_by_key(|found| found.app.is_none());
        let own = store::apps::find_any(change.tx(), self.operation.report.app.as_str()).await?;
        let mut hidden = 0;
        for found in all {
            // Every viewer of the operation's app gets the messages that are about no app.
            let name = match &found.app {
                None if found.holder.team != own.team_name() => {
                    "another team (shared variables)".to_owned()
                }
                None | Some(_) => found.holder.to_string(),
            };
            if found.is_selected(&self.operation.request) {
                self.update_copies(change, &replacement, &found).await?;
                self.add(message(format!("Updating {name}."), false, found.app.as_ref()));
                continue;
            }
            self.operation.progress.error = Some(copies::LEFT_BEHIND.to_owned());
            if found.is_visible {
                let how = if found.app.is_some() { "there" } else { "with `flynn env shared set`" };
                let text = format!(
                    "The old password is still in {name}. If it should have access, set the new one {how}."
                );
                self.add(message(text, true, found.app.as_ref()));
            } else {
                hidden += 1;
            }
        }
        if hidden > 0 {
            self.warn(format!(
                "The old password is also in {hidden} app(s) or team(s) that you cannot see."
            ));
        }
        Ok(())
    }

    pub(super) async fn update_copies(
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
        let mut env = store::previews::env(change.tx(), app).await?;
        if !replacement.in_variables(&mut env).is_empty() {
            store::previews::set_env(change, app, &env).await?;
        }
        let targets = &mut self.operation.progress.targets;
        if targets.iter().all(|it| it.app != *app) {
            targets.push(Target { app: app.clone(), deployment: None, failure: None });
        }
        Ok(())
    }
}
