//! The forms of a server's page.

use axum::Router;
use axum::extract::Path;
use controller_api::{PurgeRequest, TeamServerChange};
use kit_http::routing::post;

use super::Server;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::Page;
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/databases/{server}/resize", post(resize))
        .route("/databases/{server}/replicas", post(resize))
        .route("/databases/{server}/growth", post(resize))
        .route("/databases/{server}/copies/{id}/purge", post(purge))
        .route("/databases/{server}/remove", post(remove))
}

/// An empty field keeps its value. The forms never repeat the current size, because a disk may have grown meanwhile.
async fn resize(Api(api): Api, Path(name): Path<String>, fields: Fields) -> Result<Done> {
    let change = TeamServerChange {
        memory: fields.size("memory")?,
        disk: fields.size("disk")?,
        grow: fields.parse_optional("grow", "true or false")?,
        replicas: fields.parse_optional("replicas", "1 or 3")?,
    };
    if change == TeamServerChange::default() {
        return Err(Error::invalid("Enter a new memory limit or disk size."));
    }
    let server = api.change_team_server(&name, &change).await?;
    Ok(Done::notice(match change.grow {
        _ if server.is_restarting => "The server is restarting with its new size.",
        Some(true) => "The disk now grows before it fills.",
        Some(false) => "The disk now keeps its size.",
        None if change.replicas.is_some() => "The new replicas are starting.",
        None => "The server was resized.",
    }))
}

async fn purge(
    page: Page,
    Path((name, id)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let server = Server::find(&page, &name).await?;
    fields.confirm(&server.title)?;
    page.api.purge_copy(server.engine.provider, &PurgeRequest { id, server: Some(name) }).await?;
    Ok(Done::notice("The copy was purged."))
}

async fn remove(Api(api): Api, Path(name): Path<String>, fields: Fields) -> Result<Done> {
    let title = api.team_server(&name).await?.short_name();
    fields.confirm(&title)?;
    match fields.has("destroy") {
        true => api.delete_team_server_confirmed(&name).await?,
        false => api.delete_team_server(&name).await?,
    }
    Ok(Done::notice(format!("The server {title} was removed.")).go_to("/databases"))
}
