//! Catches `flynn run CMD -a APP` and `flynn pg console -a APP`, which would pass the option to the
//! program and run it in another app.

use controller_api::App;

use crate::arguments::app_option::{Forwarded, app_value, is_name};
use crate::connection::{Controller, connect, optional};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::target::{Target, TargetArgs};

/// Refuses forwarded words with `-a NAME` if `NAME` is another app, or a git remote of one.
/// `is_explicit` tells whether the command line names the app.
pub(crate) async fn check(
    forwarded: &Forwarded,
    is_explicit: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let Forwarded { command, is_console, words } = forwarded;
    for (name, form) in candidates(words) {
        let program = if *is_console { "ARGUMENTS" } else { "COMMAND" };
        let to_select = format!("to run in {name}: flynn -a {name} {command} {program}");
        let Target { cluster, app } = context.target()?;
        let app = match app {
            Ok(app) => app,
            Err(error) if form == Form::App => return Err(Error::from(error).hint(to_select)),
            Err(_) => continue,
        };
        let args = TargetArgs { app: Some(name.to_owned()), ..context.args.clone() };
        let named = Target::find(&args, &context.clusters()?, context.environment)?;
        let named_app = named.app?;
        if form == Form::Remote && context.environment.git().remote_url(name).is_none() {
            continue;
        }
        let is_other =
            |found: App| found.name != app && found.id.is_none_or(|id| id.as_str() != app.as_str());
        let found = find(&connect(&cluster)?, &named_app).await?;
        if found.is_none() && named.cluster.name == cluster.name {
            // It may be an option of the program, or a mistyped app.
            if !is_explicit && form == Form::App {
                let warning =
                    format!("warning: -a {name} goes to the command, which runs in {app}");
                context.stderr(warning)?;
            }
        } else if *is_console || named.cluster.name != cluster.name || found.is_some_and(is_other) {
            let option = if form == Form::Remote { "-r" } else { "-a" };
            let message = format!("refusing to run in {app}: the command contains {option} {name}");
            return Err(Error::msg(message).hint(to_select).hint(format!(
                "to pass {option} to the command: flynn -a {app} {command} -- {program}"
            )));
        }
    }
    Ok(())
}

/// How a name is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `-a NAME` or `--app NAME`.
    App,
    /// `-aNAME`, which usually is a group of the program's options.
    Attached,
    /// Heroku's `-r NAME` or `--remote NAME`, as the last words.
    Remote,
}

/// The names that may be meant to select an app.
fn candidates(words: &[String]) -> Vec<(&str, Form)> {
    let candidate = |start: usize| {
        if let Some((name, _)) = app_value(&words[start..]) {
            return Some((name, Form::App));
        }
        match &words[start..] {
            [option, name] if option == "-r" || option == "--remote" => {
                Some((name.as_str(), Form::Remote))
            }
            _ => words[start].strip_prefix("-a").map(|name| (name, Form::Attached)),
        }
    };
    (0..words.len()).filter_map(candidate).filter(|(name, _)| is_name(name)).collect()
}

/// The app that has this name, or had it before a rename.
async fn find(controller: &Controller, name: &str) -> Result<Option<App>> {
    if let Some(app) = optional(controller.app(name).await)? {
        return Ok(Some(app));
    }
    let mut apps = controller.apps().await?.into_iter();
    Ok(apps.find(|app| app.names().any(|known| known == name)))
}
