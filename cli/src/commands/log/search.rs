//! `flynn log --since`, `--until` and `--grep`: searches the hosts' log files.

use chrono::{SecondsFormat, Utc};
use controller_api::{LogLine, LogSearchEvent};
use kit_http::SseError;

use super::{Args, LogStream};
use crate::connection::Controller;
use crate::context::Context;
use crate::error::requests::supported;
use crate::error::{Error, Result};
use crate::logs::Message;

impl Args {
    /// Like `-f` alone, `-f --grep` shows only new lines.
    pub(super) fn is_search(&self) -> bool {
        let wants_history = !self.follow || self.number.is_some();
        self.since.is_some() || self.until.is_some() || (self.grep.is_some() && wants_history)
    }

    /// The conditions that the log aggregator does not apply to the lines that are followed.
    pub(super) fn matches(&self, message: &Message) -> bool {
        let contains = |text: &String| {
            message.msg.contains(text)
                || (self.ignore_case && message.msg.to_lowercase().contains(&text.to_lowercase()))
        };
        self.grep.as_ref().is_none_or(contains)
            && self.since.zip(message.timestamp).is_none_or(|(since, time)| time >= since)
    }
}

impl LogStream {
    pub(super) async fn search(
        &mut self,
        controller: &Controller,
        app: &str,
        context: &mut Context<'_>,
    ) -> Result<()> {
        let Args { since, until, .. } = self.args;
        if since.zip(until).is_some_and(|(since, until)| until <= since) {
            return Err(Error::msg("--until must be later than --since")
                .hint("for example `flynn log --since 2h --until 1h`"));
        }
        if since.is_some_and(|since| since > Utc::now()) {
            context.stderr("warning: --since is in the future: times without an offset are UTC")?;
        }
        let mut query = self.args.query(true)?;
        query.retain(|(name, _)| *name != "follow");
        for (name, time) in [("since", since), ("until", until)] {
            query
                .extend(time.map(|time| (name, time.to_rfc3339_opts(SecondsFormat::AutoSi, true))));
        }
        query.extend(self.args.grep.clone().map(|text| ("grep", text)));
        query.extend(self.args.ignore_case.then(|| ("ignore_case", "true".to_owned())));
        let response = controller.search_log(app, &query).await;
        let mut events = supported(controller, app, "log searches", response).await?;
        let cause = loop {
            match events.next_json().await {
                Some(Ok(LogSearchEvent::Message(line))) => {
                    self.print((controller, app), &line.into(), context).await?
                }
                Some(Ok(LogSearchEvent::Warning(text))) => {
                    context.stderr(format!("warning: {text}"))?
                }
                Some(Ok(LogSearchEvent::Eof)) => return Ok(()),
                Some(Err(SseError::Server(text))) => break text,
                Some(Err(error)) => break error.to_string(),
                None => break "the controller closed the connection".to_owned(),
            }
        };
        Err(Error::msg(format!("the search is incomplete: {cause}"))
            .hint("to continue, pass the time of the last line to --since"))
    }
}

impl From<LogLine> for Message {
    fn from(line: LogLine) -> Self {
        let LogLine { host_id, job_id, msg, process_type, source, stream, timestamp } = line;
        let timestamp = Some(timestamp.fixed_offset());
        Self { host_id, job_id, msg, process_type, source, stream, timestamp }
    }
}
