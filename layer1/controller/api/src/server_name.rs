//! The name that people see for a team's database server. The API knows it as `ENGINE-UUID`.

use crate::{ServerKind, TeamServer, short_id};

impl TeamServer {
    /// Such as `shop-postgres-17`. Unlike `name`, it may not be unique.
    pub fn short_name(&self) -> String {
        let suffix = match self.kind {
            ServerKind::Team => "",
            ServerKind::Previews => "previews",
            // A team can have many of them.
            ServerKind::Dedicated => self.name.split_once('-').map_or("", |(_, id)| short_id(id)),
        };
        let parts = [self.team.as_str(), &self.provider, &self.version, suffix];
        Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join("-")
    }
}
