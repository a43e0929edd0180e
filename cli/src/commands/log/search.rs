//! `flynn log --since`, `--until` and `--grep`: searches the hosts' log files.

use chrono::{DateTime, NaiveDate, NaiveTime, SecondsFormat, TimeDelta, Utc};
use controller_api::{LogLine, LogSearchEvent};
use kit_http::SseError;

use super::{Args, LogStream, Message, supported};
use crate::commands::pg;
use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};

impl Args {
    /// Like `-f` alone, `-f --grep` shows only new lines.
    pub(super) fn is_search(&self) -> bool {
        let wants_history = !self.follow || self.number.is_some();
        self.since.is_some() || self.until.is_some() || (self.grep.is_some() && wants_history)
    }

    /// The conditions that the log aggregator does not apply to the lines that are followed.
    pub(super) fn matches(&self, message: &Message) -> bool {
        self.grep.as_ref().is_none_or(|text| message.msg.contains(text))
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
        let response = controller.search_log(app, &query).await;
        let mut events = supported(controller, app, "log searches", response).await?;
        let cause = loop {
            match events.next_json().await {
                Some(Ok(LogSearchEvent::Message(line))) => self.print(&line.into(), context)?,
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

pub(super) fn parse_time(text: &str) -> Result<DateTime<Utc>, &'static str> {
    if text.strip_prefix('-').is_some_and(|age| ago(age, Utc::now()).is_some()) {
        return Err("write the age without a minus sign, such as 2h");
    }
    let date = || Some(text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN).and_utc());
    let time = ago(text, Utc::now()).or_else(date).or_else(|| pg::parse_time(text).ok());
    time.ok_or(
        r#"expected an age such as 30s, 15m, 2h or 7d, or a time such as "2026-03-01 14:30" (UTC)"#,
    )
}

/// The time that an age such as `2h` refers to, but not before 1970.
fn ago(text: &str, now: DateTime<Utc>) -> Option<DateTime<Utc>> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
    let (count, seconds) =
        units.into_iter().find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))?;
    let age = TimeDelta::try_seconds(i64::from(count.parse::<u32>().ok()?) * seconds)?;
    Some(now.checked_sub_signed(age).unwrap_or_default().max(DateTime::UNIX_EPOCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_times_are_parsed() {
        let now: DateTime<Utc> = "2026-03-02T00:00:00Z".parse().unwrap();
        let time = "2026-03-01T00:00:00Z".parse().ok();
        for text in ["86400s", "1440m", "24h", "1d"] {
            assert_eq!(ago(text, now), time, "{text}");
        }
        assert_eq!(ago("4000000000d", now), Some(DateTime::UNIX_EPOCH));
        for text in ["2026-03-01", "2026-03-01 00:00", "2026-03-01T01:00:00.000000+01:00"] {
            assert_eq!(parse_time(text).ok(), time, "{text}");
        }
        for text in ["", "2", "h", "-2h", "1.5h", "2 h", "yesterday", "14:30"] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }
}
