//! An event stream that reconnects and resumes after the last event, so that waiting commands
//! survive a controller restart.

use std::time::Duration;

use controller_api::{Event, EventFilter, EventStream, EventsFrom};
use kit_http::SseError;
use tokio::time::{Instant, timeout_at};

use super::Controller;
use crate::error::Error;

const RECONNECT_FOR: Duration = Duration::from_secs(20);
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Events that match a filter.
pub(crate) struct Events {
    controller: Controller,
    filter: EventFilter,
    stream: EventStream,
    last_id: i64,
}

impl Events {
    /// Opens the stream. With `past`, stored events come first.
    pub(crate) async fn open(
        controller: &Controller,
        filter: &EventFilter,
        past: bool,
    ) -> Result<Self, Error> {
        let from = if past { EventsFrom::Beginning } else { EventsFrom::Now };
        let stream = controller.stream_events(filter, from).await?;
        Ok(Self { controller: controller.clone(), filter: filter.clone(), stream, last_id: 0 })
    }

    /// The next event, or `None` at the deadline. Fails if the stream broke and could not be reopened.
    pub(crate) async fn next(&mut self, deadline: Instant) -> Result<Option<Event>, Error> {
        timeout_at(deadline, self.next_event()).await.ok().transpose()
    }

    async fn next_event(&mut self) -> Result<Event, Error> {
        loop {
            match self.stream.next_event().await {
                Some(Ok(event)) if event.id != 0 && event.id <= self.last_id => {}
                Some(Ok(event)) => {
                    self.last_id = event.id;
                    return Ok(event);
                }
                Some(Err(error)) => self.reopen(Some(error)).await?,
                None => self.reopen(None).await?,
            }
        }
    }

    async fn reopen(&mut self, why: Option<SseError>) -> Result<(), Error> {
        let why = why.map(|error| error.to_string());
        tracing::debug!(why, "event stream closed, reconnecting");
        let give_up = Instant::now() + RECONNECT_FOR;
        loop {
            tokio::time::sleep(RECONNECT_PAUSE).await;
            match self.controller.stream_events(&self.filter, self.stream.resume_from()).await {
                Ok(stream) => {
                    self.stream = stream;
                    return Ok(());
                }
                Err(error) if Instant::now() >= give_up => return Err(error.into()),
                Err(_) => {}
            }
        }
    }
}
