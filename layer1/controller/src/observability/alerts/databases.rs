//! The facts about database servers and databases, for those that a channel watches.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use alerting::{App, Database, ServerSpace};
use controller_api::DatabaseEngine;

use crate::apps::resources::servers::{self, space};
use crate::error::Result;
use crate::observability::metrics::databases::Inventory;
use crate::state::Controller;
use crate::store;

/// A team may control its provider, which must not delay the alerts of others for long.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(8);

/// The IDs of the apps whose alerts a channel gets, and `None` for the cluster.
type Owners = BTreeSet<Option<String>>;

fn is_watched(owners: &Owners, app: &str) -> bool {
    owners.contains(&None) || owners.contains(&Some(app.to_owned()))
}

pub(super) async fn spaces(
    controller: &Controller,
    owners: &Owners,
) -> Result<Vec<(App, Option<ServerSpace>)>> {
    let mut apps = servers::list(&controller.client().await?).await?;
    apps.retain(|app| app.id.as_ref().is_some_and(|id| is_watched(owners, id.as_str())));
    let spaces = space::report(controller, &apps).await?;
    let mut facts = Vec::new();
    for app in apps {
        let space = spaces.get(&app.name).map(|it| {
            let (limit, command) = space::remedy(&app, it.limited_by);
            ServerSpace { used: it.used, usable: it.usable, max_used: it.max_used, limit, command }
        });
        facts.push((App { id: store::apps::id(&app)?.to_string(), name: app.name }, space));
    }
    Ok(facts)
}

/// One entry for each database of each app. `names` are those of the apps, by their IDs.
pub(super) async fn problems(
    controller: &Controller,
    owners: &Owners,
    names: &BTreeMap<String, String>,
) -> Result<Vec<Database>> {
    let mut inventory = Inventory::load(&controller.client().await?).await?;
    inventory.retain_apps(|app| is_watched(owners, app.as_str()));
    let mut facts = Vec::new();
    for database in inventory.poll_usage_only(controller.http(), PROVIDER_TIMEOUT).await {
        let command = match DatabaseEngine::find(&database.provider) {
            Some(engine) => format!("{} info", engine.command),
            None => "resource".to_owned(),
        };
        for (id, name) in database.apps.iter().filter_map(|id| names.get_key_value(id.as_str())) {
            facts.push(Database {
                app: App { id: id.clone(), name: name.clone() },
                id: database.id.clone(),
                provider: database.provider.clone(),
                command: command.clone(),
                problem: database.usage.as_ref().map(|usage| usage.problem.clone()),
            });
        }
    }
    Ok(facts)
}
