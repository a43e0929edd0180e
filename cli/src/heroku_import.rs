//! `flynn import --heroku`: reads an app from Heroku, and has the controller create it from a description.

mod api;
mod plan;

use kit_terminal::Table;

use self::api::Heroku;
use self::plan::Plan;
use crate::context::Context;
use crate::error::{Error, Result};

pub(crate) struct Import {
    /// The app's name on Heroku.
    pub(crate) source: String,
    pub(crate) name: Option<String>,
    pub(crate) team: Option<String>,
    pub(crate) dry_run: bool,
}

pub(crate) async fn run(import: Import, context: &mut Context<'_>) -> Result<()> {
    let heroku = Heroku::new(context.environment)?;
    let controller = (!import.dry_run).then(|| context.controller()).transpose()?;
    let read = heroku.read(&import.source).await?;
    let source = &read.app.name;
    let mut plan = Plan::new(&read);
    plan.description.name = import.name.unwrap_or_else(|| source.clone());
    plan.description.team = import.team;
    let name = &plan.description.name;
    crate::app::check_name(name)?;
    let Some(controller) = controller else {
        context.stdout(format!("Would create {name} from the Heroku app {source}:"))?;
        return report(&plan, context);
    };
    let created = controller.create_from_description(&plan.description).await?;
    let Some(restore) = created.restore else {
        return context.stdout(format!(
            "{name} is already imported from the Heroku app {source}. Nothing was changed."
        ));
    };
    if let Some(error) = crate::restore::follow(&controller, restore, false, context).await?.error {
        return Err(Error::msg(error));
    }
    context.stdout(format!("Created {name} from the Heroku app {source}:"))?;
    report(&plan, context)?;
    context.stdout("\nNext, in the app's repository:")?;
    context.stdout(format!("  flynn -a {name} remote add"))?;
    let copies = plan.copy_commands(source);
    for command in &copies {
        context.stdout(format!("  {command}"))?;
    }
    context.stdout("  git push flynn main")?;
    context.stdout("\nAt the switch, after you have stopped all dynos on Heroku:")?;
    let workers = Some(plan.workers.join(" ")).filter(|it| !it.is_empty());
    let scale = workers.map(|workers| format!("flynn -a {name} scale {workers}"));
    for command in copies.iter().chain(&scale) {
        context.stdout(format!("  {command}"))?;
    }
    if plan.description.private {
        context.stdout("\nThe app has no route. To add one for the networks that may reach it:")?;
        for command in plan.route_commands() {
            context.stdout(format!("  {command}"))?;
        }
    }
    context.stdout(format!("  flynn -a {name} route check"))
}

fn report(plan: &Plan, context: &mut Context<'_>) -> Result<()> {
    let mut table = Table::new();
    for (label, text) in &plan.copied {
        table.row([format!("  {label}:"), text.clone()]);
    }
    context.print(&table.render())?;
    context.stdout("\nNot copied:")?;
    for line in &plan.not_copied {
        context.stdout(format!("  {line}"))?;
    }
    context.warn(&plan.warnings)
}
