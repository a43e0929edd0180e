//! The line of a request in the log of an app with router lines, as `key=value` pairs.

use std::fmt::{self, Write as _};
use std::sync::Arc;

use ::http::Response;
use host_api::PlatformSource;
use kit_clock::Mono;

use super::ReplyBody;
use super::request_log::{MAX_PATH, RequestInfo};
use crate::table::Target;
use crate::worker::Worker;

/// The status of a request whose client disconnected before the response, as in nginx.
const CLIENT_GONE: u16 = 499;

/// Written when it is dropped: with the response's body, or with a request that its client abandoned.
#[derive(Debug)]
pub(crate) struct RouterLine {
    worker: Arc<Worker>,
    target: Arc<Target>,
    info: RequestInfo,
    host: String,
    begun: Mono,
    status: u16,
    /// Why the router responded in place of the app.
    pub(super) failure: Option<String>,
}

impl RouterLine {
    /// `None` unless the app has router lines.
    pub(super) fn start(
        worker: &Arc<Worker>,
        target: &Arc<Target>,
        (info, host, begun): (&RequestInfo, &str, Mono),
    ) -> Option<Box<Self>> {
        target.router_log.then(|| {
            // The target of a request can contain credentials.
            let host = host.rsplit('@').next().unwrap_or_default().to_owned();
            let (worker, target, info) = (worker.clone(), target.clone(), info.clone());
            Box::new(Self { worker, target, info, host, begun, status: CLIENT_GONE, failure: None })
        })
    }
}

/// Hands a request's line to its response.
pub(super) fn attach(
    line: Option<Box<RouterLine>>,
    response: Response<ReplyBody>,
) -> Response<ReplyBody> {
    let Some(mut line) = line else { return response };
    line.status = response.status().as_u16();
    response.map(|body| body.with_router_line(line))
}

impl Drop for RouterLine {
    fn drop(&mut self) {
        let Self { worker, target, info, host, begun, status, failure } = self;
        let (source, mut text) = match failure {
            Some(why) => (PlatformSource::RouterError, format!("at=error desc={}", Quoted(why))),
            None => (PlatformSource::Router, "at=info".to_owned()),
        };
        // Writing to a `String` cannot fail.
        let _ = write!(
            text,
            " method={} path={} host={} request_id={} status={status} duration={}ms",
            Word(info.method.as_str()),
            Quoted(info.uri.path()),
            Word(host),
            info.id().to_str().unwrap_or_default(),
            worker.shared.clock.mono().since(*begun).as_millis(),
        );
        worker.shared.app_log.write(&target.app, source, text);
    }
}

/// A truncated value in quotes. Quotes, backslashes and unprintable characters are escaped.
struct Quoted<'a>(&'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", &self.0[..self.0.floor_char_boundary(MAX_PATH)])
    }
}

/// A value that is quoted only if necessary.
struct Word<'a>(&'a str);

impl fmt::Display for Word<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-:".contains(&byte);
        if (1..=MAX_PATH).contains(&self.0.len()) && self.0.bytes().all(is_plain) {
            f.write_str(self.0)
        } else {
            Quoted(self.0).fmt(f)
        }
    }
}
