//! `sdutil render`: keeps a file in step with discoverd.
//!
//! The file is written only from complete lists of instances. While discoverd is unavailable no list changes, so
//! neither does the file.

mod output;
mod template;
mod watches;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use discoverd_api::Client;
use kit_backoff::Backoff;
use tokio::time::{sleep, timeout};

use self::output::Output;
use self::template::Template;
use self::watches::Watches;

/// Changes that follow each other this closely cause one reload.
const SETTLE_TIME: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct RenderArgs {
    /// Shell command that tests the new contents, which are in the file $SDUTIL_FILE. If it fails, OUT is kept.
    #[arg(long, value_name = "CMD")]
    check: Option<String>,
    /// Shell command to run at startup and after each change of OUT. It is retried until it succeeds.
    #[arg(long, value_name = "CMD")]
    reload: Option<String>,
    /// Exit after the first attempt, with status 1 if it failed.
    #[arg(long)]
    once: bool,
    /// Seconds after which a command is killed, and for which --once waits for discoverd.
    #[arg(long, value_name = "SECONDS", default_value_t = 30)]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    timeout: u16,
    /// A Jinja template.
    template: PathBuf,
    /// The file to write.
    out: PathBuf,
}

pub(crate) async fn run(args: RenderArgs, client: Client) -> anyhow::Result<()> {
    let template = Template::read(&args.template)?;
    let (mut output, mut watches) = (Output::new(&args)?, Watches::new(client));
    let limit = Duration::from_secs(args.timeout.into());
    if args.once {
        let Ok(text) = timeout(limit, render(&template, &mut watches)).await else {
            bail!("discoverd did not list {} within {limit:?}", watches.missing());
        };
        return output.apply(&text?).await;
    }
    tokio::select! {
        biased;
        stopped = kit_tasks::terminate_signal() => stopped.context("cannot handle signals"),
        () = follow(&template, &mut watches, &mut output) => Ok(()),
    }
}

/// Renders the template after each change, and never returns.
async fn follow(template: &Template, watches: &mut Watches, output: &mut Output) {
    let mut delays = Backoff::new(RETRY_DELAY, RETRY_DELAY_MAX, std::process::id().into());
    loop {
        let applied = match render(template, watches).await {
            Ok(text) => output.apply(&text).await,
            Err(error) => Err(error),
        };
        if let Err(error) = applied {
            tracing::error!("{error:#}");
            // Either a change or the end of the delay starts the next attempt.
            let _ = timeout(delays.next_delay(), watches.changed()).await;
        } else {
            delays.reset();
            watches.changed().await;
        }
        sleep(SETTLE_TIME).await;
    }
}

/// Renders until the template has used only services whose instances are known.
async fn render(template: &Template, watches: &mut Watches) -> anyhow::Result<String> {
    loop {
        let known = watches.snapshot();
        let (text, used) = template.render(known.clone());
        if used.iter().all(|service| known.contains_key(service)) {
            if text.is_ok() {
                watches.retain(&used);
            }
            return text;
        }
        watches.add(&used).await;
    }
}
