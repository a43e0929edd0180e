//! Adds and removes the ports of a process type.

use axum::extract::Path;
use controller_api::MAX_PORTS;
use kit_http::ApiError;

use super::settings::{Changed, edit_process};
use crate::apps::releases::{self, Author};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::state::Controller;
use crate::store;

type PortPath = Path<(String, String, String, String)>;

/// `PUT /apps/A/processes/:type/ports/:protocol/:port`
pub(crate) async fn put(
    controller: Controller,
    caller: Caller,
    Path((app, name, proto, port)): PortPath,
    author: Author,
) -> Changed {
    let port = parse(&proto, &port)?;
    refuse_without_build(&controller, &app).await?;
    edit_process(&controller, &caller, (app, name.clone()), &author, |app, process, _| {
        let before = process.ports.len();
        process.expose(&app.name, &name, port, &proto);
        if process.ports.len() > before.max(MAX_PORTS) {
            let text = format!("a process type can have at most {MAX_PORTS} ports");
            return Err(Error::invalid(text));
        }
        Ok(())
    })
    .await
}

/// `DELETE /apps/A/processes/:type/ports/:protocol/:port`
pub(crate) async fn delete(
    controller: Controller,
    caller: Caller,
    Path((app, name, proto, port)): PortPath,
    author: Author,
) -> Changed {
    let port = parse(&proto, &port)?;
    let routes = {
        let client = controller.client().await?;
        store::routes::of_app(&client, &store::apps::find_id(&client, &app).await?).await?
    };
    edit_process(&controller, &caller, (app, name.clone()), &author, |_, process, _| {
        let index = process.ports.iter().position(|it| it.is(port, &proto));
        let index =
            index.ok_or_else(|| Error::invalid(format!("{name} has no port {port}/{proto}")))?;
        let removed = process.ports.remove(index);
        let Some(service) = removed.service_name() else { return Ok(()) };
        if service == process.service {
            return Err(Error::invalid(format!(
                "cannot remove {port}/{proto}: it is the main port of {name}"
            )));
        }
        match routes.iter().find(|route| route.service == service) {
            None => Ok(()),
            Some(route) => Err(ApiError::conflict(format!(
                "the route {} points to {port}/{proto}: remove the route first",
                route.full_id().unwrap_or_default()
            ))
            .into()),
        }
    })
    .await
}

/// The first build gives a process type its main port, which has to be the first one.
async fn refuse_without_build(controller: &Controller, app: &str) -> Result<()> {
    let client = controller.client().await?;
    let app = store::apps::find(&client, app).await?;
    if releases::current_or_empty(&client, &app).await?.artifacts.is_empty() {
        let text = format!("cannot add a port to {}: deploy the app first", app.name);
        return Err(Error::invalid(text));
    }
    Ok(())
}

fn parse(proto: &str, port: &str) -> Result<u16> {
    if !["tcp", "udp"].contains(&proto) {
        return Err(Error::invalid(format!("invalid protocol {proto:?}: expected tcp or udp")));
    }
    let number = port.parse().ok().filter(|number| *number != 0);
    number.ok_or_else(|| Error::invalid(format!("invalid port {port:?}: expected 1 to 65535")))
}
