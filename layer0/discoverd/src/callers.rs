//! Who may connect to this server. The firewall of the host decides that; the same rule is applied
//! here, in case another program removed the firewall's rules. The host knows the addresses.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use host_api::{AllowedCallers, DEFAULT_TEAM, JobNames};
use kit_http::{Client, ClientError};
use kit_tasks::Tasks;
use tokio::sync::{Notify, watch};

/// How often the host is asked.
const INTERVAL: Duration = Duration::from_secs(10);
/// The shortest time between two requests to the host.
const PAUSE: Duration = Duration::from_millis(100);
/// Time limit of a request to the host, and for a new caller's address to become known.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The callers that are allowed. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Callers {
    /// `None` until the host has answered, and if it runs a version that does not know: everybody
    /// is allowed then.
    allowed: watch::Receiver<Option<AllowedCallers>>,
    unknown_caller: Arc<Notify>,
}

/// Which callers a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The HTTP API: hosts and system jobs.
    Api,
    /// The replicated log: hosts only.
    Log,
}

/// Who sends a DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Asker {
    /// A host or a system job, which may resolve all names.
    Platform,
    /// Another job, with its group and host aliases.
    Job { ip: IpAddr, team: String, names: Option<JobNames> },
}

impl Asker {
    fn of_default_team(ip: IpAddr) -> Self {
        Self::Job { ip, team: DEFAULT_TEAM.to_owned(), names: None }
    }
}

impl Callers {
    /// Follows what the host at `url` says. Without a host, everybody is allowed.
    pub(crate) fn follow(tasks: &Tasks, url: Option<&str>) -> Self {
        let (sender, allowed) = watch::channel(None);
        let unknown_caller = Arc::<Notify>::default();
        let client = url.and_then(|url| Client::builder(url).request_timeout(TIMEOUT).build().ok());
        if let Some(client) = client {
            tasks.spawn_until_stop("callers", ask(client, sender, unknown_caller.clone()));
        }
        Self { allowed, unknown_caller }
    }

    /// Whether an address may connect. An unknown one may be that of a new job or host, so the host
    /// is asked again first.
    pub(crate) async fn allows(&self, ip: IpAddr, purpose: Purpose) -> bool {
        let ip = ip.to_canonical();
        let is_allowed = |allowed: &Option<AllowedCallers>| {
            ip.is_loopback()
                || allowed.as_ref().is_none_or(|allowed| match purpose {
                    Purpose::Api => allowed.allows(ip),
                    Purpose::Log => allowed.is_host(ip),
                })
        };
        self.wait_until(is_allowed).await
    }

    /// Who has this address, according to the host's last response.
    pub(crate) fn asker(&self, ip: IpAddr) -> Option<Asker> {
        asker(self.allowed.borrow().as_ref(), ip)
    }

    /// Asks the host about an unknown address. If the host is unavailable or does not know it, the address counts
    /// as a job of the default team.
    pub(crate) async fn identify(&self, ip: IpAddr) -> Asker {
        self.wait_until(|allowed| asker(allowed.as_ref(), ip).is_some()).await;
        self.asker(ip).unwrap_or_else(|| Asker::of_default_team(ip))
    }

    /// Whether a condition holds, if necessary after the host was asked again.
    async fn wait_until(&self, holds: impl Fn(&Option<AllowedCallers>) -> bool) -> bool {
        let mut allowed = self.allowed.clone();
        if holds(&allowed.borrow_and_update()) {
            return true;
        }
        // The first answer may be to a request that was sent before the caller had its address.
        for _ in 0..2 {
            self.unknown_caller.notify_one();
            let answered = tokio::time::timeout(TIMEOUT, allowed.changed()).await;
            if !matches!(answered, Ok(Ok(()))) {
                return false;
            }
            if holds(&allowed.borrow_and_update()) {
                return true;
            }
        }
        false
    }
}

fn asker(allowed: Option<&AllowedCallers>, ip: IpAddr) -> Option<Asker> {
    let Some(allowed) = allowed.filter(|allowed| !allowed.allows(ip)) else {
        return Some(Asker::Platform);
    };
    let team = allowed.teams.get(&ip)?.clone();
    Some(Asker::Job { ip, team, names: allowed.names.get(&ip).cloned() })
}

/// Asks the host at intervals and whenever there is an unknown caller. While the host does not
/// answer, its last answer counts: it gives no address to another job meanwhile.
async fn ask(
    client: Client,
    allowed: watch::Sender<Option<AllowedCallers>>,
    unknown_caller: Arc<Notify>,
) {
    loop {
        match client.get_json::<AllowedCallers>("/host/callers").await {
            Ok(answer) => drop(allowed.send_replace(Some(answer))),
            Err(error) => {
                log(&error);
                // Callers that wait for a response would otherwise wait until their timeout.
                allowed.send_modify(|_| {});
            }
        }
        tokio::time::sleep(PAUSE).await;
        tokio::select! {
            () = unknown_caller.notified() => {}
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

fn log(error: &ClientError) {
    tracing::debug!(%error, "cannot get the allowed callers from the host");
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use axum::extract::State;
    use axum::routing::get;
    use kit_http::Json;

    use super::*;

    const HOST: [u8; 4] = [192, 0, 2, 1];
    const JOB: [u8; 4] = [100, 100, 1, 2];

    #[tokio::test]
    async fn a_failed_request_to_the_host_wakes_waiting_queries() {
        let tasks = Tasks::root("test");
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = kit_http::serve(&tasks, listener, axum::Router::new()).unwrap();
        let mut callers = Callers::follow(&tasks, Some(&format!("http://{}", host.addr())));
        let woken = tokio::time::timeout(Duration::from_secs(60), callers.allowed.changed());
        woken.await.unwrap().unwrap();
        assert_eq!(*callers.allowed.borrow(), None);
        tasks.shutdown(TIMEOUT).await;
    }

    #[tokio::test]
    async fn only_hosts_and_system_jobs_may_connect() {
        let tasks = Tasks::root("test");
        let known = Arc::new(Mutex::new(AllowedCallers::default()));
        let answer = async |State(known): State<Arc<Mutex<AllowedCallers>>>| {
            Json(known.lock().unwrap().clone())
        };
        let routes = axum::Router::new().route("/host/callers", get(answer));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = kit_http::serve(&tasks, listener, routes.with_state(known.clone())).unwrap();
        let callers = Callers::follow(&tasks, Some(&format!("http://{}", host.addr())));
        callers.allowed.clone().wait_for(Option::is_some).await.unwrap();
        assert!(!callers.allows(JOB.into(), Purpose::Api).await);
        assert!(callers.allows([127, 0, 0, 1].into(), Purpose::Log).await);

        // A new job connects before the next regular question.
        known.lock().unwrap().jobs.insert(JOB.into());
        known.lock().unwrap().hosts.insert(HOST.into());
        assert!(callers.allows(JOB.into(), Purpose::Api).await);
        assert!(!callers.allows(JOB.into(), Purpose::Log).await, "a job is no server");
        assert!(callers.allows(HOST.into(), Purpose::Log).await);
        assert!(callers.allows(HOST.into(), Purpose::Api).await);
        tasks.shutdown(TIMEOUT).await;

        let without_host = Callers::follow(&Tasks::root("other"), None);
        assert!(without_host.allows(JOB.into(), Purpose::Log).await);
    }
}
