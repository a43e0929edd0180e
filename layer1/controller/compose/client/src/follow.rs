//! Shows an operation's steps as they happen, with the output of its builds and jobs.

use std::time::Duration;

use controller_api::{Client, ComposeStep, Denial, Followed, OperationStatus};

use crate::render::printable;
use crate::{Error, Output};

/// How often in a row a build's output is requested without result, and the pause between the requests.
const MAX_ATTEMPTS: u32 = 30;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Takes an operation of any kind, and returns it when it has finished, whether it is complete or has failed.
pub async fn follow<T: Followed>(
    client: &Client,
    mut operation: T,
    output: &mut impl Output,
) -> Result<T, Error> {
    let mut shown = 0;
    loop {
        for step in operation.steps().iter().skip(shown) {
            show(client, step, output).await;
            shown += 1;
        }
        output.status(operation.progress().map(|it| printable(&it.to_string())));
        if operation.status() != OperationStatus::Running {
            return Ok(operation);
        }
        operation = client.await_progress(&operation).await?;
    }
}

async fn show(client: &Client, step: &ComposeStep, output: &mut impl Output) {
    // Only the steps of services lack a label in their text.
    let label = match step.service.as_str() {
        "" => String::new(),
        service if step.is_warning => format!("warning: {service}: "),
        service => format!("{service}: "),
    };
    print(&label, &step.text, output).await;
    let Some(app) = &step.app else { return };
    let prefix = format!("{} | ", step.service);
    let is_complete = match (&step.build, &step.run) {
        (Some(build), _) => stream_build(client, (app.as_str(), build), &prefix, output).await,
        (None, Some(run)) => {
            let text = client.run_output(app.as_str(), run).await;
            print(&prefix, text.as_deref().unwrap_or_default(), output).await;
            text.is_ok()
        }
        (None, None) => true,
    };
    // The operation does not depend on its output being read.
    if !is_complete {
        print(&prefix, "[the output is unavailable]", output).await;
    }
}

/// Whether the output was shown to its end.
async fn stream_build(
    client: &Client,
    (app, build): (&str, &str),
    prefix: &str,
    output: &mut impl Output,
) -> bool {
    let (mut position, mut attempts) = (0, 0);
    while attempts < MAX_ATTEMPTS {
        attempts += 1;
        match client.follow_build(app, build, position).await {
            Ok(mut stream) => {
                while let Some(Ok(piece)) = stream.next_output().await {
                    print(prefix, &piece.text, output).await;
                    if piece.build.is_some() {
                        return true;
                    }
                    (position, attempts) = (piece.position, 0);
                }
            }
            Err(error) if Denial::from_error(&error).is_some() => return false,
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    false
}

async fn print(prefix: &str, text: &str, output: &mut impl Output) {
    for line in text.lines() {
        output.line(&printable(&format!("{prefix}{line}"))).await;
    }
}
