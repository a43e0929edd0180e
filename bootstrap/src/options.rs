//! The options of a bootstrap, validated before anything is changed.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

/// The options of a bootstrap or an update.
#[derive(Clone, Debug)]
pub struct Options {
    /// Where `bootstrap.json` is kept.
    pub data_dir: PathBuf,
    /// How many hosts there must be; as many as `peer_ips` by default, else 1.
    pub min_hosts: Option<usize>,
    /// The hosts' addresses; empty means only the local host.
    pub peer_ips: Vec<Ipv4Addr>,
    pub local_host_url: String,
    /// The port of the other hosts' daemons.
    pub host_port: u16,
    /// How long hosts may take to come up.
    pub timeout: Duration,
    /// How long a job may take to start.
    pub job_timeout: Duration,
    /// How long the target of a wait step may take.
    pub wait_timeout: Duration,
    /// Whether to start only discoverd and the overlay.
    pub layer0: bool,
    /// Run these steps only; all if empty.
    pub steps: Vec<String>,
    /// The environment: `CLUSTER_DOMAIN` and the others of the documentation.
    pub env: BTreeMap<String, String>,
    /// A manifest passed on the command line, which is always rejected.
    pub manifest: Option<PathBuf>,
    /// The location of a backup to start from, as [`kit_backup::Source::find`] takes it.
    pub from_backup: Option<PathBuf>,
    /// That backup, if the caller has read it already.
    pub backup: Option<std::sync::Arc<kit_backup::Backup>>,
    /// The file with the key of an encrypted backup.
    pub identity: Option<PathBuf>,
    /// Whether the restored platform starts no apps and contacts nothing outside until it is released.
    pub hold: bool,
    /// Whether an update may restart a database even if that causes downtime.
    pub restart_database: bool,
    /// Whether an update gives the components a new component key and build key.
    pub replace_component_keys: bool,
    /// Whether an update only gives discoverd the settings of its store that are in `env`.
    pub replace_store: bool,
}

/// Why the options are invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    #[error("invalid --min-hosts value")]
    MinHosts,
    /// Two hosts lose their quorum when either fails.
    #[error("the minimum number of hosts for a multi-node cluster is 3, min-hosts=2 is invalid")]
    TwoHosts,
    #[error("{0}: custom manifests are not supported: select built-in steps with --steps")]
    Manifest(String),
    #[error("unknown step {name:?}: expected one of {known}")]
    UnknownStep { name: String, known: String },
}

impl Options {
    /// The defaults: only the local host, and an empty environment.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            data_dir: data_dir.into(),
            min_hosts: None,
            peer_ips: Vec::new(),
            local_host_url: format!("http://127.0.0.1:{}", host_api::PORT),
            host_port: host_api::PORT,
            timeout: Duration::from_secs(120),
            job_timeout: Duration::from_secs(30),
            wait_timeout: Duration::from_secs(300),
            layer0: false,
            steps: Vec::new(),
            env: BTreeMap::new(),
            manifest: None,
            from_backup: None,
            backup: None,
            identity: None,
            hold: false,
            restart_database: false,
            replace_component_keys: false,
            replace_store: false,
        }
    }

    /// How many hosts there must be.
    pub fn hosts_wanted(&self) -> usize {
        self.min_hosts.unwrap_or(self.peer_ips.len().max(1))
    }

    /// Whether components run without replicas.
    pub fn is_singleton(&self) -> bool {
        match self.env.get("SINGLETON").filter(|value| !value.is_empty()) {
            Some(value) => value == "true",
            None => self.hosts_wanted() == 1,
        }
    }

    /// The URLs of the hosts' APIs.
    pub fn host_urls(&self) -> Vec<String> {
        if self.peer_ips.is_empty() {
            return vec![self.local_host_url.clone()];
        }
        self.peer_ips.iter().map(|ip| format!("http://{ip}:{}", self.host_port)).collect()
    }

    pub(crate) fn check(&self, known: &[&str]) -> Result<(), OptionsError> {
        if let Some(path) = &self.manifest {
            return Err(OptionsError::Manifest(path.display().to_string()));
        }
        match self.hosts_wanted() {
            0 => return Err(OptionsError::MinHosts),
            2 => return Err(OptionsError::TwoHosts),
            _ => {}
        }
        let unknown = self.steps.iter().find(|name| !known.contains(&name.as_str()));
        unknown.map_or(Ok(()), |name| {
            Err(OptionsError::UnknownStep { name: name.clone(), known: known.join(", ") })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_hosts(min_hosts: Option<usize>, peers: u8) -> Options {
        let peer_ips = (0..peers).map(|n| Ipv4Addr::new(192, 0, 2, n)).collect();
        Options { min_hosts, peer_ips, ..Options::new("/nowhere") }
    }

    #[test]
    fn host_count_defaults_to_the_number_of_peers() {
        for (options, wanted, singleton) in [
            (with_hosts(None, 0), 1, true),
            (with_hosts(None, 3), 3, false),
            (with_hosts(Some(5), 3), 5, false),
        ] {
            assert_eq!((options.hosts_wanted(), options.is_singleton()), (wanted, singleton));
        }
        let mut forced = with_hosts(None, 3);
        forced.env.insert("SINGLETON".to_owned(), "true".to_owned());
        assert!(forced.is_singleton());
    }

    #[test]
    fn invalid_options_are_rejected() {
        let known = ["discoverd", "flannel"];
        let message = |options: Options| options.check(&known).unwrap_err().to_string();
        assert_eq!(
            message(with_hosts(Some(2), 0)),
            "the minimum number of hosts for a multi-node cluster is 3, min-hosts=2 is invalid"
        );
        assert_eq!(message(with_hosts(Some(0), 0)), "invalid --min-hosts value");
        let steps = vec!["flannel".to_owned(), "nothing".to_owned()];
        assert_eq!(
            message(Options { steps, ..with_hosts(None, 0) }),
            "unknown step \"nothing\": expected one of discoverd, flannel"
        );
        let manifest = Some(PathBuf::from("/etc/flynn/bootstrap-manifest.json"));
        assert!(message(Options { manifest, ..with_hosts(None, 0) }).contains("--steps"));
        assert_eq!(with_hosts(None, 3).check(&known), Ok(()));
    }
}
