//! `credentials rotate`: a new password for the app's database, in its attached apps and in the copies that are named.

use controller_api::{OperationKind, OperationRequest, PasswordCopies};
use kit_terminal::Table;

use super::{Attached, Selection, operation};
use crate::context::Context;
use crate::error::{Error, Result};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Change the password and redeploy the attached apps
    ///
    /// First lists the other copies of the password, which are updated only if you name their app or team. Exits with
    /// status 1 if a copy keeps the old password.
    Rotate {
        /// Also update the copies in this app. Can be repeated
        #[arg(long, value_name = "app")]
        update: Vec<String>,
        /// Also update this team's shared variables, and the apps that refer to them. Can be repeated
        #[arg(long, value_name = "team")]
        update_shared: Vec<String>,
        /// Only list the copies
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation if there are copies
        #[arg(short, long)]
        yes: bool,
    },
}

pub(crate) async fn run(db: Selection<'_>, args: Action, context: &mut Context<'_>) -> Result<()> {
    let Action::Rotate { update, update_shared, dry_run, yes } = args;
    let database = Attached::find(db, context).await?;
    let Attached { controller, app, id, .. } = &database;
    let needs_list = dry_run || !update.is_empty() || !update_shared.is_empty();
    let request = OperationRequest {
        update_apps: update,
        update_teams: update_shared,
        ..OperationRequest::for_resource(OperationKind::Rotate, db.engine.provider, id)
    };
    let copies = match controller.password_copies(app, id).await {
        Ok(copies) => copies,
        // A damaged secret of another team must not prevent a rotation.
        Err(error) if error.api().is_some_and(|it| it.status() == 500) && !needs_list => {
            context.stderr(format!("warning: cannot list the copies of the password: {error}"))?;
            PasswordCopies::default()
        }
        Err(error) => return Err(error.into()),
    };
    show(&copies, context)?;
    if dry_run {
        return context.stderr(match copies == PasswordCopies::default() {
            true => "Only attached apps have the password. Nothing was changed.",
            false => "Nothing was changed.",
        });
    }
    let has_unnamed = copies.hidden > 0 || copies.holders.iter().any(|it| !request.names(it));
    if has_unnamed
        && !yes
        && context.environment.reads_from_terminal
        && !context.confirm("Copies that you did not select will stop working. Rotate?")?
    {
        return Err(Error::msg("cancelled: the password is unchanged"));
    }
    let done = operation::run(&request, context).await?;
    let hint =
        "copies that should lose access need nothing more; set the new password in the others";
    let has_left_copies = has_unnamed && done.release.is_some();
    operation::result(&done).map_err(|error| if has_left_copies { error.hint(hint) } else { error })
}

fn show(
    PasswordCopies { holders, hidden }: &PasswordCopies,
    context: &mut Context<'_>,
) -> Result<()> {
    if !holders.is_empty() {
        context.stderr("These copies of the password are updated only on request:")?;
        let mut table = Table::with_header(&["APP", "TEAM", "COPIES", "TO UPDATE"]);
        for holder in holders {
            let flag = match &holder.app {
                _ if !holder.updatable => "requires the role deployer".to_owned(),
                Some(app) => format!("--update {app}"),
                None => format!("--update-shared {}", holder.team),
            };
            let app = holder.app.as_deref().unwrap_or("-");
            table.row([
                app,
                holder.team.as_str(),
                holder.places.join(", ").as_str(),
                flag.as_str(),
            ]);
        }
        context.table(&table)?;
    }
    if *hidden > 0 {
        context.stderr(format!(
            "The password is also in {hidden} app(s) or team(s) that you cannot see."
        ))?;
    }
    Ok(())
}
