//! `flynn cron`: manages an app's schedules, and shows their runs.

mod list;

use controller_api::command_text::quote;
use controller_api::{Concurrency, NewSchedule, Schedule, duration, short_id};

use crate::arguments::options::WithJson;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::wait::{failed, wait_for};
use crate::render::time;
use crate::{app, limits};

pub(crate) type Args = WithJson<Action>;

/// Run commands on a schedule
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// List the schedules, with their next and last runs
    List,
    /// Add a schedule
    Add(Add),
    /// Remove a schedule. A job that is running continues
    Remove { schedule: String },
    /// Ignore a schedule's due times until it is resumed
    Pause { schedule: String },
    /// Continue with a schedule's next due time
    Resume { schedule: String },
    /// Run a schedule's command now, print its output, and exit with its status
    Run {
        /// Print the run's ID, and do not wait
        #[arg(short, long)]
        detach: bool,
        schedule: String,
    },
    /// List the newest runs of one schedule or of the app
    History { schedule: Option<String> },
    /// Print the end of a run's output
    Output { run: String },
    /// Stop a run, without further retries
    Cancel { run: String },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// The time zone of the expression, for example Europe/Berlin [default: UTC]
    #[arg(long, value_name = "zone")]
    timezone: Option<String>,
    /// Stop each attempt after this time, for example 90s, 15m or 2h [default: 24h]
    #[arg(long, value_name = "duration", value_parser = duration::positive_seconds)]
    time_limit: Option<u32>,
    /// Repeat a failed run up to this many times
    #[arg(long, value_name = "count", default_value_t = 0)]
    retries: u32,
    /// While an earlier run is active: skip the new one, overlap, or stop the earlier one
    #[arg(long, value_name = "policy", value_parser = ["forbid", "allow", "replace"], default_value = "forbid")]
    concurrency: String,
    /// Resource limits, for example memory=512MB,cpu=0.5
    #[arg(long, value_name = "limits", value_delimiter = ',')]
    limits: Vec<String>,
    /// Minute, hour, day of the month, month and day of the week in quotes, or for example @daily
    expression: String,
    /// A command line, or a process type. Put -- before a command with options
    #[arg(required = true)]
    command: Vec<String>,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let (verb, changed) = match args.action.unwrap_or(Action::List) {
        Action::List => {
            let all = controller.schedules(&app).await.map_err(failed)?;
            return list::schedules(&all, args.json, context);
        }
        Action::History { schedule } => {
            let runs = controller.runs(&app, schedule.as_deref()).await.map_err(failed)?;
            return list::runs(&runs, args.json, context);
        }
        Action::Output { run } => {
            let output = controller.run_output(&app, &run).await.map_err(failed)?;
            return if args.json { context.json(&output) } else { context.print_raw(&output) };
        }
        Action::Cancel { run } => {
            let run = controller.cancel_run(&app, &run).await.map_err(failed)?;
            context.stderr(format!("Canceling run {}.", short_id(&run.id)))?;
            return if args.json { context.json(&run) } else { Ok(()) };
        }
        Action::Run { detach, schedule } => {
            if args.json && !detach {
                return Err(Error::msg("--json needs -d, because stdout has the job's output"));
            }
            let run = controller.run_schedule(&app, &schedule).await.map_err(failed)?;
            return match (detach, args.json) {
                (true, true) => context.json(&run),
                (true, false) => context.stdout(short_id(&run.id)),
                (false, _) => wait_for(&controller, &app, &run, context).await,
            };
        }
        Action::Add(add) => ("Added", controller.create_schedule(&app, &read(add, context)?).await),
        Action::Remove { schedule } => {
            ("Removed", controller.delete_schedule(&app, &schedule).await)
        }
        Action::Pause { schedule } => {
            ("Paused", controller.set_schedule_paused(&app, &schedule, true).await)
        }
        Action::Resume { schedule } => {
            ("Resumed", controller.set_schedule_paused(&app, &schedule, false).await)
        }
    };
    let changed = changed.map_err(failed)?;
    if verb == "Added" {
        let release =
            crate::deploy::current(&controller, &app).await.ok().flatten().unwrap_or_default();
        app::explain_read_only(&controller, &app, &release, "the schedule", context).await?;
    }
    let Schedule { id, next_run_at, .. } = &changed;
    let next = next_run_at.filter(|_| verb != "Removed");
    let next = next.map(|at| format!(" Its next run is at {}.", time(at)));
    let text = format!("{verb} schedule {}.{}", short_id(id), next.unwrap_or_default());
    context.report(args.json, &changed, &text)
}

fn read(add: Add, context: &mut Context<'_>) -> Result<NewSchedule> {
    if !add.expression.starts_with('@') && !add.expression.contains(char::is_whitespace) {
        let message = format!("invalid cron expression {:?}: expected five fields", add.expression);
        return Err(
            Error::msg(message).hint("put it in quotes: flynn cron add \"0 3 * * *\" COMMAND")
        );
    }
    let mut resources = controller_api::Resources::default();
    limits::apply(&limits::read(&add.limits, context)?, &mut resources);
    Ok(NewSchedule {
        schedule: add.expression,
        command: command_line(&add.command),
        timezone: add.timezone,
        concurrency_policy: add.concurrency.parse::<Concurrency>().ok(),
        time_limit: add.time_limit,
        retries: add.retries,
        resources,
        paused: false,
    })
}

/// As with `flynn run`, a single argument is a command line, and several reach the command unchanged.
fn command_line(words: &[String]) -> String {
    if let [line] = words {
        return line.clone();
    }
    words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" ")
}
