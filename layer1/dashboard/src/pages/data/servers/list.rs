//! The list of the servers that the visitor can see.

use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Redirect;
use futures_util::{StreamExt as _, stream};
use kit_http::routing::get;

use super::{Inventory, Server};
use crate::Routes;
use crate::page::{Page, View, render};
use crate::pages::access::{Listing, Pager};
use crate::pages::data::{CONCURRENT_REQUESTS, STATUS_TIMEOUT};
use crate::ui::{self, Tone};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/databases", get(show))
        // Bookmarks may still name the page that only cluster admins had.
        .route("/cluster/databases", get(async || Redirect::to("/databases")))
}

#[derive(Template)]
#[template(path = "data/servers/list.html")]
struct ListPage {
    page: Page,
    search: String,
    servers: Vec<Server>,
    pager: Pager,
}

async fn show(page: Page, Query(listing): Query<Listing>) -> View {
    let (own, inventory) = tokio::join!(page.api.team_servers(), Inventory::read(&page));
    let own = own?;
    let inventory = inventory?;
    let others = if page.who.cluster_admin { inventory.other_servers(&own) } else { Vec::new() };
    let mut servers = Vec::from_iter(own.into_iter().filter_map(Server::of_team).chain(others));
    servers.sort_by_cached_key(|it| {
        (it.space_problem().is_none(), it.own.is_none(), it.title.clone())
    });
    let (mut servers, pager) = listing.select(servers, |server| &server.title);
    for server in &mut servers {
        server.databases = inventory.databases_on(server);
    }
    let requests = Vec::from_iter(servers.iter_mut().map(|it| it.read_state(&page)));
    let read = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS).collect::<()>();
    // The state of the servers that were not reached is unknown.
    tokio::time::timeout(STATUS_TIMEOUT, read).await.unwrap_or_default();
    servers.retain(|server| !server.is_absent());
    servers.sort_by_cached_key(|server| server.state().tone.min(Tone::Busy));
    render(&ListPage { page, search: listing.search, servers, pager })
}
