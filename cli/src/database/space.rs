//! The disk space of a team's server, for a terminal.

use controller_api::TeamServer;
use kit_units::Bytes;

fn rounded(bytes: u64) -> String {
    Bytes(bytes).rounded().to_string()
}

/// The used space, the usable space, and the size that the volumes can reach.
pub(crate) fn columns(server: &TeamServer) -> [String; 3] {
    let (used, usable) = server.space.map(|it| (rounded(it.used), rounded(it.usable))).unzip();
    let max = match server.space {
        _ if server.disk == 0 => String::new(),
        _ if !server.grows => "fixed".to_owned(),
        Some(space) => format!("{} ({})", rounded(space.max_disk), space.limited_by),
        None => String::new(),
    };
    [used.unwrap_or_default(), usable.unwrap_or_default(), max]
}

/// The same in one line.
pub(super) fn describe(server: &TeamServer) -> String {
    let disk = rounded(server.disk);
    let Some(space) = server.space else { return format!("{disk}, usage unknown") };
    let limit = space.limited_by.describe();
    let growth = match server.grows {
        true if space.max_disk > server.disk => {
            format!("grows up to {}, limited by {limit}", rounded(space.max_disk))
        }
        true => format!("cannot grow, limited by {limit}"),
        false => "fixed size".to_owned(),
    };
    format!("{disk}, {} used, {} free; {growth}", rounded(space.used), rounded(space.usable))
}
