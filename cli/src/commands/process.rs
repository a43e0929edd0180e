//! `flynn process`: shows and sets what process types override of their image.

use controller_api::{ProcessSettings, RunSetting, RunSettings, RunSettingsChange};

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::deploy::requested::{self, change_run_settings};
use crate::error::Result;
use crate::words::{parse_command, parse_entrypoint};

pub(crate) type Args = Listing<Action>;

/// List or change the entrypoint, command, user, working directory and stop signal of process types. They override the
/// image's, and later images keep them
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Change settings and deploy a release with them
    Set {
        process_type: String,
        #[command(flatten)]
        options: Options,
    },
    /// Return to the image's settings
    Unset {
        process_type: String,
        /// Settings to remove
        #[arg(required = true, value_name = "SETTING")]
        settings: Vec<Setting>,
    },
}

#[derive(Debug, clap::Args)]
#[group(required = true)]
pub(crate) struct Options {
    /// Replace the image's ENTRYPOINT and discard its CMD: words, a JSON list, or '' for none
    #[arg(long)]
    entrypoint: Option<String>,
    /// Replace the command that follows the entrypoint: words, a JSON list, or a shell command
    #[arg(long, allow_hyphen_values = true)]
    command: Option<String>,
    /// User to run as, by name or ID
    #[arg(long, value_name = "USER[:GROUP]", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Directory in which the process starts
    #[arg(long, value_name = "DIRECTORY", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    workdir: Option<String>,
    /// Signal that stops the process, such as SIGQUIT
    #[arg(long, value_name = "SIGNAL", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stop_signal: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Setting {
    Entrypoint,
    Command,
    User,
    Workdir,
    StopSignal,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let mut change = RunSettingsChange::default();
    let (name, state) = match args.action {
        None => {
            let row = |it: ProcessSettings| describe(&it.run.unwrap_or_default());
            return requested::list_settings("SETTINGS", row, args.json, context).await;
        }
        Some(Action::Set { process_type, options }) => {
            change.set = RunSettings {
                entrypoint: options.entrypoint.as_deref().map(parse_entrypoint).transpose()?,
                command: options.command.as_deref().map(parse_command),
                user: options.user.unwrap_or_default(),
                working_dir: options.workdir.unwrap_or_default(),
                stop_signal: options.stop_signal.unwrap_or_default(),
                check: None,
            };
            let state = format!("{process_type} has {}", describe(&change.set));
            (process_type, state)
        }
        Some(Action::Unset { process_type, settings }) => {
            change.unset.extend(settings.into_iter().map(|setting| match setting {
                Setting::Entrypoint => RunSetting::Entrypoint,
                Setting::Command => RunSetting::Command,
                Setting::User => RunSetting::User,
                Setting::Workdir => RunSetting::WorkingDir,
                Setting::StopSignal => RunSetting::StopSignal,
            }));
            let state = format!("{process_type} has the image's values for these settings");
            (process_type, state)
        }
    };
    change_run_settings(&name, &change, &state, context).await
}

fn describe(settings: &RunSettings) -> String {
    let text = |name, value: &str| (!value.is_empty()).then(|| format!("{name} {value}"));
    let parts = [
        settings.entrypoint.as_ref().map(|words| format!("entrypoint {words:?}")),
        settings.command.as_ref().map(|words| format!("command {words:?}")),
        text("user", &settings.user),
        text("workdir", &settings.working_dir),
        text("stop signal", &settings.stop_signal),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    if parts.is_empty() { "the image's".to_owned() } else { parts.join(", ") }
}
