//! Chooses the job network of a new cluster, and checks it against the hosts' firewalls and routes.

use std::path::Path;

use host_api::{ConflictKind, NetworkConflict};
use netplan::{Block, DEFAULT_NETWORKS};

use crate::hinted;

/// A job network that the hosts can use.
#[derive(Debug, PartialEq, Eq)]
pub struct JobNetwork {
    pub network: Block,
    /// `warning:` and `hint:` lines for conflicts that do not prevent the bootstrap.
    pub warnings: String,
}

/// Parses the value of `--network`.
fn parse(text: &str) -> anyhow::Result<Block> {
    netplan::parse_job_network(text)
        .map_err(|error| anyhow::anyhow!("invalid --network {text}: {error}"))
}

/// The network of the platform in `data_dir`, else the `given` one, else the first default that overlaps nothing.
/// `conflicts` inspects the hosts. Conflicts are only warnings for an existing platform, whose repair they must not
/// prevent.
pub async fn choose_job_network(
    data_dir: &Path,
    given: Option<&str>,
    conflicts: impl AsyncFn(Block) -> Vec<NetworkConflict>,
) -> anyhow::Result<JobNetwork> {
    if let Some(existing) = bootstrap::job_network(data_dir)? {
        if given.is_some_and(|given| given != existing) {
            let message = format!("the job network of this platform is {existing}");
            let hint = "omit --network; to change it, restore a backup with \
                        `flynn-host install --from-backup FILE --network CIDR`";
            return Err(hinted(message, hint));
        }
        let network = existing.parse()?;
        return Ok(JobNetwork { network, warnings: warnings(&conflicts(network).await) });
    }
    let candidates = match given {
        Some(text) => vec![parse(text)?],
        None => DEFAULT_NETWORKS.to_vec(),
    };
    let mut overlaps = Vec::new();
    for network in candidates {
        let found = conflicts(network).await;
        let of_kind = |kind| found.iter().filter(move |conflict| conflict.kind == kind);
        if let Some(overlap) = of_kind(ConflictKind::Overlap).next() {
            overlaps.push(overlap.message.clone());
        } else if let Some(blocked) = of_kind(ConflictKind::JobsBlocked).next() {
            return Err(hinted(&blocked.message, hint(blocked)));
        } else {
            return Ok(JobNetwork { network, warnings: warnings(&found) });
        }
    }
    Err(hinted(overlaps.join("; "), "choose an unused private network with --network CIDR"))
}

/// Fails if a host with these conflicts cannot join a cluster. Otherwise returns them as warnings.
pub fn check_job_network(conflicts: &[NetworkConflict]) -> anyhow::Result<String> {
    let is_fatal = |kind| [ConflictKind::Overlap, ConflictKind::JobsBlocked].contains(&kind);
    match conflicts.iter().find(|conflict| is_fatal(conflict.kind)) {
        Some(conflict) => Err(hinted(&conflict.message, hint(conflict))),
        None => Ok(warnings(conflicts)),
    }
}

pub(crate) fn warnings(conflicts: &[NetworkConflict]) -> String {
    let lines = |it: &NetworkConflict| format!("warning: {}\nhint: {}\n", it.message, hint(it));
    conflicts.iter().map(lines).collect()
}

fn hint(conflict: &NetworkConflict) -> String {
    if conflict.commands.is_empty() {
        return "see \"The job network\" in docs/operating/firewalls.md".to_owned();
    }
    format!("run as root:\n  {}", conflict.commands.join("\n  "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses on a host that has `kind` of conflict with every network in 10.0.0.0/8.
    async fn choose(given: Option<&str>, kind: ConflictKind) -> Result<(String, String), String> {
        let conflicts = async |network: Block| {
            let conflict =
                NetworkConflict { kind, message: "no".into(), commands: vec!["a".into()] };
            Vec::from_iter((network.first().octets()[0] == 10).then_some(conflict))
        };
        match choose_job_network(Path::new("/nowhere"), given, conflicts).await {
            Ok(chosen) => Ok((chosen.network.to_string(), chosen.warnings)),
            Err(error) => Err(crate::format_error(&error)),
        }
    }

    #[tokio::test]
    async fn an_overlapping_default_is_skipped_and_an_overlapping_choice_refused() {
        let next = choose(None, ConflictKind::Overlap).await;
        assert_eq!(next, Ok(("172.28.0.0/16".to_owned(), String::new())));
        let refused = choose(Some("10.1.0.0/16"), ConflictKind::Overlap).await.unwrap_err();
        assert!(refused.contains("hint: choose an unused private network"), "{refused}");
        let invalid = choose(Some("10.1.0.0"), ConflictKind::Overlap).await.unwrap_err();
        assert!(invalid.starts_with("error: invalid --network 10.1.0.0: expected"), "{invalid}");
    }

    #[tokio::test]
    async fn blocked_jobs_are_an_error_and_closed_ports_a_warning() {
        let blocked = choose(None, ConflictKind::JobsBlocked).await;
        assert_eq!(blocked, Err("error: no\nhint: run as root:\n  a\n".to_owned()));
        let (_, warnings) = choose(None, ConflictKind::PortsClosed).await.unwrap();
        assert_eq!(warnings, "warning: no\nhint: run as root:\n  a\n");
    }
}
