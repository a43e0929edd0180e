//! Reports that a team's server was killed for lack of memory.

use alerting::MEMORY_WINDOW;
use appliance_api::limits::resize_command;
use controller_api::Resource;

use crate::apps::databases;
use crate::error::{Result, optional};
use crate::state::Controller;
use crate::store;

/// The problem of a resource after a recent kill of its server's process or job. Other servers than those of teams
/// cannot be resized, so their resources have none.
pub(crate) async fn problem(
    controller: &Controller,
    resource: &Resource,
) -> Result<Option<String>> {
    let Some(name) = resource.database_service() else { return Ok(None) };
    let db = controller.client().await?;
    let Some(server) = optional(super::find(&db, name).await)? else { return Ok(None) };
    let has_exited = store::alert_facts::was_killed_for_memory(&db, &server.app).await?;
    drop(db);
    let replicas = databases::statuses(controller.config().discoverd.as_ref(), name).await;
    let mut ages = replicas.iter().filter_map(|replica| replica.oom_kill_age);
    let was_killed = has_exited || ages.any(|age| age < MEMORY_WINDOW.as_secs());
    Ok(was_killed.then(|| {
        format!(
            "its server recently ran out of memory and was killed: use fewer connections or smaller queries, or raise \
             its memory with {}",
            resize_command(name)
        )
    }))
}
