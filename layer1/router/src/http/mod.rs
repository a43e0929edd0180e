//! One HTTP request, from its head to the last byte of its response: match, clean, choose a backend,
//! forward, answer.

mod access;
mod body;
mod compression;
mod forward;
mod gateway_error;
mod hold;
mod prefix;
mod proxy_headers;
mod redirect;
mod registry_alias;
mod reply;
mod request;
mod request_body;
mod request_log;
mod router_line;
mod upgrade;

use std::sync::Arc;
use std::time::Duration;

use ::http::header::{CONNECTION, CONTENT_LENGTH, RETRY_AFTER};
use ::http::{HeaderValue, Method, Request, Response, Version};
use http_body::Body as _;
use hyper::body::Incoming;

pub(crate) use body::ReplyBody;
pub(crate) use hold::Hold;
pub(crate) use reply::Pages;
pub(crate) use request::convert;
pub(crate) use request_body::{RequestBody, Upload};

use self::compression::Negotiation;
use self::gateway_error::GatewayError;
use self::request_log::{AccessLogEntry, RequestInfo};
use self::router_line::RouterLine;
use crate::admission::RequestPermits;
use crate::connection::Peer;
use crate::counters::CountedRequest;
use crate::table::Target;
use crate::worker::Worker;

pub(crate) async fn serve(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    request: Box<Request<Incoming>>,
) -> Response<ReplyBody> {
    let is_head = request.method() == Method::HEAD;
    let mut response = respond(worker, peer, request).await;
    // By HTTP/2, hyper would send the body of the router's own response.
    if is_head && let Some(text) = response.body_mut().take_text() {
        response.headers_mut().insert(CONTENT_LENGTH, text.len().into());
    }
    response
}

async fn respond(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    mut request: Box<Request<Incoming>>,
) -> Response<ReplyBody> {
    let begun = worker.shared.clock.mono();
    if request.version() == Version::HTTP_2 {
        request::from_http2(&mut request);
    }
    let id = request::identify(request.headers_mut());
    if let Err(refusal) = request::check(&mut request) {
        return reply::bad_request(refusal);
    }
    if request.uri().path() == host_api::HEALTH_CHECK_PATH {
        // Boxed, so that the futures of other requests do not grow.
        return reply::health(Box::pin(worker.shared.health.readiness()).await);
    }
    let info = RequestInfo::of(&request, id);
    let host = request::host(&request);
    let port = peer.listener.match_port();
    let tables = &worker.shared.tables;
    let root = || tables.find(worker.index, port, host, "/");
    if let Some(response) = access::challenge(&request, root) {
        return response;
    }
    let found = {
        let alias = registry_alias::host(tables, port, &request);
        let host = alias.as_deref().unwrap_or(host);
        tables.find_with_restrictions(worker.index, (port, host, request.uri().path()))
    };
    let Some((target, restrictions)) = found else {
        return reply::not_found(&info, host);
    };
    let is_upgrade = request::is_upgrade(&request, &target.upgrades);
    let is_https = access::is_https(peer, request.headers());
    let original_host = target.strip.as_ref().map(|_| host.to_owned());
    let mut line = RouterLine::start(worker, &target, (&info, host, begun));
    let log_entry = |status| AccessLogEntry::new(worker, &target, (&info, status, begun));
    let mut counted = CountedRequest::new(&target.counter, worker, begun);
    if peer.is_trusted() {
        proxy_headers::verify_host(&mut request, |host, path| {
            let other = tables.find(worker.index, port, host, path);
            other.is_some_and(|other| Arc::ptr_eq(&other.service, &target.service))
        });
    }
    let own_response = redirect::respond(worker, peer, &target, &request)
        .or_else(|| {
            let refusal = access::refuse(worker, peer, (&target, restrictions), &mut request)?;
            Some(redirect::protect_password(worker, peer, &target, &request, refusal))
        })
        .or_else(|| Some(reply::maintenance(&info, target.maintenance.as_ref()?)))
        .or_else(|| prefix::strip(&target, &mut request, is_upgrade));
    if let Some(mut response) = own_response {
        if !request.body().is_end_stream() {
            peer.state.request_left_unread();
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        access::add_hsts(&target, is_https, response.headers_mut());
        let entry = log_entry(response.status());
        counted.set_status(response.status());
        return router_line::attach(line, response.map(|body| body.with_log_entry(entry)));
    }
    hold::record_wake(&target, &info, || proxy_headers::client(worker, peer, request.headers()));
    let negotiation = (target.compress && !is_upgrade).then(|| Negotiation::start(&mut request));
    let response = match answer(worker, peer, (&target, is_upgrade), request).await {
        Ok((mut response, permits)) => {
            if let Some(negotiation) = &negotiation {
                negotiation.finish(worker, &target, &mut response);
            }
            access::add_hsts(&target, is_https, response.headers_mut());
            if let Some(host) = original_host {
                prefix::restore_location(&target, &host, response.headers_mut());
            }
            let entry = log_entry(response.status());
            // A 5xx has failed already.
            let counter = (response.status().as_u16() < 500).then(|| target.counter.clone());
            response
                .map(|body| body.with_permits(permits).with_log_entry(entry).with_counter(counter))
        }
        Err(GatewayError::ClientGone) => reply::client_gone(),
        Err(GatewayError::ClientStalled) => reply::client_stalled(),
        Err(failure) => {
            match &mut line {
                Some(line) => line.failure = Some(failure.of(&target.service).to_string()),
                None => request_log::log_failure(worker, &target, &info, &failure),
            }
            let mut response = worker.shared.pages.unavailable(&info, failure.for_visitors());
            if matches!(failure, GatewayError::NotStarted(..)) {
                response.headers_mut().insert(RETRY_AFTER, hold::RETRY_AFTER);
            }
            if is_upgrade {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            response
        }
    };
    counted.set_status(response.status());
    router_line::attach(line, response)
}

/// The answer of the request's app.
async fn answer(
    worker: &Arc<Worker>,
    peer: &Arc<Peer>,
    (target, is_upgrade): (&Arc<Target>, bool),
    request: Box<Request<Incoming>>,
) -> Result<(Response<ReplyBody>, Arc<RequestPermits>), GatewayError> {
    let (admission, address) = (&worker.shared.admission, peer.address_permit.as_ref());
    let permits = admission.admit_request(address, &target.service.requests);
    let permits = Arc::new(permits.map_err(GatewayError::LimitReached)?);
    let response = async {
        if is_upgrade {
            Box::pin(upgrade::serve(worker, peer, target, &permits, *request)).await
        } else {
            forward::serve(worker, peer, target, request).await
        }
    };
    let limit = target.settings.as_ref().and_then(|settings| settings.response_timeout);
    let response = match limit.map(|seconds| Duration::from_secs(seconds.into())) {
        Some(limit) => match Box::pin(tokio::time::timeout(limit, response)).await {
            Ok(response) => response,
            Err(_) => Err(GatewayError::RouteTimeout(limit)),
        },
        None => response.await,
    };
    Ok((response?, permits))
}
