//! The names of the jobs in a log, such as `web.1`. Lines have only a job's ID.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use controller_api::{Client, Job, LogLine};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::ui;

/// For more unknown jobs, one request lists all of the app's.
pub const MAX_LOOKUPS: usize = 20;
/// No replay has more jobs than this.
const MAX_NAMES: usize = 10_000;
/// A job's first line can arrive before its record.
const RETRY_AFTER: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct JobNames {
    api: Client,
    app: String,
    /// By the job's ID: its name, which is empty for a one-off job, or the time of a failed lookup.
    names: HashMap<String, Result<String, Instant>>,
}

impl JobNames {
    pub fn new(api: &Client, app: &str) -> Self {
        Self { api: api.clone(), app: app.to_owned(), names: HashMap::new() }
    }

    /// Looks up the jobs of these lines that are not known yet.
    pub async fn load(&mut self, lines: &[LogLine]) {
        if self.names.len() > MAX_NAMES {
            self.names.clear();
        }
        let is_unknown = |id: &&str| match self.names.get(*id) {
            Some(name) => name.as_ref().is_err_and(|at| at.elapsed() > RETRY_AFTER),
            None => !id.is_empty(),
        };
        let of_types =
            lines.iter().filter(|it| it.source != "flynn" && !it.process_type.is_empty());
        let ids: BTreeSet<_> =
            of_types.map(|line| line.job_id.as_str()).filter(is_unknown).collect();
        let jobs: Vec<Job> = if ids.len() > MAX_LOOKUPS {
            self.api.jobs(&self.app).await.unwrap_or_default()
        } else {
            let lookups: Vec<_> = ids.iter().map(|id| self.api.job(&self.app, id)).collect();
            join_all(lookups).await.into_iter().flatten().collect()
        };
        let mut found: HashMap<_, _> =
            jobs.into_iter().filter_map(|job| Some((job.id?.to_string(), job.name))).collect();
        for id in ids {
            self.names.insert(id.to_owned(), found.remove(id).ok_or_else(Instant::now));
        }
    }

    /// A job without a name is known by the start of its UUID, as on the app's overview.
    pub fn origin(&self, line: &LogLine) -> String {
        let LogLine { job_id, process_type, .. } = line;
        if let Some(Ok(name)) = self.names.get(job_id)
            && !name.is_empty()
        {
            return ui::job_name(name);
        }
        let kind = if process_type.is_empty() { "run" } else { ui::process_type(process_type) };
        let uuid = job_id.len().checked_sub(36).and_then(|start| job_id.get(start..start + 8));
        ui::plain(uuid.map_or_else(|| kind.to_owned(), |uuid| format!("{kind}.{uuid}")))
    }
}
