//! Keeps the host credential the same on all hosts of the cluster: every daemon gives its own to
//! the members that have an older one. No daemon gives it to a caller from another machine, because
//! a caller's address proves little while the firewall is down.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::join_all;
use host_api::{Credential, CredentialOrder, CredentialStatus, HostClient};
use kit_http::{ClientError, ErrorCode, KeySource};
use tokio::sync::watch;

use crate::host::Host;
use crate::members;
use crate::settings::HostSettings;
use crate::store::StoreError;

/// How often members are asked which credential they have.
const INTERVAL: Duration = Duration::from_secs(60);
/// The shortest time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// Time limit of a request to one member.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The key that the daemon itself sends to other hosts.
#[derive(Debug)]
pub(crate) struct OwnKey(pub(crate) watch::Receiver<HostSettings>);

impl KeySource for OwnKey {
    fn key<'a>(&'a self, _: Option<&'a str>) -> BoxFuture<'a, Option<String>> {
        let credential = self.0.borrow().credential.clone();
        let key = credential.map(|credential| credential.sent().to_owned());
        Box::pin(std::future::ready(key))
    }
}

/// Why the credential was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("{}; nothing was changed, use --force to change it anyway", .0.join("; "))]
    NotReady(Vec<String>),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The credential of this host, which it draws at its first start.
pub(crate) async fn own(host: &Host) -> Result<Credential, StoreError> {
    if let Some(credential) = host.settings.now().credential {
        return Ok(credential);
    }
    let change = host.settings.change(|settings| {
        settings.credential.get_or_insert_with(|| Credential::first(random_key));
    });
    change.await?;
    Ok(host.settings.now().credential.unwrap_or_else(|| Credential::first(random_key)))
}

/// Takes a credential from another host if it replaces this host's.
pub(crate) async fn take(host: &Host, credential: Credential) -> Result<(), StoreError> {
    let is_newer = |own: &Option<Credential>| {
        own.as_ref().is_none_or(|own| credential.replaces(&own.status()))
    };
    if !is_newer(&host.settings.now().credential) {
        return Ok(());
    }
    let change = host.settings.change(|settings| {
        if is_newer(&settings.credential) {
            settings.credential = Some(credential.clone());
        }
    });
    change.await
}

/// Distributes the credential for as long as the daemon runs.
pub(crate) async fn distribute(host: Arc<Host>) {
    let mut settings = host.settings.watch();
    loop {
        settings.mark_unchanged();
        match own(&host).await {
            Ok(credential) => drop(share(&host, &credential).await),
            Err(error) => tracing::warn!(%error, "cannot store the host credential"),
        }
        tokio::time::sleep(PAUSE).await;
        tokio::select! {
            () = host.member_lacks_credential.notified() => {}
            () = tokio::time::sleep(INTERVAL) => {}
            Ok(()) = settings.changed() => {}
        }
    }
}

/// Changes the credential of all hosts.
pub(crate) async fn change(
    host: &Host,
    order: CredentialOrder,
) -> Result<CredentialStatus, ChangeError> {
    let before = own(host).await?;
    let mut problems = Vec::new();
    for (ip, has) in share(host, &before).await {
        match has {
            Ok(status) if status == before.status() => {}
            Ok(_) => problems.push(format!("host {ip} has a different credential")),
            Err(error) => problems.push(format!("host {ip} is not responding: {error}")),
        }
    }
    if !problems.is_empty() && !order.force {
        return Err(ChangeError::NotReady(problems));
    }
    let after = before.changed(order.change, random_key);
    take(host, after.clone()).await?;
    for (ip, has) in share(host, &after).await {
        if let Err(error) = has {
            tracing::warn!(%ip, %error, "a host does not have the new credential yet, retrying");
        }
    }
    Ok(after.status())
}

/// Gives the credential to all members with an older one. Returns what each has then.
async fn share(
    host: &Host,
    credential: &Credential,
) -> Vec<(Ipv4Addr, Result<CredentialStatus, ClientError>)> {
    let members = members::with_subnets(host).into_iter();
    join_all(members.map(async |ip| (ip, share_with(host, ip, credential).await))).await
}

async fn share_with(
    host: &Host,
    ip: Ipv4Addr,
    credential: &Credential,
) -> Result<CredentialStatus, ClientError> {
    let url = members::url(host, ip);
    let mut last = ClientError::NoServer;
    for key in credential.also_for_older() {
        let client = client(&url, key)?;
        match client.credential().await {
            Ok(status) if credential.replaces(&status) => {
                client.put_credential(credential).await?;
                return Ok(credential.status());
            }
            Err(error) if error.api_code() == Some(ErrorCode::Unauthorized) => last = error,
            other => return other,
        }
    }
    Err(last)
}

/// A client of another host's API with a key.
pub(crate) fn client(url: &str, key: &str) -> Result<HostClient, ClientError> {
    let http = kit_http::Client::builder(url).key(key).request_timeout(TIMEOUT).build()?;
    Ok(HostClient::from_client(http))
}

fn random_key() -> String {
    format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>())
}
