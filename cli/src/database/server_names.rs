//! The names that a terminal shows for the database servers of teams. The API knows them as `ENGINE-UUID`.

use controller_api::{ServerKind, TeamServer, short_id};

use crate::connection::{Controller, optional};
use crate::error::Result;

/// The name of one of `all`, such as `shop-postgres-17`. Servers that would share a name keep those of the API.
pub(crate) fn readable_name(server: &TeamServer, all: &[TeamServer]) -> String {
    let name = derive_name(server);
    let is_shared = all.iter().any(|it| it.name != server.name && derive_name(it) == name);
    if is_shared { server.name.clone() } else { name }
}

/// The API's name for a [`readable_name`]. Any other text is returned as it is.
pub(crate) async fn resolve(controller: &Controller, text: &str) -> Result<String> {
    let all = optional(controller.team_servers().await)?.unwrap_or_default();
    let found = all.iter().find(|server| readable_name(server, &all) == text);
    Ok(found.map_or(text, |server| &server.name).to_owned())
}

fn derive_name(server: &TeamServer) -> String {
    let suffix = match server.kind {
        ServerKind::Team => "",
        ServerKind::Previews => "previews",
        // A team can have many of them.
        ServerKind::Dedicated => server.name.split_once('-').map_or("", |(_, id)| short_id(id)),
    };
    let parts = [server.team.as_str(), &server.provider, &server.version, suffix];
    Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("-")
}
