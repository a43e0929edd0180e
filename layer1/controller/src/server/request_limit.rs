//! Limits the requests of clients that are handled at a time, so that one script cannot keep scheduler, routers and
//! pushes from the database. Clients come through a router; components call the controller directly. Requests
//! without a credential, such as logins, have limits of their own, so that strangers cannot displace users.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use kit_http::{ApiError, BodyLimit};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::auth::{Caller, Identity};

/// A stream counts until its response begins.
const MAX_CONCURRENT: usize = 256;
const MAX_ANONYMOUS: usize = 128;
const MAX_ANONYMOUS_BODY: usize = 64 << 10;
/// The router sets this header in every request.
const FROM_ROUTER: &str = "x-forwarded-for";

#[derive(Clone, Debug)]
pub(super) struct RequestLimit {
    clients: Arc<Semaphore>,
    anonymous: Arc<Semaphore>,
}

impl RequestLimit {
    pub(super) fn new() -> Self {
        Self {
            clients: Arc::new(Semaphore::new(MAX_CONCURRENT)),
            anonymous: Arc::new(Semaphore::new(MAX_ANONYMOUS)),
        }
    }

    fn acquire(
        &self,
        headers: &HeaderMap,
        is_anonymous: bool,
    ) -> Result<Option<SemaphorePermit<'_>>, ApiError> {
        let (slots, limit) = match is_anonymous {
            true => (&self.anonymous, MAX_ANONYMOUS),
            false => (&self.clients, MAX_CONCURRENT),
        };
        let permit = headers.contains_key(FROM_ROUTER).then(|| slots.try_acquire());
        permit.transpose().map_err(|_full| {
            ApiError::rate_limited(format!("more than {limit} concurrent requests: try again"))
        })
    }
}

pub(super) async fn enforce(
    State(limit): State<RequestLimit>,
    caller: Caller,
    mut request: Request,
    next: Next,
) -> Response {
    let is_anonymous = matches!(caller.identity, Identity::Anonymous);
    if is_anonymous {
        request.extensions_mut().insert(BodyLimit(MAX_ANONYMOUS_BODY));
    }
    match limit.acquire(request.headers(), is_anonymous) {
        Ok(_permit) => next.run(request).await,
        Err(error) => error.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_beyond_the_limit_are_refused_and_components_are_not() {
        let (limit, mut client) = (RequestLimit::new(), HeaderMap::new());
        client.insert(FROM_ROUTER, "192.0.2.1".parse().unwrap());
        // Anonymous requests take none of the clients' permits.
        let _anonymous: Vec<_> =
            (0..MAX_ANONYMOUS).map(|_| limit.acquire(&client, true).unwrap()).collect();
        assert_eq!(limit.acquire(&client, true).unwrap_err().into_response().status(), 429);
        let mut permits: Vec<_> =
            (0..MAX_CONCURRENT).map(|_| limit.acquire(&client, false).unwrap()).collect();
        assert_eq!(limit.acquire(&client, false).unwrap_err().into_response().status(), 429);
        assert!(limit.acquire(&HeaderMap::new(), false).unwrap().is_none());
        permits.pop();
        assert!(limit.acquire(&client, false).unwrap().is_some());
    }
}
