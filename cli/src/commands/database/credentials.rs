//! `credentials rotate`: a new password for the app's database, in every app that uses it.

use controller_api::{OperationKind, OperationRequest};

use super::Engine;
use crate::commands::resource::{operation, required_id};
use crate::context::Context;
use crate::error::Result;

#[derive(Debug, clap::Subcommand)]
pub(in crate::commands) enum Action {
    /// Change the password and redeploy all apps that use the database
    Rotate,
}

pub(in crate::commands) async fn rotate(
    engine: &Engine,
    db: Option<&str>,
    context: &mut Context<'_>,
) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let resource = engine.resource(&controller, &app, db).await?;
    let request = OperationRequest::for_resource(
        OperationKind::Rotate,
        engine.provider,
        required_id(&resource)?,
    );
    operation::complete(&request, context).await.map(drop)
}
