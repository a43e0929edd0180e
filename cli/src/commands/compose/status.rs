//! The compose commands that need no files: listings, logs, and the latest operation.

use controller_api::{
    AppState, ComposeOperation, ComposeProject, ComposeService, ComposeServiceKind,
};
use kit_terminal::Table;

use crate::arguments::options::Json;
use crate::compose::{apply, found};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::logs::merged;
use crate::render::age;

async fn fetch(name: &str, context: &Context<'_>) -> Result<(Controller, ComposeProject)> {
    let controller = context.controller()?;
    let project = found(name, controller.compose_project(name).await)?;
    Ok((controller, project))
}

pub(super) async fn projects(args: &Json, context: &mut Context<'_>) -> Result<()> {
    let projects = context.controller()?.compose_projects().await?;
    let header = ["NAME", "TEAM", "SERVICES", "REVISION", "LAST OPERATION"];
    context.list(args.json, projects, header, |project| {
        let ComposeProject { name, team, services, revisions, operation, .. } = project;
        let revision = revisions.first().map(|it| it.number.to_string()).unwrap_or_default();
        let operation = operation.map(|it| format!("{} ({})", it.action, it.status));
        [name, team, services.len().to_string(), revision, operation.unwrap_or_default()]
    })
}

#[derive(Debug, clap::Args)]
pub(super) struct PsArgs {
    /// Services to list (default: all)
    #[arg(value_name = "service")]
    names: Vec<String>,
    /// Print only the names of the services
    #[arg(long, conflicts_with = "json")]
    services: bool,
    #[arg(long)]
    json: bool,
}

pub(super) async fn services(name: &str, args: &PsArgs, context: &mut Context<'_>) -> Result<()> {
    let project = fetch_selected(name, &args.names, context).await?;
    if args.json {
        return context.json(&project.services);
    }
    if args.services {
        return project.services.iter().try_for_each(|service| context.stdout(&service.name));
    }
    let mut table = Table::with_header(&["SERVICE", "APP", "IMAGE", "STATE", "JOBS", "URLS"]);
    for service in &project.services {
        let ComposeService { name, app, image, jobs, urls, .. } = service;
        let is_counted = service.kind == ComposeServiceKind::Service;
        let jobs = if is_counted { format!("{}/{}", jobs.up, jobs.desired) } else { "-".into() };
        table.row([name, app, image, &state(service), &jobs, &urls.join(" ")]);
    }
    context.table(&table)?;
    for service in &project.services {
        for problem in &service.problems {
            context.stderr(format!("warning: {}: {}", service.name, problem.cause))?;
        }
    }
    note_operation(&project, context)
}

fn state(service: &ComposeService) -> String {
    let has_no_jobs = matches!(service.state, AppState::Empty | AppState::Stopped);
    match service.kind {
        _ if service.is_orphan => "orphan".to_owned(),
        _ if has_no_jobs && service.jobs.sleeping => "sleeping".to_owned(),
        ComposeServiceKind::Job if has_no_jobs => "runs once".to_owned(),
        ComposeServiceKind::Database if has_no_jobs => "managed".to_owned(),
        ComposeServiceKind::Job | ComposeServiceKind::Database | ComposeServiceKind::Service => {
            service.state.to_string()
        }
    }
}

pub(super) async fn history(name: &str, args: &Json, context: &mut Context<'_>) -> Result<()> {
    let (_, project) = fetch(name, context).await?;
    if args.json {
        return context.json(&project.revisions);
    }
    let mut table = Table::with_header(&["REVISION", "CREATED", "AUTHOR", "DESCRIPTION"]);
    for revision in &project.revisions {
        let created = age(revision.created_at);
        table.row([
            &revision.number.to_string(),
            &created,
            &revision.author,
            &revision.description,
        ]);
    }
    context.table(&table)?;
    note_operation(&project, context)
}

/// Mentions an operation that is running or has failed, since the services may then match no revision.
fn note_operation(project: &ComposeProject, context: &mut Context<'_>) -> Result<()> {
    let Some(operation) = &project.operation else { return Ok(()) };
    let state = match operation {
        ComposeOperation { finished_at: None, .. } => "is running",
        ComposeOperation { error: Some(_), .. } => "has failed",
        _ => return Ok(()),
    };
    context.stderr(format!(
        "The latest operation ({}) {state}: `flynn compose -p {} wait` shows its output.",
        operation.action, project.name
    ))
}

/// The services with these names, or else all.
pub(super) async fn find(
    name: &str,
    wanted: &[String],
    context: &Context<'_>,
) -> Result<Vec<ComposeService>> {
    Ok(fetch_selected(name, wanted, context).await?.services)
}

async fn fetch_selected(
    name: &str,
    wanted: &[String],
    context: &Context<'_>,
) -> Result<ComposeProject> {
    let (_, mut project) = fetch(name, context).await?;
    let names: Vec<&str> = project.services.iter().map(|it| it.name.as_str()).collect();
    if let Some(unknown) = wanted.iter().find(|it| !names.contains(&it.as_str())) {
        return Err(Error::msg(format!("{name} has no service {unknown:?}"))
            .hint(format!("it has {}", names.join(", "))));
    }
    project.services.retain(|it| wanted.is_empty() || wanted.contains(&it.name));
    Ok(project)
}

pub(super) async fn logs(
    name: &str,
    wanted: &[String],
    options: &merged::Args,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, services) = (context.controller()?, find(name, wanted, context).await?);
    let apps: Vec<_> = services.iter().map(|it| (it.name.as_str(), it.app_id.as_str())).collect();
    merged::print(&controller, &apps, options, context).await
}

pub(super) async fn wait(name: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, project) = fetch(name, context).await?;
    let operation =
        project.operation.ok_or_else(|| Error::msg(format!("{name} has no operation")))?;
    apply::follow(&controller, operation, context).await
}

pub(super) async fn cancel(name: &str, context: &mut Context<'_>) -> Result<()> {
    let (controller, project) = fetch(name, context).await?;
    let running = project.operation.filter(|operation| operation.finished_at.is_none());
    let running = running.ok_or_else(|| Error::msg(format!("{name} has no running operation")))?;
    controller.cancel_compose(name, &running.id).await?;
    context.stderr(format!("The operation ({}) starts no further step.", running.action))
}
