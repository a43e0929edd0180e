//! What a build job needs to fetch from other git servers: the list of submodules and the app's deploy key.

use std::collections::BTreeMap;
use std::path::Path;

use controller_api::DEFAULT_TEAM;

use super::StageContext;
use super::build::BuildError;
use crate::source::Source;
use crate::terminal::Terminal;

/// The app's variables with its deploy key and its `known_hosts` lines.
const KEY: &str = "BUILD_SSH_KEY";
pub(super) const HOSTS: &str = "BUILD_SSH_HOSTS";

/// The variables for the build job.
pub(super) async fn variables(
    context: &StageContext<'_>,
    source: &Source,
    terminal: &mut Terminal,
) -> Result<BTreeMap<String, String>, BuildError> {
    let (env, app) = (context.env(), &context.target.app.name);
    let own = |name: &str| env.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let (shared_key, shared_hosts) = context.settings.ssh();
    let shared_key = shared_key.filter(|_| !context.target.app.is_fork_preview());
    // Any team can create an app under a free name, so the list names the team too.
    let listed = |name: &str| match context.target.app.team_name() {
        DEFAULT_TEAM => name.to_owned(),
        team => format!("{team}/{name}"),
    };
    let names = context.target.app.names();
    let is_shared =
        names.filter_map(|name| context.settings.shares_ssh_key_with(&listed(name))).max();
    let key = own(KEY).or(shared_key.filter(|_| is_shared == Some(true)));
    if key.is_none() && shared_key.is_some() && is_shared.is_none() {
        terminal.print_line("WARNING: this build does not get the cluster's SSH_CLIENT_KEY. If it fetches private repositories, run").await;
        terminal.print_line(&format!("  flynn -a {app} env set {KEY}=\"$(cat KEY)\"")).await;
        terminal
            .print_line(&format!(
                "or share the key: flynn -a gitreceive env set SSH_CLIENT_KEY_APPS={},OTHER_APP",
                listed(app)
            ))
            .await;
    }
    if source.is_in_submodule(&env, Path::new("")) {
        terminal.print_line("WARNING: PROJECT_PATH is inside a submodule, so its Dockerfile is not detected (set BUILD_WITH=dockerfile),").await;
        terminal.print_line("and the settings in its app.json and the Procfile of a Dockerfile build are not applied").await;
    }
    let submodules = source.submodules().map(serde_json::to_string).transpose();
    let submodules = submodules.map_err(|error| BuildError::Source(error.into()))?;
    let all = [
        ("SSH_CLIENT_KEY", key),
        ("SSH_CLIENT_HOSTS", own(HOSTS).or(shared_hosts)),
        (slug::SUBMODULES_VARIABLE, submodules.as_deref()),
    ];
    Ok(all
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())))
        .collect())
}

/// The app's environment as build code sees it.
pub(super) fn without_key(mut env: BTreeMap<String, String>) -> BTreeMap<String, String> {
    env.remove(KEY);
    env
}
