//! Catches `flynn run CMD -a APP`, which would pass the option to the command and run it in another app.

use controller_api::App;

use crate::connection::{Controller, optional};
use crate::error::{Error, Result};

/// Refuses a command with `-a NAME` if `NAME` is another app. `arguments` are all words after `run`.
pub(super) async fn check(
    controller: &Controller,
    app: &str,
    arguments: &[String],
    command: &[String],
) -> Result<()> {
    let options = &arguments[..arguments.len().saturating_sub(command.len())];
    if options.iter().any(|word| word == "--") {
        return Ok(());
    }
    for (position, name) in app_names(command) {
        if position == 0 {
            return Err(Error::msg("-a must come before the command")
                .hint(format!("flynn -a {name} run COMMAND")));
        }
        let named = optional(controller.app(name).await)?;
        let is_other =
            |named: App| named.name != app && named.id.is_none_or(|id| id.as_str() != app);
        if named.is_some_and(is_other) {
            let message = format!("refusing to run in {app}: the command contains -a {name}");
            return Err(Error::msg(message)
                .hint(format!("to run in {name}: flynn -a {name} run COMMAND"))
                .hint(format!("to pass -a to the command: flynn -a {app} run -- COMMAND")));
        }
    }
    Ok(())
}

/// The values of `-a` and `--app` that can be an app's name, each with the option's position.
fn app_names(command: &[String]) -> Vec<(usize, &str)> {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let names = command.iter().enumerate().filter_map(|(position, word)| {
        let name = match word.as_str() {
            "-a" | "--app" => command.get(position + 1)?.as_str(),
            word => word.strip_prefix("--app=").or_else(|| word.strip_prefix("-a="))?,
        };
        is_name(name).then_some((position, name))
    });
    names.collect()
}
