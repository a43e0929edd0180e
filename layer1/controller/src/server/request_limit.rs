//! Limits concurrent requests, streams and the memory for request bodies, so that no caller can displace the others.
//!
//! Users, cluster admins, callers without a credential and webhooks have separate pools, and each user or address gets
//! only a share of its pool. Components are not limited. When they call on behalf of a client, they pass on its
//! credential and its address, so the request counts as the client's.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::extract::{ConnectInfo, MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt as _;
use http::Method;
use http::header::CONTENT_TYPE;
use kit_http::ApiError;
use kit_shares::{Share, Shares, client_network};

use super::table::row::JSON;
use crate::identity::accounts::forwarded_for;
use crate::identity::auth::{Caller, Identity};
use crate::request::body_limit::Admission;

/// The router sets this header in every request.
const FROM_ROUTER: &str = "x-forwarded-for";
const WEBHOOKS: &str = "/hooks/";
const MIB: usize = 1 << 20;

#[derive(Debug)]
pub struct RequestLimit {
    users: Pool,
    admins: Pool,
    pub anonymous: Pool,
    pub webhooks: Pool,
}

#[derive(Debug)]
pub struct Pool {
    pub requests: Shares,
    /// Responses that can stay open for hours: events, logs and downloads.
    streams: Shares,
    memory: Shares,
}

impl Pool {
    /// Each argument is the total and one caller's share.
    fn new(requests: (usize, usize), streams: (usize, usize), memory_mib: (usize, usize)) -> Self {
        Self {
            requests: Shares::new(requests.0, requests.1),
            streams: Shares::new(streams.0, streams.1),
            memory: Shares::new(memory_mib.0 * MIB, memory_mib.1 * MIB),
        }
    }

    fn of_addresses((total, share): (usize, usize), memory_mib: (usize, usize)) -> Self {
        let requests = Shares::of_addresses(total, share);
        Self { requests, ..Self::new((0, 0), (0, 0), memory_mib) }
    }
}

impl RequestLimit {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            users: Pool::new((512, 64), (4096, 128), (256, 64)),
            admins: Pool::new((256, 128), (1024, 512), (128, 64)),
            anonymous: Pool::of_addresses((256, 32), (32, 32)),
            webhooks: Pool::of_addresses((128, 32), (64, 16)),
        })
    }

    /// The request's pool, and whose share it uses. None for a component.
    fn classify(&self, caller: &Caller, route: &str, request: &Request) -> Option<(&Pool, String)> {
        let address = || {
            let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
            let address = forwarded_for(request.headers()).or(peer.map(|peer| peer.0.ip()));
            address.map(|address| client_network(address).to_string()).unwrap_or_default()
        };
        let pool = if caller.is_cluster_admin() { &self.admins } else { &self.users };
        match &caller.identity {
            _ if route.starts_with(WEBHOOKS) => Some((&self.webhooks, address())),
            Identity::Anonymous => Some((&self.anonymous, address())),
            Identity::Component(_) => None,
            // Only requests from outside the cluster count.
            Identity::ClusterKey => {
                request.headers().contains_key(FROM_ROUTER).then(|| (pool, caller.name()))
            }
            Identity::Build(scope) => Some((pool, scope.app.to_string())),
            Identity::Token(token) => {
                Some((pool, token.user.as_ref().map_or(&token.id, |user| &user.id).clone()))
            }
        }
    }
}

pub(super) async fn enforce(
    State(limit): State<Arc<RequestLimit>>,
    route: MatchedPath,
    caller: Caller,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let Some((pool, caller)) = limit.classify(&caller, route.as_str(), &request) else {
        return Ok(next.run(request).await);
    };
    let slot = take(&pool.requests, &caller, "requests")?;
    let (memory, _slot) = (pool.memory.clone(), Arc::clone(&slot));
    request.extensions_mut().insert(Admission { caller: caller.clone(), memory, _slot });
    let is_read = request.method() == Method::GET;
    let response = next.run(request).await;
    if response.body().size_hint().exact().is_some() {
        return Ok(response);
    }
    // A change cannot be refused after it has begun, and a long list holds a page in memory. Both keep their slot.
    let is_list = response.headers().get(CONTENT_TYPE).is_some_and(|kind| kind == JSON);
    let slot = if is_read && !is_list { take(&pool.streams, &caller, "streams")? } else { slot };
    let holding = |body: Body| {
        Body::from_stream(body.into_data_stream().inspect(move |_| {
            let _held_until_the_stream_is_dropped = &slot;
        }))
    };
    Ok(response.map(holding))
}

fn take(shares: &Shares, caller: &str, what: &str) -> Result<Arc<Share>, ApiError> {
    shares.try_take(caller).map(Arc::new).map_err(|full| {
        ApiError::rate_limited(format!("too many concurrent {what} ({full}): try again"))
    })
}
