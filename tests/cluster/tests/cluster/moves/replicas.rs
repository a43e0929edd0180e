//! After a move, no session reads the old copy, whichever replica it was connected to.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use cluster_tests::{Platform, controller_client, on_peered_hosts, until};
use controller_api::DatabaseCluster;

use super::session::Session;
use super::{APP, run};

const READ: &str = "SELECT state FROM marker";
/// A closed session fails at once. One whose packets are dropped never responds.
const SILENCE: Duration = Duration::from_secs(10);

#[test]
fn no_session_reads_the_old_copy_on_three_hosts() {
    on_peered_hosts("oldcopy", 3, async |_network, mut nodes| {
        let ips = Vec::from_iter(nodes.iter().map(|node| node.host.ip.to_string())).join(",");
        let first = nodes.remove(0);
        first.import_platform()?;
        let options = ["--min-hosts", "3", "--peer-ips", &ips];
        let platform = Platform::bootstrap_with(first, &options).await?;
        let api = controller_client(&platform.key()?)?;
        platform.flynn(&["create", "--remote", "", APP])?;
        platform.flynn(&["-a", APP, "resource", "add", "postgres", "--memory", "256MB"])?;
        platform.sql(APP, "CREATE TABLE marker AS SELECT 'old'::text AS state")?;

        let server = platform.flynn(&["-a", APP, "env", "get", "FLYNN_POSTGRES"])?;
        let path = format!("/databases/{}", server.trim());
        let mut cluster = DatabaseCluster::default();
        let synced = until("the server has three replicas", async || {
            cluster = api.http().get_json(&path).await.unwrap_or_default();
            cluster.synced && cluster.spans_three_hosts()
        });
        synced.await.with_context(|| format!("{cluster:#?}"))?;
        let mut sessions = Vec::new();
        for replica in &cluster.servers {
            let (host, _) = replica.addr.split_once(':').context("no port")?;
            let mut opened = None;
            until(&format!("the {} has the table", replica.role), async || {
                opened = Session::open(&platform, &["-h", host]).ok();
                opened.as_mut().is_some_and(|it| it.query(READ).is_ok_and(|state| state == "old"))
            })
            .await?;
            sessions.push((&replica.role, opened.context("no session")?));
        }
        ensure!(sessions.len() == 3, "{cluster:#?}");

        let (has_moved, output) = run(&platform, &[&["-a", APP, "pg", "move", "--dedicated"]])?;
        ensure!(has_moved, "{output}");
        platform.sql(APP, "UPDATE marker SET state = 'new'")?;
        for (role, mut session) in sessions {
            let read = session.query_within(READ, SILENCE);
            ensure!(read.is_err(), "a session on the old {role} still reads {read:?}");
        }
        let servers = api.team_servers().await?;
        let is_alike = servers.iter().all(|it| (it.memory, it.replicas) == (256 << 20, 3));
        ensure!(servers.len() == 2 && is_alike, "{servers:#?}");
        Ok(())
    });
}
