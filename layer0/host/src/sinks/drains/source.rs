//! Describes who wrote a line, with the names that users know.

use host_api::Job;
use kit_syslog::Stream;

use super::Context;
use crate::jobs::Record;
use crate::store::{JOBS, OLD_JOBS};

/// The source of the platform's lines, and the app of notices that concern all apps.
const PLATFORM: &str = "flynn";

/// One stream of a job or component.
#[derive(Debug)]
pub(super) struct Source<'a> {
    pub(super) host: &'a str,
    pub(super) app_id: &'a str,
    pub(super) app_name: String,
    /// `app` for a job's output, otherwise `flynn`.
    pub(super) origin: &'static str,
    /// `web.1`, `run.JOB` or a component.
    pub(super) process: String,
    pub(super) process_type: &'a str,
    /// Empty for a component.
    pub(super) job_id: &'a str,
    /// Hosts keep the records of jobs after their exit, but not forever.
    pub(super) job: Option<Job>,
    pub(super) stream: Stream,
    /// The fields as they are in the log file.
    pub(super) proc_id: &'a str,
    pub(super) msg_id: &'a str,
}

impl<'a> Source<'a> {
    /// Blocks while it reads the job from the store.
    pub(super) fn find(
        context: &'a Context,
        (app_id, app_name): (&'a str, Option<&str>),
        proc_id: &'a str,
        msg_id: &'a str,
    ) -> Self {
        let (process_type, job_id) = proc_id.split_once('.').unwrap_or(("run", proc_id));
        let record = |table| context.store.get::<Record>(table, job_id).ok().flatten();
        let job = record(JOBS).or_else(|| record(OLD_JOBS)).map(|record| record.active.job);
        let meta = |key| job.as_ref().and_then(|job| job.meta(key)).filter(|it| !it.is_empty());
        let process = match meta("flynn-controller.name") {
            Some(name) => name.to_owned(),
            None if job_id.is_empty() => process_type.to_owned(),
            None => format!("{process_type}.{job_id}"),
        };
        let unnamed = if app_id.is_empty() { PLATFORM } else { app_id };
        let app_name = app_name.or(meta("flynn-controller.app_name")).unwrap_or(unnamed).to_owned();
        let stream = if job_id.is_empty() { Stream::Stdout } else { Stream::of_msg_id(msg_id) };
        let origin = if job_id.is_empty() || stream == Stream::Init { PLATFORM } else { "app" };
        Self {
            host: context.host.as_str(),
            app_id,
            app_name,
            origin,
            process,
            process_type,
            job_id,
            job,
            stream,
            proc_id,
            msg_id,
        }
    }
}
