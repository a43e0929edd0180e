//! Runs one invocation, from arguments to exit status.

use crate::arguments::Invocation;
use crate::commands::Command;
use crate::context::{Context, Streams};
use crate::environment::Environment;
use crate::target::TargetArgs;

/// Runs one invocation. `words` do not include the program's own name.
pub async fn run<'a>(words: Vec<String>, environment: &'a Environment, streams: Streams<'a>) -> u8 {
    let invocation = match Invocation::parse(words) {
        Ok(invocation) => invocation,
        Err(exit) => {
            let _ = streams.out.write_all(exit.text.as_bytes());
            return exit.status;
        }
    };
    let args = TargetArgs {
        app: invocation.app.or_else(|| environment.app.clone()),
        cluster: invocation.cluster.or_else(|| environment.cluster.clone()),
    };
    let mut context = Context { environment, args, words: invocation.rest.clone(), streams };
    let result = match Command::named(&invocation.command) {
        Some(command) => command.run(&invocation.rest, &mut context).await,
        None => Err(Command::unknown(&invocation.command)),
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
