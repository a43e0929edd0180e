//! `flynn-host doctor`: what is wrong with a cluster and what to do about it. It changes nothing.
//!
//! `gather` queries all components into a [`report`]; `rules` derives [`finding`]s from it. A new finding needs
//! a field of the report, a rule in `rules`, and a line in docs/operating/trouble.md.

mod finding;
mod gather;
mod layers;
mod notice;
mod remote;
mod report;
mod rules;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::Args;
use discoverd_api::{Servers, StoreProblemKind};
use serde_json::json;

use self::finding::{Finding, Severity};
pub use self::notice::UPDATE_NOTICE;
pub use self::remote::{cluster_hosts, diagnose_cluster};
use self::report::ClusterReport;
use self::rules::{Quorum, quorum};
use crate::{Target, stdout};

/// The port of discoverd on every host.
pub(crate) const DISCOVERD_PORT: u16 = 1111;

#[derive(Debug, Args)]
pub struct DoctorArgs {
    /// Print the findings as JSON.
    #[arg(long)]
    json: bool,
    /// Also read every stored layer to find damaged files. This can take minutes.
    #[arg(long)]
    layers: bool,
    /// Additional hosts to query (comma-separated IP addresses).
    #[arg(long, value_delimiter = ',')]
    peer_ips: Vec<Ipv4Addr>,
}

/// The report of a cluster and its findings.
pub(crate) struct Diagnosis {
    report: ClusterReport,
    findings: Vec<Finding>,
}

/// A discoverd without a quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LostQuorum {
    /// Reachable servers that have the log, voters first.
    pub(crate) survivors: Vec<Ipv4Addr>,
    /// Voters that do not respond.
    pub(crate) silent: BTreeSet<Ipv4Addr>,
}

/// Prints the findings. The exit status is 1 if the cluster is not healthy.
pub(crate) async fn run(args: DoctorArgs, target: &Target) -> ExitCode {
    let mut diagnosis = examine(target, &args.peer_ips).await;
    if args.layers {
        diagnosis.findings.extend(layers::check(&diagnosis.report).await);
        diagnosis.findings.sort_by_key(|finding| finding.severity);
    }
    if target.host_url.is_none() {
        diagnosis.findings.extend(notice::finding(UPDATE_NOTICE.as_ref()));
    }
    if args.json {
        stdout(&format!("{:#}\n", diagnosis.json()));
    } else {
        stdout(&diagnosis.text());
    }
    ExitCode::from(u8::from(!diagnosis.is_healthy()))
}

/// Queries all components and applies the rules.
pub(crate) async fn examine(target: &Target, peer_ips: &[Ipv4Addr]) -> Diagnosis {
    let local = format!("http://127.0.0.1:{}", host_api::PORT);
    let contacts = gather::Contacts {
        local: target.host_url.clone().unwrap_or(local),
        configured: target.configured_hosts.iter().copied().collect(),
        hosts: peer_ips.iter().copied().collect(),
        discoverd: Servers::from_env(),
        host_port: host_api::PORT,
        discoverd_port: DISCOVERD_PORT,
    };
    Diagnosis::new(gather::gather(&contacts).await)
}

/// The process types that run on every host, by app; None when the controller does not respond.
pub(crate) async fn on_every_host(target: &Target) -> Option<BTreeSet<(String, String)>> {
    let Diagnosis { report, .. } = examine(target, &[]).await;
    if report.is_layer0() {
        return Some(["discoverd", "flannel"].map(|app| (app.to_owned(), "app".to_owned())).into());
    }
    let types = report.platform.desired?.into_iter().filter(|desired| desired.on_every_host);
    let mut found = BTreeSet::new();
    for desired in types {
        let renames = report.platform.renamed.iter().filter(|(_, name)| **name == desired.app);
        found.extend(renames.map(|(former, _)| (former.clone(), desired.process.clone())));
        found.insert((desired.app, desired.process));
    }
    Some(found)
}

impl Diagnosis {
    fn new(report: ClusterReport) -> Self {
        let findings = rules::diagnose(&report);
        Self { report, findings }
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.findings.iter().all(|finding| finding.severity == Severity::Note)
    }

    /// The number of hosts that respond.
    pub(crate) fn responding(&self) -> usize {
        self.report.responding().count()
    }

    /// The names of the hosts at these addresses.
    pub(crate) fn names_of(&self, ips: &BTreeSet<Ipv4Addr>) -> String {
        self.report.names_of(ips)
    }

    /// The remaining and the missing servers, if discoverd has lost its quorum.
    pub(crate) fn lost_quorum(&self) -> Option<LostQuorum> {
        let Quorum::Lost { voters, responding } = quorum(&self.report) else { return None };
        let silent = voters.difference(&responding).copied().collect();
        // If no voter is left, a learner with the log is the next best source.
        let with_log =
            self.report.discovery.responding().filter(|(_, server)| !server.voters.is_empty());
        let learners = with_log.map(|(ip, _)| ip).filter(|ip| !responding.contains(ip));
        let survivors = responding.iter().copied().chain(learners).collect();
        Some(LostQuorum { survivors, silent })
    }

    pub(crate) fn uses_etcd(&self) -> bool {
        rules::store::stores(&self.report).next().is_some()
    }

    /// The server with the newest data, if discoverd has no leader because etcd has lost data.
    pub(crate) fn newest_copy(&self) -> Option<Ipv4Addr> {
        let Quorum::Leaderless { .. } = quorum(&self.report) else { return None };
        let (ip, store) =
            rules::store::stores(&self.report).max_by_key(|(_, store)| store.index)?;
        (store.problem.as_ref()?.kind == StoreProblemKind::Lost).then_some(ip)
    }

    /// The findings, then a summary.
    pub(crate) fn text(&self) -> String {
        format!("{}{}\n", finding::text(&self.findings), self.summary())
    }

    fn summary(&self) -> String {
        let count =
            |severity| self.findings.iter().filter(|finding| finding.severity == severity).count();
        let report = &self.report;
        let responding = report.responding().count();
        let hosts = match (responding, report.hosts.len()) {
            (1, 1) => "1 host".to_owned(),
            (all, known) if all == known => format!("{all} hosts"),
            (some, known) => format!("{some} of {known} hosts responding"),
        };
        let discoverd = match quorum(report) {
            Quorum::Held { leader, .. } if self.uses_etcd() => {
                format!("discoverd on etcd led by {}", report.name_of(leader))
            }
            Quorum::Held { leader, voters } => {
                let plural = if voters.len() == 1 { "" } else { "s" };
                let leader = report.name_of(leader);
                format!("discoverd led by {leader} with {} voter{plural}", voters.len())
            }
            Quorum::NoServers => "no discoverd".to_owned(),
            Quorum::Uninitialized => "discoverd not founded yet".to_owned(),
            Quorum::Lost { .. } | Quorum::Leaderless { .. } => {
                "discoverd without a leader".to_owned()
            }
        };
        let hosts = if report.is_layer0() { format!("{hosts} with layer 0 only") } else { hosts };
        let modes: Vec<_> = report.encryption().map(|(_, status)| status.mode).collect();
        let encryption = if report.hosts.len() > 1 && !modes.is_empty() {
            format!("; {}", crate::encryption::summary(&modes))
        } else {
            String::new()
        };
        if self.is_healthy() {
            return format!("healthy: {hosts}, {discoverd}{encryption}");
        }
        let (critical, warnings) = (count(Severity::Critical), count(Severity::Warning));
        format!(
            "not healthy: {critical} critical, {warnings} warnings; {hosts}, {discoverd}{encryption}"
        )
    }

    fn json(&self) -> serde_json::Value {
        json!({
            "healthy": self.is_healthy(),
            "summary": self.summary(),
            "findings": self.findings.iter().map(Finding::to_wire).collect::<Vec<_>>(),
        })
    }
}
