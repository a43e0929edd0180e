//! Whether a database's servers can be replaced one at a time. The sync is never on the primary's host, so with
//! fewer than three hosts, stopping one server can stop all writes, including those of the deployment itself.

use std::collections::BTreeSet;

use discoverd_api::Instance;
use kit_ids::JobId;

/// Why a deployment is refused.
pub(crate) const TOO_FEW_HOSTS: &str = "the database's servers run on fewer than three hosts, so it would not accept \
     writes while one is replaced: start the missing host or add one, then try again";

/// Whether three or more servers are known to run on fewer than three hosts.
pub(crate) fn lacks_hosts(servers: &[Instance]) -> bool {
    let jobs = servers.iter().filter_map(|server| server.meta.get("FLYNN_JOB_ID")?.parse().ok());
    let jobs: Vec<JobId> = jobs.collect();
    jobs.len() >= 3 && jobs.iter().map(JobId::host_part).collect::<BTreeSet<_>>().len() < 3
}
