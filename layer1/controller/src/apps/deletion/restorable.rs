//! Keeps the deletion of a team or a server from destroying removed databases that apps of other teams can restore.

use controller_api::REASON_RESTORABLE_DATABASES;
use kit_http::ApiError;
use serde::Deserialize;

use crate::apps::resources::servers::removed::{self, Servers};
use crate::error::Result;
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store::change::Change;

#[derive(Deserialize)]
pub(crate) struct Options {
    #[serde(default)]
    confirm: bool,
}

pub(super) struct Guard {
    servers: Servers,
    expired: Vec<String>,
    is_cluster_admin: bool,
    is_confirmed: bool,
}

impl Guard {
    /// Queries the servers, which may be slow, so no lock must be held.
    pub(super) async fn new(
        controller: &Controller,
        caller: &Caller,
        servers: Servers,
        options: &Options,
    ) -> Result<Self> {
        Ok(Self {
            expired: removed::expired(controller, &servers).await?,
            servers,
            is_cluster_admin: caller.is_cluster_admin(),
            is_confirmed: options.confirm,
        })
    }

    /// Call it under the lock of the servers, before they are marked as removed.
    pub(super) async fn check(&self, change: &Change<'_>) -> Result<()> {
        let mut lost = removed::of_other_teams(change.tx(), &self.servers).await?;
        lost.retain(|it| !self.expired.contains(&it.record.id));
        if lost.is_empty() {
            return Ok(());
        }
        let loss = "this deletion would destroy removed databases that apps of other teams can still restore";
        if !self.is_cluster_admin {
            let text = format!("{loss}: wait until they expire, or ask a cluster admin");
            return Err(ApiError::conflict(text).into());
        }
        if !self.is_confirmed {
            let names = lost.iter().map(|it| format!("{} ({})", it.app.name, it.record.provider));
            let names = Vec::from_iter(names).join(", ");
            let text =
                format!("{loss}: {names}. Restore and move them first, or confirm with `--yes`");
            return Err(ApiError::conflict(text).with_reason(REASON_RESTORABLE_DATABASES).into());
        }
        lost.iter().for_each(|it| audit::add_team(it.app.team_name()));
        // Several teams see the entry, so it names no app.
        let resources = lost.iter().map(|it| format!("{} {}", it.record.provider, it.record.id));
        audit::note("destroyed", Vec::from_iter(resources));
        Ok(())
    }
}
