//! The end of a job's output, from its host's log files.

use std::time::Duration;

use chrono::TimeDelta;
use host_api::{ActiveJob, HostClient, LogFilter, LogPosition, LogQuery, LogRange};
use kit_http::ClientError;
use kit_ids::{AppId, JobId};

use crate::state::hosts::Hosts;

/// The bytes that are kept.
const MAX_OUTPUT: usize = 16 << 10;
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const ATTEMPTS: usize = 3;
const INCOMPLETE: &str = "the host did not return all output";

/// Whether fetching this output has failed.
pub(super) fn is_incomplete(output: &str) -> bool {
    output.strip_prefix('[').is_some_and(|note| note.starts_with(INCOMPLETE))
}

/// The last lines of a job, or nothing if its host is unreachable or no longer has it.
pub(crate) async fn of_job(hosts: &Hosts, app: &AppId, job: &JobId) -> String {
    match super::job::on_host(hosts, job).await {
        Some((host, Some(active))) => tail(&host.client, app, &active).await,
        Some((_, None)) | None => String::new(),
    }
}

/// The last lines. If some are missing, a first line says why.
pub(super) async fn tail(host: &HostClient, app: &AppId, job: &ActiveJob) -> String {
    let mut lines = Vec::new();
    let attempts = async {
        for _ in 1..ATTEMPTS {
            if let Ok(is_all) = read(host, app, job, &mut lines).await {
                return Ok(is_all);
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            lines.clear();
        }
        read(host, app, job, &mut lines).await
    };
    let note = match tokio::time::timeout(TIMEOUT, attempts).await {
        Ok(Ok(true)) => None,
        Ok(Ok(false)) => Some("earlier output was cut"),
        Ok(Err(_)) | Err(_) => Some(INCOMPLETE),
    };
    lines.extend(
        note.map(|note| format!("[{note}: see flynn log --since 24h -j {}]\n", job.job.id)),
    );
    lines.into_iter().rev().collect()
}

/// Adds lines, newest first, and returns whether these are all.
async fn read(
    host: &HostClient,
    app: &AppId,
    job: &ActiveJob,
    lines: &mut Vec<String>,
) -> Result<bool, ClientError> {
    // Both times are from the host's clock, like those of the lines.
    let start = job.created_at.0 - TimeDelta::seconds(1);
    let end = match job.status.has_ended() {
        true => job.ended_at.0 + TimeDelta::days(1),
        false => start + TimeDelta::days(365),
    };
    let [after, before] = [start, end].map(|time| LogPosition { time, seq: 0 });
    let filter = LogFilter {
        job: Some(job.job.id.to_string()),
        streams: ["stdout", "stderr"].map(str::to_owned).into(),
        sources: ["app", "flynn"].map(str::to_owned).into(),
        ..LogFilter::default()
    };
    let range = LogRange { after, before };
    let mut query = LogQuery { app: app.clone(), router: false, range, newest_first: true, filter };
    let mut free = MAX_OUTPUT;
    loop {
        let page = host.search_log(&query).await?;
        for mut line in page.lines.into_iter().map(|line| line.msg + "\n") {
            if line.len() > free {
                let end = line.split_off(line.ceil_char_boundary(line.len() - free));
                lines.push(end);
                return Ok(false);
            }
            free -= line.len();
            lines.push(line);
        }
        let Some(rest) = page.rest else { return Ok(true) };
        query.range = rest;
    }
}
