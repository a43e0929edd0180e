//! `flynn deploy-hook`: manages the secret URL that deploys an app.

use controller_api::DeployHook;
use kit_terminal::printable_line;

use crate::arguments::options::WithJson;
use crate::context::Context;
use crate::error::Result;
use crate::render::age;

pub(crate) type Args = WithJson<Action>;

/// Manage the secret URL that deploys the app. A POST to it builds the connected branch, or the last git URL or image
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Show who created the hook, and when it was last used
    Show,
    /// Create the hook and print its URL, which is not shown again. Its builds run with your rights
    Create,
    /// Print a new URL. The former one stops working
    Rotate,
    /// Remove the hook
    Remove,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let issued = match args.action.unwrap_or(Action::Show) {
        Action::Show => {
            return match controller.deploy_hook(&app).await? {
                hook if args.json => context.json(&hook),
                Some(hook) => show(&hook, &app, context),
                None => context.stderr(format!(
                    "{app} has no deploy hook. Create one with `flynn -a {app} deploy-hook create`."
                )),
            };
        }
        Action::Remove => {
            controller.remove_deploy_hook(&app).await?;
            return context.stderr(format!("Removed the deploy hook of {app}."));
        }
        Action::Create => controller.create_deploy_hook(&app).await?,
        Action::Rotate => controller.rotate_deploy_hook(&app).await?,
    };
    if args.json {
        return context.json(&issued);
    }
    context.stderr(format!(
        "A POST to this URL deploys {app}. Keep it secret; it is not shown again."
    ))?;
    context.stdout(printable_line(&issued.url))
}

fn show(hook: &DeployHook, app: &str, context: &mut Context<'_>) -> Result<()> {
    let creator = printable_line(&hook.created_by);
    let used = hook.last_used_at.map_or("never".to_owned(), age);
    let created = age(hook.created_at);
    context
        .stdout(format!("Deploys as:  {creator}\nCreated:     {created}\nLast used:   {used}"))?;
    if hook.enabled {
        return Ok(());
    }
    context.stderr(format!(
        "warning: the hook is refused, because {creator} can no longer deploy. Run `flynn -a {app} deploy-hook rotate`."
    ))
}
