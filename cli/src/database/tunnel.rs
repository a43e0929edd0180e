//! `tunnel`: forwards the connections to a local port through the controller to the database's primary.

use std::net::Ipv4Addr;
use std::time::Duration;

use controller_api::ClientError;
use controller_api::tunnel::{MAX_CONNECTIONS, relay};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};

use super::{Attached, Selection};
use crate::context::Context;
use crate::error::{Error, Result};

/// Accepting fails while the process has no free file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// Runs until the process is interrupted, or the database is removed.
pub(super) async fn run(db: Selection<'_>, port: u16, context: &mut Context<'_>) -> Result<()> {
    let database = Attached::find(db, context).await?;
    let status = database.controller.provider_status(db.engine.provider).await?;
    let missing = || Error::msg(format!("the {} provider offers no tunnels", db.engine.provider));
    let client =
        status.description.and_then(|description| description.tunnel).ok_or_else(missing)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|error| {
        Error::io(format!("cannot listen on 127.0.0.1:{port}"))(error)
            .hint("choose another port, or omit --port to get a free one")
    })?;
    let address = listener.local_addr().map_err(Error::io("cannot read the local port"))?;
    // A URL is printed only if it works.
    let Attached { controller, app, id, resource } = &database;
    drop(controller.connect_to_resource(app, id).await?);

    crate::attached::run_until_interrupted();
    let client = client.fill(&resource.env, address.port());
    context.stderr(format!(
        "Forwarding {address} to the {} database of {app}. Press Ctrl-C to stop.\nConnect with: {}",
        db.engine.title, client.command
    ))?;
    context.stdout(client.url)?;

    let mut open = FuturesUnordered::new();
    loop {
        let problem = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((local, _)) if open.len() < MAX_CONNECTIONS => {
                    open.push(forward(&database, local));
                    continue;
                }
                Ok(_) => format!("the tunnel has reached its limit of {MAX_CONNECTIONS} connections"),
                Err(error) => {
                    tokio::time::sleep(ACCEPT_DELAY).await;
                    error.to_string()
                }
            },
            Some(ended) = open.next() => match ended {
                Ok(()) => continue,
                Err(error) if matches!(error.missing_kind(), Some("app" | "resource")) => {
                    return Err(error.into());
                }
                Err(error) => Error::from(error).description(),
            },
        };
        context.stderr(format!("warning: refused a connection: {problem}"))?;
    }
}

async fn forward(database: &Attached, local: TcpStream) -> Result<(), ClientError> {
    let remote = database.controller.connect_to_resource(&database.app, &database.id).await?;
    // It fails only if the connection is closed, which the relay notices.
    drop(local.set_nodelay(true));
    relay(local, remote).await;
    Ok(())
}
