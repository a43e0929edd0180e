//! Access log and error messages of requests. Queries are left out, since they may contain secrets.

use std::fmt;
use std::sync::Arc;

use ::http::header::ACCEPT;
use ::http::{HeaderValue, Method, Request, StatusCode, Uri};
use host_api::PlatformSource;
use kit_clock::Mono;

use super::gateway_error::GatewayError;
use crate::table::Target;
use crate::worker::Worker;

/// Longer paths are truncated to this length.
pub(super) const MAX_PATH: usize = 1000;

/// A request as log lines and error pages name it. Its parts are shared with the request, not copied.
#[derive(Clone, Debug)]
pub(crate) struct RequestInfo {
    pub(super) method: Method,
    pub(super) uri: Uri,
    id: HeaderValue,
    accept: Option<HeaderValue>,
}

impl RequestInfo {
    pub(super) fn of<B>(request: &Request<B>, id: HeaderValue) -> Self {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        Self { method, uri, id, accept: request.headers().get(ACCEPT).cloned() }
    }

    pub(super) fn id(&self) -> &HeaderValue {
        &self.id
    }

    /// Browsers name HTML in `Accept`; other programs accept anything.
    pub(super) fn wants_html(&self) -> bool {
        let accept = self.accept.as_ref().and_then(|accept| accept.to_str().ok());
        accept.is_some_and(|accept| accept.contains("text/html"))
    }
}

/// `GET /path`
impl fmt::Display for RequestInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path: String = self.uri.path().chars().take(MAX_PATH).collect();
        write!(f, "{} {path}", self.method)
    }
}

/// A line of the access log, written when its request has ended.
#[derive(Debug)]
pub(crate) struct AccessLogEntry {
    worker: Arc<Worker>,
    target: Arc<Target>,
    info: RequestInfo,
    status: StatusCode,
    begun: Mono,
}

impl AccessLogEntry {
    pub(super) fn new(
        worker: &Arc<Worker>,
        target: &Arc<Target>,
        (info, status, begun): (&RequestInfo, StatusCode, Mono),
    ) -> Option<Box<Self>> {
        target.log_requests.then(|| {
            Box::new(Self {
                worker: worker.clone(),
                target: target.clone(),
                info: info.clone(),
                status,
                begun,
            })
        })
    }
}

impl Drop for AccessLogEntry {
    fn drop(&mut self) {
        let Self { worker, target, info, status, begun } = self;
        let took = worker.shared.clock.mono().since(*begun).as_millis();
        let service = &target.service.name;
        let (status, id) = (status.as_u16(), info.id.to_str().unwrap_or_default());
        let line = format!("{status} {info} duration={took}ms service={service} request_id={id}");
        worker.shared.app_log.write(&target.app, PlatformSource::Router, line);
    }
}

/// Logs for the app that the router answered in its place. At most one line each second for each service,
/// with the number of requests since the last line: an app that is down may get thousands. A route that logs
/// all requests logs all failures too.
pub(super) fn log_failure(
    worker: &Worker,
    target: &Target,
    info: &RequestInfo,
    failure: &GatewayError,
) {
    let due = match target.log_requests {
        true => Some(0),
        false => target.service.failure_line_due(worker.now()),
    };
    let Some(skipped) = due else { return };
    let others = match skipped {
        0 => String::new(),
        others => format!(" ({others} more since the last such line)"),
    };
    let why = failure.of(&target.service);
    let id = info.id.to_str().unwrap_or_default();
    let line = format!("503 {info}: {why}; request_id={id}{others}");
    worker.shared.app_log.write(&target.app, PlatformSource::RouterError, line);
}
