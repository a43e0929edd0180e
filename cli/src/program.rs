//! Runs one invocation, from arguments to exit status.

use crate::arguments::app_option::Scan;
use crate::arguments::{Invocation, single_app};
use crate::commands::{Command, exit_early};
use crate::context::{Context, Streams};
use crate::environment::Environment;
use crate::error::{Error, Result};
use crate::target::TargetArgs;
use crate::{heroku, wrong_app};

/// Runs one invocation. `words` do not include the program's own name.
pub async fn run<'a>(words: Vec<String>, environment: &'a Environment, streams: Streams<'a>) -> u8 {
    let mut context =
        Context { environment, args: TargetArgs::default(), names_app: false, streams };
    let result = match Invocation::parse(words) {
        Ok(invocation) => dispatch(invocation, &mut context).await,
        Err(exit) => exit_early(&mut context, exit),
    };
    match result {
        Ok(()) => 0,
        Err(error) => {
            if let Some(message) = error.message() {
                let _ = context.stderr(message);
            }
            error.status()
        }
    }
}

async fn dispatch(invocation: Invocation, context: &mut Context<'_>) -> Result<()> {
    let Invocation { app, cluster, command: name, rest } = invocation;
    let mut given = TargetArgs { app, cluster };
    let Some(command) = Command::named(&name) else {
        return Err(Command::unknown(&name, &given, &rest));
    };
    let scan = Scan::new(command.definition(), &rest);
    if !scan.apps.is_empty() && !command.takes_app() {
        return Err(Error::msg(format!("flynn {name} does not take -a or --app"))
            .hint(format!("see 'flynn help {name}'")));
    }
    if scan.apps.iter().any(String::is_empty) {
        return Err(Error::msg("-a and --app require the name of an app"));
    }
    let apps: Vec<_> = given.app.iter().chain(&scan.apps).cloned().collect();
    given.app = single_app(&apps)?;
    context.names_app = given.app.is_some();
    context.args = TargetArgs {
        app: given.app.clone().or_else(|| context.environment.app.clone()),
        cluster: given.cluster.clone().or_else(|| context.environment.cluster.clone()),
    };
    if let Some(forwarded) = &scan.forwarded {
        wrong_app::check(forwarded, given.app.is_some(), context).await?;
    }
    let result = command.run(&scan.rest, context).await;
    result.map_err(|error| {
        let mut hints = hints(command, &error, &given, &scan);
        if error.is_unauthorized() && context.environment.token.is_some() {
            hints.push("FLYNN_TOKEN is set, and is used instead of any login".to_owned());
        }
        let Environment { token, domain, tls_pin, .. } = context.environment;
        let uses_domain = token.is_some() && domain.is_some() && command != Command::Login;
        if error.is_connect() && uses_domain && tls_pin.is_none() {
            hints
                .push("for a cluster with a self-signed certificate, set FLYNN_TLS_PIN".to_owned());
        }
        hints.into_iter().fold(error, Error::hint)
    })
}

/// Hints for a command that failed with arguments that Heroku's CLI would accept.
fn hints(command: Command, error: &Error, given: &TargetArgs, scan: &Scan) -> Vec<String> {
    let (name, words) = (command.name(), &scan.rest);
    if let Some(app) = &scan.after_own_option {
        return vec![format!("in flynn {name}, -a means --all: select the app with --app {app}")];
    }
    if command == Command::Scale {
        return heroku::dyno_size(words).into_iter().collect();
    }
    let has_subcommand = |word| command.definition().find_subcommand(word).is_some();
    if !matches!(error, Error::Usage(_)) || words.iter().any(has_subcommand) {
        return Vec::new();
    }
    let is_bare_t = |(index, word): (usize, &String)| {
        word == "-t" && words.get(index + 1).is_none_or(|next| next.starts_with('-'))
    };
    let tails =
        words.iter().any(|word| word == "--tail") || words.iter().enumerate().any(is_bare_t);
    heroku::hints(given, if command == Command::Log && tails { "logs" } else { name }, words)
}
