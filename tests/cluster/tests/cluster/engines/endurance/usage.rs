//! The resources that a long run could leak.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, ensure};
use cluster_tests::Cluster;

/// Sums over all hosts, because jobs move between them. Memory and descriptors are those of Flynn's own programs.
#[derive(Debug, Default)]
pub(super) struct Usage {
    processes: usize,
    /// By program and its first argument.
    anonymous_kib: BTreeMap<String, u64>,
    descriptors: usize,
    mounts: usize,
    pub(super) disk_mib: u64,
}

impl Usage {
    pub(super) fn measure(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut usage = Self::default();
        for node in cluster.nodes() {
            node.host.everything().into_iter().for_each(|pid| usage.add_process(pid));
            let mut df = node.host.command("df");
            let output = df.args(["--output=used", "-m"]).arg(node.data_dir()).output()?;
            let text = String::from_utf8(output.stdout)?;
            usage.disk_mib += text.split_whitespace().last().context("no size")?.parse::<u64>()?;
        }
        ensure!(
            !usage.anonymous_kib.is_empty() && usage.mounts > 0,
            "no daemon was found: {usage}"
        );
        Ok(usage)
    }

    fn add_process(&mut self, pid: i32) {
        // The process may exit at any time.
        let read =
            |name| std::fs::read_to_string(format!("/proc/{pid}/{name}")).unwrap_or_default();
        let (program, arguments) = (read("comm"), read("cmdline"));
        if !program.starts_with("flynn") {
            return;
        }
        let command = arguments.split('\0').nth(1).filter(|it| !it.starts_with(['-', '/']));
        let name = command.filter(|it| !it.is_empty()).unwrap_or(program.trim());
        let status = read("status");
        let memory = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        self.processes += 1;
        *self.anonymous_kib.entry(name.to_owned()).or_default() +=
            memory.and_then(|kib| kib.parse().ok()).unwrap_or(0);
        self.descriptors += std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count);
        if command == Some("daemon") {
            self.mounts += read("mounts").lines().count();
        }
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { processes, anonymous_kib, descriptors, mounts, disk_mib } = self;
        write!(
            formatter,
            "{processes} processes with {} MiB of anonymous memory and {descriptors} descriptors, \
             {mounts} mounts, {disk_mib} MiB of disk space; memory in KiB: {anonymous_kib:?}",
            anonymous_kib.values().sum::<u64>() / 1024
        )
    }
}
