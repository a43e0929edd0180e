//! `flynn promote`: runs one app's build in another app. The controller does the work and reports its steps.

use controller_api::{Promotion, PromotionEvent};
use kit_http::SseError;

use crate::context::{Context, write_all};
use crate::deploy;
use crate::error::{Error, Result};
use crate::target::{Target, TargetArgs};

/// Run one app's build in another app, with that app's own variables and settings
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn promote [-r <release>] <from-app> <to-app>")]
pub(crate) struct Args {
    /// Release of the first app, by number (v12) or ID; defaults to its current one
    #[arg(short, long, value_parser = deploy::reference)]
    release: Option<String>,
    /// App or git remote that has the build
    #[arg(value_name = "app")]
    from: String,
    /// App or git remote to deploy it to
    #[arg(value_name = "app")]
    to: String,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let rc = context.rc()?;
    let target = |app: &str| {
        let args = TargetArgs { app: Some(app.to_owned()), ..context.args.clone() };
        Target::find(&args, &rc, context.environment)
    };
    let (source, Target { cluster, app }) = (target(&args.from)?, target(&args.to)?);
    let (from, app) = (source.app?, app?);
    if source.cluster.name != cluster.name {
        let (first, second) = (&source.cluster.name, &cluster.name);
        return Err(Error::msg(format!("cannot promote from cluster {first} to cluster {second}"))
            .hint("both apps must be in the same cluster"));
    }
    let controller = context.connect(&cluster)?;
    let promotion = Promotion { from, release: args.release.unwrap_or_default() };
    let send = || controller.promote(&app, &promotion);
    let events = deploy::send_replacing(&controller, &app, deploy::NEWER_CHANGE, context, send);
    let mut events = events.await??;
    let mut label = String::new();
    let deployment = loop {
        let item = match events.next_item().await {
            Some(Ok(item)) => item,
            Some(Err(SseError::Server(message))) => return Err(Error::msg(message)),
            Some(Err(_)) | None => {
                return Err(Error::msg(
                    "the connection to the controller was lost during the promotion",
                )
                .hint(format!("check `flynn -a {app} release`, and promote again if needed")));
            }
        };
        match serde_json::from_str(&item.data) {
            Ok(PromotionEvent::Release(release)) => {
                label = release.label();
                context
                    .stderr(format!("Created release {label} of {app}: {}", release.description))?;
            }
            Ok(PromotionEvent::Command) => context.stderr("Running release command...")?,
            Ok(PromotionEvent::Warning(text)) => context.stderr(format!("warning: {text}"))?,
            Ok(PromotionEvent::Output(text)) => write_all(context.streams.out, text)?,
            Ok(PromotionEvent::Deployment(deployment)) => break deployment,
            // An event of a newer controller.
            Err(_) => {}
        }
    };
    let result = deploy::finish(&controller, &app, &deployment, context).await;
    result.map_err(|error| match registry_api::port_hint(&error.description()) {
        Some(_) => error.hint(format!(
            "variables are not promoted: for another port, run `flynn -a {app} env set PORT=NUMBER`"
        )),
        None => error,
    })?;
    context.stderr(format!("Deployed {label} to {app}."))
}
