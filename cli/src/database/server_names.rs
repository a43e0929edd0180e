//! The names that a terminal shows for the database servers of teams. The API knows them as `ENGINE-UUID`.

use controller_api::TeamServer;

use crate::connection::Controller;
use crate::error::Result;

/// The name of one of `all`, such as `shop-postgres-17`. Servers that would share a name keep those of the API.
pub(crate) fn readable_name(server: &TeamServer, all: &[TeamServer]) -> String {
    let name = server.short_name();
    let is_shared = all.iter().any(|it| it.name != server.name && it.short_name() == name);
    if is_shared { server.name.clone() } else { name }
}

/// The API's name for a [`readable_name`]. Any other text is returned as it is.
pub(crate) async fn resolve(controller: &Controller, text: &str) -> Result<String> {
    let all = controller.team_servers().await?;
    let found = all.iter().find(|server| readable_name(server, &all) == text);
    Ok(found.map_or(text, |server| &server.name).to_owned())
}
