//! Limits failed password attempts per account and per client address.
//!
//! An attempt is counted before the password is checked and taken back if it was correct, so concurrent guesses
//! cannot exceed a limit. Unknown accounts are counted like existing ones. Attempts from an address at which the
//! account has logged in before have a counter of their own, so guesses from elsewhere cannot lock its user out.
//! Existing tokens and reset links are never affected.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts};
use http::HeaderMap;
use http::request::Parts;
use kit_http::ApiError;
use kit_pg::GenericClient;

use crate::error::{Error, Result};
use crate::identity::auth;
use crate::state::Controller;
use crate::store::login_attempts::{self, Attempts};

const WINDOW: Duration = Duration::from_secs(15 * 60);
const MAX_PER_ACCOUNT: i32 = 10;
const MAX_PER_ADDRESS: i32 = 30;
/// For [`limit_failures`]. The runners of a CI service share addresses.
const MAX_FAILURES: i32 = 60;

/// The client's IPv4 address or IPv6 /64 network.
#[derive(Debug)]
pub(crate) struct ClientAddress(pub(super) String);

impl<S: Sync> FromRequestParts<S> for ClientAddress {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let peer = parts.extensions.get::<ConnectInfo<SocketAddr>>().map(|peer| peer.0.ip());
        Ok(Self(forwarded_for(&parts.headers).or(peer).map(network).unwrap_or_default()))
    }
}

/// The router discards `X-Forwarded-For` unless its peer is a trusted proxy, and then appends the peer. The last
/// element is therefore the router's, and the one before it, if any, a trusted proxy's. Clients can choose the rest.
pub fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let elements = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    elements.take(2).map_while(|text| str::from_utf8(text).ok()?.trim().parse().ok()).last()
}

pub fn network(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("{}/64", Ipv6Addr::from(address.to_bits() >> 64 << 64)),
    }
}

/// The keys and limits of the counters that apply to an attempt.
pub(super) struct Counters(Vec<(Vec<u8>, i32)>);

impl Counters {
    /// `is_known` tells whether the account has logged in from the address before.
    pub(super) fn new(email: &str, ClientAddress(address): &ClientAddress, is_known: bool) -> Self {
        Self(match is_known {
            true => vec![(auth::digest(&format!("{email} {address}")), MAX_PER_ACCOUNT)],
            false => vec![
                (auth::digest(address), MAX_PER_ADDRESS),
                (auth::digest(email), MAX_PER_ACCOUNT),
            ],
        })
    }

    /// Fails if a limit is reached. It writes nothing, so refused attempts do not grow the table.
    pub(super) async fn check(&self, db: &impl GenericClient) -> Result<()> {
        for (key, limit) in &self.0 {
            let attempts = login_attempts::get(db, key).await?;
            if attempts.count >= *limit {
                return Err(too_many(attempts));
            }
        }
        Ok(())
    }

    /// Counts an attempt, and fails if that exceeds a limit.
    pub(super) async fn add(&self, db: &impl GenericClient) -> Result<()> {
        for (key, limit) in &self.0 {
            let attempts = login_attempts::add(db, key, WINDOW).await?;
            if attempts.count > *limit {
                return Err(too_many(attempts));
            }
        }
        Ok(())
    }

    pub(super) async fn take_back(&self, db: &impl GenericClient) -> Result<()> {
        for (key, _) in &self.0 {
            login_attempts::subtract(db, key).await?;
        }
        Ok(())
    }

    pub(super) async fn clear(&self, db: &impl GenericClient) -> Result<()> {
        for (key, _) in &self.0 {
            login_attempts::clear(db, key).await?;
        }
        Ok(())
    }
}

/// Runs an anonymous caller's `attempt`, unless too many of this `kind` have failed from the address.
pub(crate) async fn limit_failures<T>(
    controller: &Controller,
    kind: &str,
    ClientAddress(address): &ClientAddress,
    attempt: impl Future<Output = Result<T>>,
) -> Result<T> {
    let key = auth::digest(&format!("{kind} from {address}"));
    let client = controller.client().await?;
    let Attempts { count, minutes } = login_attempts::get(&client, &key).await?;
    if count >= MAX_FAILURES
        || login_attempts::add(&client, &key, WINDOW).await?.count > MAX_FAILURES
    {
        let text = format!("too many failed attempts at {kind}: try again in {minutes} min");
        return Err(ApiError::rate_limited(text).with_retry(false).into());
    }
    drop(client);
    let value = attempt.await.inspect_err(|error| {
        tracing::info!(%address, kind, error = error.message(), "failed attempt");
    })?;
    login_attempts::subtract(&controller.client().await?, &key).await?;
    Ok(value)
}

fn too_many(Attempts { minutes, .. }: Attempts) -> Error {
    let text = format!(
        "too many failed login attempts: try again in {minutes} min, or ask a cluster admin for a reset link"
    );
    ApiError::rate_limited(text).with_retry(false).into()
}
