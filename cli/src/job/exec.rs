//! `flynn exec`: runs a command inside a running job.

use controller_api::{NewExec, NewJob};

use crate::attached::{self, Source};
use crate::context::Context;
use crate::error::Result;
use crate::progress::Progress;
use crate::words::needs_shell;

/// Run a command inside a running job, with its user, environment, files and limits
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn exec <job> [--] [<command> [<argument>...]]")]
pub(crate) struct Args {
    /// No effect: input is always forwarded
    #[arg(short)]
    interactive: bool,
    /// No effect: the command gets a terminal if stdin and stdout are terminals
    #[arg(short)]
    tty: bool,
    /// Process type, job name or job ID, such as web or web.2
    job: String,
    /// Command and arguments (default: a shell); a single argument with spaces or shell syntax is run through a shell
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// The variables, user and directory from `flynn compose exec`.
    #[arg(skip)]
    pub(crate) overrides: NewExec,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let NewJob { mut env, tty, tty_columns, tty_lines, .. } =
        attached::with_terminal(NewJob::default(), context.environment.term.as_deref());
    env.extend(args.overrides.env);
    let mut exec = NewExec { env, tty, tty_columns, tty_lines, ..args.overrides };
    match args.command.as_slice() {
        [only] if needs_shell(only) => exec.script.clone_from(only),
        _ => exec.args = args.command,
    }
    let job = super::expand_job_id(&controller, &app, &args.job).await?;
    let connect = async { controller.exec(&app, &job, &exec).await.map_err(Into::into) };
    attached::enter(connect, tty, Source::Stdin, None, &Progress::default(), context).await
}
