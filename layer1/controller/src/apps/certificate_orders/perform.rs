//! Requests certificates that are due.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use acme::{
    Authority, Cause, ChallengeKind, DnsProvider, Issued, OrderError, Proof, Session, renewal_delay,
};
use discoverd_api::Client as Discoverd;
use http::header::HOST;
use kit_http::{Client as HttpClient, Request};
use kit_pg::{Listener, Pool};
use kit_tasks::Tasks;
use kit_tls::Leaf;
use tokio::sync::Mutex;

use super::DnsRecords;
use super::dns_hook::DnsHook;
use crate::config::{CertificateSettings, Routers};
use crate::error::{Error, Result};
use crate::state::team_slots::TeamSlots;
use crate::store::certificate_orders::{self as stored, Claim};
use crate::store::change::Change;
use crate::store::{routes, wildcards};

/// Orders that one worker has in progress at a time.
const MAX_CONCURRENT: usize = 12;
const MAX_PER_TEAM: usize = 4;
/// How long one order may take, from the account to the certificate.
const ORDER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a domain stays claimed, longer than any order takes. A killed worker's domains wait for it.
const LEASE: Duration = Duration::from_secs(330);
/// How often to poll for due domains without a notification.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// An order that is repeated within this time keeps its slot until then.
const MAX_PAUSE_IN_SLOT: Duration = Duration::from_secs(10);
/// How often to scan for routes that were created before ACME was enabled, and for leftover DNS records.
const SCAN_INTERVAL: Duration = Duration::from_secs(600);
/// How long routers have to receive a challenge. A router that is down does not block an order.
const ROUTERS_TIMEOUT: Duration = Duration::from_secs(15);
const ROUTER_RETRY: Duration = Duration::from_millis(100);
/// The service of all routers' HTTP ports.
const ROUTER_SERVICE: &str = "router-http";

/// What an order needs.
#[derive(Clone, Debug)]
pub(crate) struct Orders {
    pool: Pool,
    discoverd: Option<Discoverd>,
    settings: Arc<CertificateSettings>,
    authority: Authority,
    dns_hook: Option<DnsHook>,
    dns_records: DnsRecords,
    /// The cluster's domain, if the CA issues certificates for it.
    domain: Option<String>,
    /// Held while an account is opened, so that the cluster gets only one.
    account: Arc<Mutex<()>>,
}

impl Orders {
    pub(crate) fn new(
        dns_records: DnsRecords,
        domain: Option<&str>,
        discoverd: Option<Discoverd>,
        settings: CertificateSettings,
    ) -> Result<Self, acme::AuthorityError> {
        let CertificateSettings { directory, contact, ca_cert, proxy, .. } = &settings;
        let authority = Authority::new(directory, contact, ca_cert.as_deref(), proxy.clone())?
            .with_external_account(settings.external_account.clone());
        let dns_hook = settings.dns_hook.as_deref().map(|url| DnsHook::new(url, proxy.clone()));
        let dns_hook = dns_hook.transpose()?;
        let domain = domain.map(routes::normal).filter(|domain| settings.covers(domain));
        let (pool, settings) = (dns_records.pool.clone(), Arc::new(settings));
        let account = Arc::default();
        Ok(Self { pool, discoverd, settings, authority, dns_hook, dns_records, domain, account })
    }
}

/// Requests certificates until the worker stops.
pub(crate) async fn keep_ordering(orders: Orders, tasks: Tasks, mut notifications: Listener) {
    let slots = TeamSlots::new(MAX_CONCURRENT, MAX_PER_TEAM);
    let mut next_scan = Instant::now();
    while !tasks.is_stopping() {
        let vacancy = slots.vacancy().await;
        if Instant::now() >= next_scan && Box::pin(orders.scan()).await.is_ok() {
            next_scan = Instant::now() + SCAN_INTERVAL;
        }
        match orders.claim(&vacancy.busy_teams).await {
            Ok(Some(claim)) => {
                let slot = vacancy.fill(&claim.team);
                let (orders, node) = (orders.clone(), tasks.clone());
                tasks.spawn("certificate", async move {
                    let pause = orders.work(&claim, &node).await;
                    // Freeing the slot wakes the loop, which would otherwise wait for its next poll.
                    if let Some(pause) = pause.filter(|pause| *pause <= MAX_PAUSE_IN_SLOT) {
                        tokio::select! {
                            () = node.stopping() => {}
                            () = tokio::time::sleep(pause) => {}
                        }
                    }
                    drop(slot);
                });
                continue;
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(?error, "cannot claim a domain, retrying"),
        }
        tokio::select! {
            () = tasks.stopping() => {}
            () = notifications.woken() => {}
            () = slots.freed() => {}
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
    }
}

impl Orders {
    async fn scan(&self) -> Result<()> {
        let mut client = self.pool.client().await?;
        stored::add_missing(&client, |domain| self.settings.covers(domain)).await?;
        let mut change = Change::begin(&mut client).await?;
        wildcards::sync(&mut change, self.domain.as_deref(), self.dns_hook.is_some()).await?;
        change.commit().await?;
        drop(client);
        self.dns_records.remove(&self.settings, None, LEASE).await;
        Ok(())
    }

    async fn claim(&self, busy_teams: &[String]) -> Result<Option<Claim>> {
        stored::claim(&self.pool.client().await?, LEASE, busy_teams).await
    }

    /// Requests a domain's certificate and stores the result. After a failure, returns the delay until the next order.
    async fn work(&self, claim: &Claim, tasks: &Tasks) -> Option<Duration> {
        let domain = claim.domain.as_str();
        let result = tokio::select! {
            result = tokio::time::timeout(ORDER_TIMEOUT, Box::pin(self.order(claim))) => result,
            () = tasks.stopping() => {
                self.release(claim).await;
                return None;
            }
        };
        if claim.is_shared {
            Box::pin(self.dns_records.remove(&self.settings, Some(domain), LEASE)).await;
        }
        let stored = match result.unwrap_or_else(|_| Ok(Err(OrderError::late()))) {
            Ok(Ok(issued)) => self.succeed(claim, &issued).await.map(|()| None),
            Ok(Err(error)) => self.fail(claim, &error).await.map(Some),
            Err(error) => Err(error),
        };
        stored.unwrap_or_else(|error| {
            // The claim stays until it expires: CAs count every order.
            tracing::warn!(
                domain,
                ?error,
                "cannot complete the certificate request, retrying later"
            );
            None
        })
    }

    /// The outer error is the database's, the inner one the CA's.
    async fn order(&self, claim: &Claim) -> Result<Result<Issued, OrderError>> {
        let domain = claim.domain.as_str();
        if claim.is_shared {
            match self.dns_records.provider(&self.settings).await? {
                Some(Ok(provider)) => return self.order_by_provider(domain, &provider).await,
                Some(Err(error)) => return Ok(Err(error)),
                None => {}
            }
        }
        // Behind a proxy, the hosts' resolvers may know no public names.
        let can_resolve = !self.settings.proxy.applies_to(&self.settings.directory);
        let needs_address = self.settings.is_public() && self.dns_hook.is_none();
        if needs_address && can_resolve && !has_address(domain).await {
            return Ok(Err(OrderError::no_address(domain)));
        }
        if let Some(budget) = self.settings.preview_budget
            && !claim.charge(Change::begin(&mut self.pool.client().await?).await?, budget).await?
        {
            return Ok(Err(over_budget(budget)));
        }
        let session = match self.session().await? {
            Ok(session) => session,
            Err(error) => return Ok(Err(error)),
        };
        let kind = match self.dns_hook {
            Some(_) => ChallengeKind::Dns,
            None => claim.failures.next_challenge(),
        };
        let pending = match session.begin(domain, kind).await {
            Ok(pending) => pending,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(hook) = &self.dns_hook {
            let proofs = pending.proofs().to_vec();
            let issued = match hook.set(domain, &proofs).await {
                Ok(()) => session.finish(pending).await,
                Err(error) => Err(error),
            };
            hook.remove(domain, &proofs).await;
            return Ok(issued);
        }
        if let Some(proof) = pending.proofs().first() {
            claim.publish(Change::begin(&mut self.pool.client().await?).await?, proof).await?;
            self.wait_for_routers(domain, proof).await;
        }
        Ok(session.finish(pending).await)
    }

    /// The caller removes the records, also if this future is dropped.
    async fn order_by_provider(
        &self,
        domain: &str,
        provider: &DnsProvider,
    ) -> Result<Result<Issued, OrderError>> {
        let session = match self.session().await? {
            Ok(session) => session,
            Err(error) => return Ok(Err(error)),
        };
        let pending = match session.begin(domain, ChallengeKind::Dns).await {
            Ok(pending) => pending,
            Err(error) => return Ok(Err(error)),
        };
        if let Err(error) = self.dns_records.set(provider, domain, pending.proofs()).await? {
            return Ok(Err(error));
        }
        Ok(session.finish(pending).await)
    }

    async fn session(&self) -> Result<Result<Session, OrderError>> {
        let _guard = self.account.lock().await;
        let directory = &self.settings.directory;
        let account = stored::account(&self.pool.client().await?, directory).await?;
        let (session, created) = match self.authority.session(account.as_deref()).await {
            Ok(opened) => opened,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(created) = created {
            tracing::info!(directory, "created an ACME account");
            stored::set_account(&self.pool.client().await?, directory, Some(&created)).await?;
        }
        Ok(Ok(session))
    }

    async fn succeed(&self, claim: &Claim, issued: &Issued) -> Result<()> {
        let domain = claim.domain.as_str();
        let leaf = Leaf::from_pem(&issued.chain_pem).map_err(|error| Error::internal(&error))?;
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let renewal =
            renewal_delay(now, leaf.not_before.since_epoch(), leaf.not_after.since_epoch());
        claim
            .succeed(Change::begin(&mut self.pool.client().await?).await?, issued, renewal)
            .await?;
        tracing::info!(domain, ?renewal, "certificate issued");
        Ok(())
    }

    async fn fail(&self, claim: &Claim, error: &OrderError) -> Result<Duration> {
        let failures = claim.failures.and(error.cause);
        let pause = failures.retry_delay(error.retry_after, rand::random());
        tracing::warn!(domain = %claim.domain, %error, ?pause, "certificate not issued");
        let mut client = self.pool.client().await?;
        if error.is_account_unknown {
            stored::set_account(&client, &self.settings.directory, None).await?;
        }
        claim.fail(Change::begin(&mut client).await?, failures, error, pause).await?;
        Ok(pause)
    }

    async fn release(&self, claim: &Claim) {
        let given = async { claim.release(&self.pool.client().await?).await };
        if let Err(error) = given.await {
            tracing::debug!(domain = %claim.domain, ?error, "cannot release the claim: it will expire");
        }
    }

    /// Returns when all routers serve the challenge response, or after a timeout.
    async fn wait_for_routers(&self, domain: &str, proof: &Proof) {
        let addrs: Vec<String> = match (&self.settings.routers, &self.discoverd) {
            (Routers::At(addrs), _) => addrs.iter().map(ToString::to_string).collect(),
            (Routers::Registered, Some(discoverd)) => {
                let found = discoverd.instances(ROUTER_SERVICE).await.unwrap_or_default();
                found.into_iter().map(|router| router.addr).collect()
            }
            (Routers::Registered, None) => Vec::new(),
        };
        let responses = addrs.iter().map(|addr| serves_challenge(addr, domain, proof));
        let all = futures_util::future::join_all(responses);
        if tokio::time::timeout(ROUTERS_TIMEOUT, all).await.is_err() {
            tracing::warn!(domain, ?addrs, "not all routers serve the challenge, continuing");
        }
    }
}

/// Waits until a router serves the challenge response.
async fn serves_challenge(addr: &str, domain: &str, proof: &Proof) {
    let path = format!("/.well-known/acme-challenge/{}", proof.token);
    let ask = || async {
        let router = HttpClient::new(&format!("http://{addr}"))?;
        router.send(Request::get(&path).header(HOST, domain)?).await?.bytes().await
    };
    while !ask().await.is_ok_and(|response| response == proof.key_authorization.as_bytes()) {
        tokio::time::sleep(ROUTER_RETRY).await;
    }
}

fn over_budget(budget: u32) -> OrderError {
    let text = format!(
        "previews have used their budget of {budget} new certificates in 7 days: a cluster admin can give all of them \
         one certificate with `flynn cluster wildcard`"
    );
    OrderError::new(Cause::OverBudget, text)
}

async fn has_address(domain: &str) -> bool {
    tokio::net::lookup_host((domain, 80)).await.is_ok_and(|mut found| found.next().is_some())
}
