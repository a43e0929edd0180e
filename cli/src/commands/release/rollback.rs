//! `flynn release rollback`: deploys an earlier release.

use controller_api::{Deployment, Release, RollbackPreview, VariableEffect, managed_variables};
use kit_terminal::Table;

use crate::connection::Controller;
use crate::context::Context;
use crate::deploy::{self, release_id};
use crate::error::{Error, Result};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Skip the preview and the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    #[arg(long)]
    dry_run: bool,
    /// Show the values of variables in the preview
    #[arg(long, conflicts_with = "yes")]
    reveal: bool,
    /// Release number (v12) or ID; defaults to the one that served before the current one or the running deployment
    #[arg(value_parser = deploy::reference)]
    id: Option<String>,
}

pub(super) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let Args { yes, dry_run, reveal, id } = args;
    let (controller, app) = context.controller_and_app()?;
    let current = controller.app_release(&app).await?;
    let running = controller.running_deployment(&app).await?;
    let running = running.filter(|it| it.old_release == current.id && it.new_release != current.id);
    let rollback = running.as_ref().and_then(|it| it.rollback.as_ref()).map(|it| it.target);
    let target: Release = match (id, rollback) {
        (Some(id), _) => deploy::find(&controller, &app, &id).await?,
        (None, Some(number)) => deploy::find(&controller, &app, &format!("v{number}")).await?,
        (None, None) if running.is_some() => current.clone(),
        (None, None) => previous(&controller, &app, &current).await?,
    };
    let is_same = |it: &&Deployment| rollback == Some(target.number) && it.cancellation.is_none();
    if let Some(running) = running.as_ref().filter(is_same) {
        return follow(running, &target, dry_run, context).await;
    }
    if let Some(running) = running.filter(|_| target.id == current.id) {
        return cancel(&running, &current, (yes, dry_run), context).await;
    }
    if target.id == current.id {
        return Err(Error::msg("that is the current release"));
    }
    if target.artifacts.is_empty() && !current.artifacts.is_empty() {
        return Err(Error::msg(format!("cannot roll back to {}: it has no build", target.label()))
            .hint("`flynn release` lists the app's releases"));
    }
    let to = release_id(&target);
    let (name, from) = (context.release_name(&target), context.release_name(&current));
    if dry_run {
        let preview = controller.preview_rollback(&app, &to).await?;
        if reveal && preview.token.is_empty() {
            context.stderr(format!("warning: {}", crate::role::hidden_values(&app)))?;
        }
        warn(Some(&preview), context)?;
        return context.print(&render(&preview, reveal));
    }
    let preview = controller.preview_rollback(&app, &to).await;
    let preview = if yes { preview.ok() } else { Some(preview?) };
    if let Some(preview) = preview.as_ref().filter(|_| !yes) {
        render(preview, reveal).lines().try_for_each(|line| context.stderr(line))?;
    }
    warn(preview.as_ref(), context)?;
    let preview = preview.filter(|_| !yes);
    let question = if context.is_terminal() {
        format!("Roll back to {name} ({})?", target.description)
    } else {
        let question = format!("Are you sure you want to rollback to release {name:?}?");
        format!("{}  {}\n{question}", target.label(), target.description)
    };
    if !yes && !context.confirm(&question)? {
        return Ok(());
    }
    context.stderr(format!("Rolling back to release {name} from {from}."))?;
    if !context.is_terminal() {
        context.stderr(format!("Deploying {} in place of {}.", target.label(), current.label()))?;
    }
    if let Some(id) = &target.id {
        let deployment = match &preview {
            Some(preview) => deploy_previewed(&controller, &app, &to, preview, context).await?,
            None => deploy::deploy(&controller, &app, id, current.id.as_ref(), context).await?,
        };
        if let Some(deployed) = deployment.new_release.filter(|deployed| deployed != id) {
            let deployed = controller.release(&deployed).await?;
            let mut notices = managed_variables::rollback_notices(&target, &deployed);
            notices.extend(volume_notice(&target, &deployed));
            notices.iter().try_for_each(|notice| context.stderr(notice))?;
        }
    }
    context.stderr(format!("Successfully rolled back to release {name}."))
}

/// Names the volumes that a rollback has kept although its target lacks them.
fn volume_notice(target: &Release, deployed: &Release) -> Option<String> {
    let mut kept = Vec::new();
    for (name, process) in &deployed.processes {
        let earlier = target.processes.get(name).map_or(&[][..], |process| &process.volumes[..]);
        let paths = process.volumes.iter().map(|volume| &volume.path);
        let later = paths.filter(|path| earlier.iter().all(|volume| volume.path != **path));
        kept.extend(later.map(|path| format!("{name}:{path}")));
    }
    (!kept.is_empty()).then(|| {
        format!(
            "{} keeps the volumes that were added since {}: {}.",
            deployed.label(),
            target.label(),
            kept.join(", ")
        )
    })
}

/// Waits for a rollback to the same release that is already in progress.
async fn follow(
    running: &Deployment,
    target: &Release,
    dry_run: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let text = format!("A rollback to {} is already in progress", target.label());
    if dry_run {
        return context.stdout(format!("{text}."));
    }
    context.stderr(format!("{text}, waiting for it to finish."))?;
    let (controller, app) = context.controller_and_app()?;
    deploy::finish(&controller, &app, running, context).await?;
    let name = context.release_name(target);
    context.stderr(format!("Successfully rolled back to release {name}."))
}

/// Returns to the current release while a deployment is replacing it.
async fn cancel(
    running: &Deployment,
    current: &Release,
    (yes, dry_run): (bool, bool),
    context: &mut Context<'_>,
) -> Result<()> {
    let text = format!("cancel the running deployment and return to {}", current.label());
    if dry_run {
        return context.stdout(format!("A rollback would {text}."));
    }
    if !yes && !context.confirm(&format!("Are you sure you want to {text}?"))? {
        return Ok(());
    }
    let (controller, app) = context.controller_and_app()?;
    let (_, result) = deploy::cancel::cancel(&controller, &app, running, context).await?;
    context.stderr(result)
}

async fn deploy_previewed(
    controller: &Controller,
    app: &str,
    release: &str,
    preview: &RollbackPreview,
    context: &mut Context<'_>,
) -> Result<Deployment> {
    let send = || controller.roll_back(app, release, &preview.token);
    let deployment =
        deploy::send_replacing(controller, app, deploy::ROLLBACK, context, send).await??;
    deploy::finish(controller, app, &deployment, context).await.map(|()| deployment)
}

fn warn(preview: Option<&RollbackPreview>, context: &mut Context<'_>) -> Result<()> {
    let warning = preview.and_then(|preview| preview.warning.as_ref());
    warning.map_or(Ok(()), |warning| context.stderr(format!("warning: {warning}")))
}

fn render(preview: &RollbackPreview, reveal: bool) -> String {
    let mut table = Table::new();
    let mut row = |name: &str, text: String| table.row([name.to_owned(), text]);
    row("Rollback:", format!("v{} -> v{}", preview.current, preview.target));
    let code = preview.code.as_ref().map(|code| format!("{} -> {}", code.before, code.after));
    row("Code:", code.unwrap_or_else(|| "no change".to_owned()));
    for change in &preview.variables {
        let (name, reason) = match change.effect {
            VariableEffect::Added => ("Added:", ""),
            VariableEffect::Changed => ("Changed:", ""),
            VariableEffect::Removed => ("Removed:", ""),
            VariableEffect::Kept => ("Kept:", " (belongs to a database)"),
            VariableEffect::Omitted => ("Not restored:", " (its database is no longer used)"),
        };
        let values = change.before.iter().chain(&change.after).filter(|_| reveal);
        let values = Vec::from_iter(values.map(|value| format!(" {value:?}"))).join(" ->");
        row(name, format!("{}{values}{reason}", change.variable()));
    }
    for setting in &preview.settings {
        row("Setting:", setting.clone());
    }
    table.render()
}

/// The last release that served traffic, other than the current one. Failed ones are skipped.
async fn previous(controller: &Controller, app: &str, current: &Release) -> Result<Release> {
    let served = controller.served_releases(app).await?;
    let previous = served.into_iter().find(|release| release.id != current.id);
    previous.ok_or_else(|| Error::msg("not enough releases to perform a rollback"))
}
