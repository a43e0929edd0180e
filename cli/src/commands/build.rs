//! `flynn build`: lists, follows and cancels builds.

use controller_api::{Build, DeployKey};

use crate::context::Context;
use crate::deploy::build::{failed, follow};
use crate::error::{Error, Result};
use crate::render::age;

/// List, follow and cancel builds of pushes, git URLs, images and archives
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// Number or ID of a build. Prints its output until it has finished, and fails unless it succeeded
    build: Option<String>,
    /// Print JSON. For a build, print its state instead of its output
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Cancel a build whose deployment has not started
    Cancel {
        /// Its number or ID
        build: String,
    },
    /// Delete the cached dependencies and Dockerfile layers, so that the next build starts without them
    ClearCache,
    /// Print the app's public deploy key, with which builds fetch over SSH
    Key {
        /// Create a new key, and forget the host keys that builds have seen. Requires the role admin
        #[arg(long)]
        replace: bool,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    match (args.action, args.build) {
        (None, None) => {
            let builds = controller.builds(&app).await.map_err(failed)?;
            list(&builds, args.json, context)
        }
        (None, Some(id)) => {
            let build = controller.build(&app, &id).await.map_err(failed)?;
            if args.json {
                context.json(&build)
            } else {
                follow(&controller, &build, context).await
            }
        }
        (Some(Action::Cancel { build }), None) => {
            let build = controller.cancel_build(&app, &build).await.map_err(failed)?;
            context.report(args.json, &build, &format!("Canceled build {}.", build.number))
        }
        (Some(Action::ClearCache), None) => {
            let cleared = controller.clear_build_cache(&app).await?;
            let text = match cleared.existed {
                true => format!("Cleared the build cache of {app}."),
                false => format!("{app} has no build cache."),
            };
            context.report(args.json, &cleared, &text)
        }
        (Some(Action::Key { replace }), None) => {
            let key = match replace {
                true => controller.replace_deploy_key(&app).await,
                false => controller.deploy_key(&app).await,
            };
            let key: DeployKey = key.map_err(failed)?;
            if args.json { context.json(&key) } else { context.stdout(key.public_key) }
        }
        (Some(_), Some(id)) => {
            Err(Error::msg(format!("unexpected argument {id:?} before the command")))
        }
    }
}

fn list(builds: &[Build], json: bool, context: &mut Context<'_>) -> Result<()> {
    let header = ["BUILD", "STATE", "SOURCE", "COMMIT", "MESSAGE", "REQUESTED BY", "CREATED"];
    context.list(json, builds, header, |build| {
        [
            build.number.to_string(),
            build.state.to_string(),
            build.source.clone(),
            format!("{:.7}", build.commit),
            format!("{:.50}", build.message),
            build.requested_by.clone(),
            age(build.created_at),
        ]
    })
}
