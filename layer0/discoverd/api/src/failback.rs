//! Takes a watch back to its client's first server, which is the one on the client's own host.
//!
//! A watch moves to another server while the first one restarts. If it stayed there, it would get no events after the loss
//! of that other host until its stream timed out, which is when failovers need them.

use std::pin::Pin;
use std::time::Duration;

use http::{HeaderValue, Uri};
use kit_http::{EventStream, Request};

use crate::{AGE_HEADER, INDEX_HEADER};

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
const MAX_AGE_SECONDS: u64 = 2;

/// A stream that another server than the first one serves.
#[derive(Clone, Debug)]
pub(crate) struct Detour {
    pub(crate) first: Uri,
    pub(crate) current: Uri,
    pub(crate) path: String,
}

pub(crate) struct Failback {
    detour: Detour,
    attempt: Pin<Box<dyn Future<Output = EventStream> + Send>>,
}

impl Failback {
    pub(crate) fn new(detour: Detour) -> Self {
        Self { attempt: Box::pin(detour.clone().reopen()), detour }
    }

    /// Must be called for each event, because the first server may not have that change yet.
    pub(crate) fn restart(&mut self) {
        *self = Self::new(self.detour.clone());
    }

    /// The same stream from the first server, once that has caught up. Cancel safe, but completes only once.
    pub(crate) async fn stream(&mut self) -> EventStream {
        self.attempt.as_mut().await
    }
}

impl std::fmt::Debug for Failback {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.detour.fmt(formatter)
    }
}

impl Detour {
    async fn reopen(self) -> EventStream {
        loop {
            until_caught_up(&self.first, &self.current).await;
            if let Some(first) = client(&self.first)
                && let Ok(stream) = first.events(&self.path, None).await
            {
                return stream;
            }
        }
    }
}

/// Waits until `server` is in contact with the leader, and has the changes that `other` had a second earlier, if that
/// one responds.
pub async fn until_caught_up(server: &Uri, other: &Uri) {
    let check = || async {
        let server = client(server)?;
        index(&server).await?;
        if let Some(seen) = index(&client(other)?).await {
            tokio::time::sleep(INTERVAL).await;
            index(&server).await.filter(|index| *index >= seen)?;
        }
        Some(())
    };
    loop {
        tokio::time::sleep(INTERVAL).await;
        if check().await.is_some() {
            return;
        }
    }
}

fn client(server: &Uri) -> Option<kit_http::Client> {
    kit_http::Client::builder(&server.to_string()).request_timeout(TIMEOUT).build().ok()
}

/// `None` unless the server responds and is in contact with the leader.
async fn index(server: &kit_http::Client) -> Option<u64> {
    let response = server.send(Request::get("/ping")).await.ok()?;
    let number = |value: &HeaderValue| value.to_str().ok()?.parse::<u64>().ok();
    let age = response.headers().get(AGE_HEADER).map_or(Some(0), number)?;
    number(response.headers().get(INDEX_HEADER)?).filter(|_| age <= MAX_AGE_SECONDS)
}
