//! What several commands read, check and say about an app.

use controller_api::{
    AppProblem, AppState, AppStatus, Membership, ProblemKind, Release, ResourceSummary,
    RouteSummary, Volume,
};

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::rc::Cluster;

/// Explains an invalid name and suggests a valid one. The controller's message only quotes a regular expression.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let valid = controller_api::valid_app_name(name);
    if valid == name && !name.is_empty() {
        return Ok(());
    }
    let error = Error::msg(format!(
        "invalid app name {name:?}: expected lowercase letters and digits, with single dashes between them"
    ));
    Err(if valid.is_empty() { error } else { error.hint(format!("use {valid}")) })
}

/// The group's name with the app's short names.
pub(crate) fn describe_group(Membership { name, names, .. }: &Membership) -> String {
    if names.is_empty() { name.clone() } else { format!("{name}, as {}", names.join(", ")) }
}

/// Warns whoever gives a preview something of lasting value, such as a volume or a domain.
pub(crate) async fn warn_if_preview(
    controller: &Controller,
    app: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    // The change is made, so a failure here must not fail the command.
    let Some(app) = controller.app(app).await.ok().filter(|app| app.is_preview()) else {
        return Ok(());
    };
    let keep =
        if app.is_fork_preview() { "" } else { " To keep it, rename it with `flynn rename`." };
    context.stderr(format!(
        "warning: {} is a preview, and is deleted when its pull request closes or is idle.{keep}",
        app.name
    ))
}

pub(crate) fn web_url(cluster: &Cluster, routes: &[RouteSummary]) -> Option<String> {
    RouteSummary::web_url(routes, cluster.git_host().unwrap_or_default())
}

/// An app's state. One whose jobs are all asleep is not stopped.
pub(crate) fn describe_state(AppStatus { state, jobs, .. }: &AppStatus) -> String {
    let is_idle = matches!(state, AppState::Stopped | AppState::Running) && jobs.desired == 0;
    if is_idle && jobs.sleeping { "sleeping".to_owned() } else { state.to_string() }
}

pub(crate) fn describe_problem(AppProblem { kind, subject, cause, .. }: &AppProblem) -> String {
    if *kind == ProblemKind::BuildFailed {
        format!("build {subject} failed: {cause}")
    } else if *kind == ProblemKind::DeploymentFailed {
        format!("deploying {subject} failed: {cause}")
    } else {
        format!("{subject}: {cause}")
    }
}

pub(crate) fn describe_resource(resource: &ResourceSummary) -> String {
    format!("{} {}", resource.provider, resource.id.as_ref().map_or("", |id| id.as_str()))
}

pub(crate) fn describe_volume(volume: &Volume) -> String {
    let host = volume.host_id.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
    let state = if volume.decommissioned_at.is_some() { " (removed)" } else { "" };
    format!("{}{host}{state}", volume.label())
}

/// Explains which paths a one-off job of the release cannot store files at. It never fails the command.
pub(crate) async fn explain_read_only(
    controller: &Controller,
    app: &str,
    release: &Release,
    command: &str,
    context: &mut Context<'_>,
) -> Result<()> {
    if let Some(note) = controller_api::read_only_volumes_note(release, command)
        && controller.app(app).await.is_ok_and(|app| !app.is_system())
    {
        context.stderr(format!("warning: {note}"))?;
    }
    Ok(())
}
