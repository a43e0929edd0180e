//! Limits the requests of clients that are handled at a time, so that one script cannot keep scheduler, routers and
//! pushes from the database. Clients come through a router; components call the controller directly.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use kit_http::ApiError;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A stream counts until its response begins.
const MAX_CONCURRENT: usize = 256;
/// The router sets this header in every request.
const FROM_ROUTER: &str = "x-forwarded-for";

#[derive(Clone, Debug)]
pub(super) struct RequestLimit(Arc<Semaphore>);

impl RequestLimit {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CONCURRENT)))
    }

    fn acquire(&self, headers: &HeaderMap) -> Result<Option<SemaphorePermit<'_>>, ApiError> {
        let permit = headers.contains_key(FROM_ROUTER).then(|| self.0.try_acquire());
        permit.transpose().map_err(|_full| {
            ApiError::rate_limited(format!(
                "more than {MAX_CONCURRENT} concurrent requests: try again"
            ))
        })
    }
}

pub(super) async fn enforce(
    State(limit): State<RequestLimit>,
    request: Request,
    next: Next,
) -> Response {
    match limit.acquire(request.headers()) {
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
        let mut permits: Vec<_> =
            (0..MAX_CONCURRENT).map(|_| limit.acquire(&client).unwrap()).collect();
        assert_eq!(limit.acquire(&client).unwrap_err().into_response().status(), 429);
        assert!(limit.acquire(&HeaderMap::new()).unwrap().is_none());
        permits.pop();
        assert!(limit.acquire(&client).unwrap().is_some());
    }
}
