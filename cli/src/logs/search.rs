//! Searches the hosts' log files for an app's lines.

use chrono::{DateTime, SecondsFormat, Utc};
use controller_api::{LogLine, LogSearchEvent};
use kit_http::SseError;

use super::Message;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

/// The values of `--since` and `--until`.
#[derive(Clone, Copy)]
pub(crate) struct Period {
    pub(crate) since: Option<DateTime<Utc>>,
    pub(crate) until: Option<DateTime<Utc>>,
}

impl Period {
    /// `command` is for the example in the error.
    pub(crate) fn check(self, command: &str, context: &mut Context<'_>) -> Result<()> {
        if self.since.zip(self.until).is_some_and(|(since, until)| until <= since) {
            return Err(Error::msg("--until must be later than --since")
                .hint(format!("for example `flynn {command} --since 2h --until 1h`")));
        }
        if self.since.is_some_and(|since| since > Utc::now()) {
            context.stderr("warning: --since is in the future: times without an offset are UTC")?;
        }
        Ok(())
    }

    pub(crate) fn query(self) -> impl Iterator<Item = (&'static str, String)> {
        [("since", self.since), ("until", self.until)].into_iter().filter_map(|(name, time)| {
            Some((name, time?.to_rfc3339_opts(SecondsFormat::AutoSi, true)))
        })
    }
}

/// Passes on each line that is found, and returns the controller's warnings.
pub(crate) async fn search(
    controller: &Controller,
    app: &str,
    query: &[(&'static str, String)],
    context: &mut Context<'_>,
    mut handle: impl AsyncFnMut(Message, &mut Context<'_>) -> Result<()>,
) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let mut events = controller.search_log(app, query).await?;
    let cause = loop {
        match events.next_json().await {
            Some(Ok(LogSearchEvent::Message(line))) => handle(line.into(), context).await?,
            Some(Ok(LogSearchEvent::Warning(text))) => warnings.push(text),
            Some(Ok(LogSearchEvent::Eof)) => return Ok(warnings),
            Some(Err(SseError::Server(text))) => break text,
            Some(Err(error)) => break error.to_string(),
            None => break "the controller closed the connection".to_owned(),
        }
    };
    Err(Error::msg(format!("the search is incomplete: {cause}"))
        .hint("to continue, pass the time of the last line to --since"))
}

impl From<LogLine> for Message {
    fn from(line: LogLine) -> Self {
        let LogLine { host_id, job_id, msg, process_type, source, stream, timestamp } = line;
        let timestamp = Some(timestamp.fixed_offset());
        Self { host_id, job_id, msg, process_type, source, stream, timestamp }
    }
}
