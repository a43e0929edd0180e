//! Changes the shared variables of a team.

use std::collections::BTreeMap;

use axum::Router;
use axum::extract::Path;
use controller_api::{SharedEnvChange, SharedVariable, check_variable_name};
use kit_http::routing::post;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::ui::Command;
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/teams/{team}/variables", post(set))
        .route("/teams/{team}/variables/{name}/delete", post(delete))
}

/// The apps that lack a current value, each with the command that deploys it.
pub(super) fn outdated_apps(variables: &[SharedVariable]) -> BTreeMap<String, Command> {
    let mut apps = BTreeMap::new();
    for it in variables.iter().flat_map(|variable| &variable.uses).filter(|it| it.outdated) {
        let start = || Command::new("flynn -a").arg(&it.app).words("env set --shared");
        let command = apps.remove(&it.app).unwrap_or_else(start);
        apps.insert(it.app.clone(), command.arg(format!("{}={}", it.name, it.shared)));
    }
    apps
}

async fn set(Api(api): Api, Path(team): Path<String>, fields: Fields) -> Result<Done> {
    let name = fields.required("name")?;
    check_variable_name(name).map_err(|reason| Error::field("name", reason))?;
    fields.required("value")?;
    let mut change = SharedEnvChange::default();
    let values = if fields.has("write_only") { &mut change.write_only } else { &mut change.set };
    // Browsers send every line break as CRLF.
    values.insert(name.to_owned(), fields.raw("value").replace("\r\n", "\n"));
    let variables = api.change_shared_env(&team, &change).await?;
    Ok(Done::notice(if outdated_apps(&variables).is_empty() {
        format!("{name} was saved.")
    } else {
        format!("{name} was saved. Deploy the outdated apps to apply it.")
    }))
}

async fn delete(Api(api): Api, Path((team, name)): Path<(String, String)>) -> Result<Done> {
    let change = SharedEnvChange { unset: vec![name.clone()], ..SharedEnvChange::default() };
    api.change_shared_env(&team, &change).await?;
    Ok(Done::notice(format!("{name} was deleted.")))
}
