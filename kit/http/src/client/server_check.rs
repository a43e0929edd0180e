//! Refuses a server by the headers of its responses, before it gets a request that changes anything.

use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, Method};

use super::{Client, ClientError, Request, Response};

/// A condition that a server must meet once for each client.
///
/// The response to a GET request usually proves it, at no cost. Any other request first waits for a GET request for
/// `probe_path`. So does a response that fails the condition, because it may be the error page of a proxy.
#[derive(Debug)]
pub struct ServerCheck {
    probe_path: &'static str,
    check: fn(&HeaderMap) -> Result<(), ClientError>,
    has_passed: AtomicBool,
}

impl ServerCheck {
    pub fn new(probe_path: &'static str, check: fn(&HeaderMap) -> Result<(), ClientError>) -> Self {
        Self { probe_path, check, has_passed: AtomicBool::new(false) }
    }

    pub(super) async fn send(
        &self,
        client: &Client,
        request: Request,
    ) -> Result<Response, ClientError> {
        if self.has_passed.load(Ordering::Relaxed) {
            return client.send_with_key(request).await;
        }
        if request.method != Method::GET {
            self.probe(client).await?;
            return client.send_with_key(request).await;
        }

        let response = client.send_with_key(request).await?;
        if self.verify(response.headers()).is_err() {
            self.probe(client).await?;
        }
        Ok(response)
    }

    async fn probe(&self, client: &Client) -> Result<(), ClientError> {
        let response = client.send_with_key(Request::get(self.probe_path)).await?;
        self.verify(response.checked().await?.headers())
    }

    fn verify(&self, headers: &HeaderMap) -> Result<(), ClientError> {
        (self.check)(headers)?;
        self.has_passed.store(true, Ordering::Relaxed);
        Ok(())
    }
}
