//! The client and the components of 0.6.0 need this. They send a job's command both as `args` and as `entrypoint` and
//! `cmd`, and they send back releases that a controller of 0.6.0 has returned with removed fields.

/// The field beside which a removed one is accepted. It had precedence in 0.6.0, so the request keeps its meaning.
pub(super) fn superseding_field(removed: &str) -> Option<&'static str> {
    match removed {
        "cmd" | "entrypoint" => Some("args"),
        "data" => Some("volumes"),
        "artifact" => Some("artifacts"),
        _ => None,
    }
}
