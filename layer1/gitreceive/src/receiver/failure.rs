//! The cause of a failed push or build, as data.

use controller_api::{ConsentRequired, FailedJob, Failure, FailureKind, OUT_OF_MEMORY, Release};
use host_api::HOST_OUT_OF_MEMORY;
use kit_http::ClientError;

use super::ReceiveError;
use super::attached::JobError;
use super::build::BuildError;

impl ReceiveError {
    /// `None` if the error's text is all that is known.
    pub(crate) fn failure(&self) -> Option<Box<Failure>> {
        let of_text =
            |kind| Some(Box::new(Failure::new(kind, kit_diagnostics::with_causes(self), "")));
        if let Self::BuildJob(failure) | Self::CommandExit(failure) | Self::Refused(failure) = self
        {
            return Some(failure.clone());
        }
        if let Self::ProjectConsent(failure) = self {
            return Some(failure.clone());
        }
        if let Self::JobStart { failure, .. } = self {
            return failure.clone();
        }
        if let Self::Fetch { kind, hint, .. } = self {
            return Some(Box::new(Failure::new(*kind, kit_diagnostics::with_causes(self), *hint)));
        }
        let is_setting = matches!(
            self,
            Self::UnknownStack(_)
                | Self::UnknownMethod(_)
                | Self::NoDockerfile(_)
                | Self::HerokuYml(_)
                | Self::DockerfilePath(_)
                | Self::AppJson(_)
                | Self::Setting(_)
        ) || matches!(
            self,
            Self::ReadAppJson(error) | Self::ReadProcfile(error) | Self::ReadHerokuYml(error)
                if error.kind() == std::io::ErrorKind::InvalidData
        );
        if is_setting { of_text(FailureKind::InvalidSettings) } else { None }
    }
}

/// A builder that was killed reports nothing.
pub(super) fn from_build(error: BuildError) -> ReceiveError {
    if let BuildError::Refused(failure) = error {
        return ReceiveError::Refused(failure);
    }
    let BuildError::Job(exit @ JobError::Exit { reason, tail, .. }) = &error else {
        return error.into();
    };
    let failure = tail.report().unwrap_or_else(|| {
        let failure = match reason.as_ref().filter(|reason| reason.contains(OUT_OF_MEMORY)) {
            Some(reason) if reason.contains(HOST_OUT_OF_MEMORY) => {
                Failure::host_out_of_memory(reason)
            }
            Some(reason) => Failure::new(
                FailureKind::BuildOutOfMemory,
                reason,
                "raise the build's memory limit",
            ),
            None => {
                let summary = format!("the build job reported no cause ({exit}): check its output");
                Failure::new(FailureKind::Other, summary, "")
            }
        };
        Failure { lines: tail.lines(), ..failure }.bounded()
    });
    ReceiveError::BuildJob(Box::new(failure))
}

/// The controller refuses a release because of what its build has found. The first sentence states the problem.
pub(super) fn from_creation(error: ClientError) -> ReceiveError {
    let refusal = error.api().and_then(|api| {
        let required = ConsentRequired::from_error(api)?;
        let text = api.message.strip_suffix(&required.to_string())?;
        let (problem, fix) = text.split_once(". ")?;
        Some(required.failure(problem, fix).bounded())
    });
    match refusal {
        Some(failure) => ReceiveError::Refused(Box::new(failure)),
        None => ReceiveError::CreateRelease(error),
    }
}

/// A release command fails for the same reasons as a process, such as a missing database.
pub(super) fn from_command(error: ReceiveError, release: &Release) -> ReceiveError {
    let ReceiveError::Command(exit @ JobError::Exit { status, tail, .. }) = &error else {
        return error;
    };
    let (reason, output) = (exit.to_string(), tail.lines());
    let job = FailedJob {
        release,
        process_type: super::phase::RELEASE_TYPE,
        reason: &reason,
        exit_status: i32::try_from(*status).ok(),
        output: &output,
    };
    let mut failure = job.failure();
    if matches!(failure.kind, FailureKind::Crash | FailureKind::NotStarted) {
        (failure.kind, failure.hint) = (FailureKind::ReleaseCommand, String::new());
    }
    if !failure.summary.contains(&reason) {
        failure.summary = format!("{} ({reason})", failure.summary);
    }
    ReceiveError::CommandExit(Box::new(failure))
}

#[cfg(test)]
mod tests {
    use controller_api::Risk;

    use super::*;

    #[test]
    fn a_refusal_keeps_its_text_and_its_consent() {
        let risk = Risk::TemporarySqlite;
        let required = ConsentRequired { app: "shop".to_owned(), risk, subject: String::new() };
        let sent = required.error("the app uses SQLite (see app.py). Add a volume");
        let error = from_creation(ClientError::Api {
            status: sent.status(),
            error: Box::new(sent.clone()),
        });
        assert_eq!(error.to_string(), sent.message);
        assert_eq!(error.failure().unwrap().consent, Some(required));
    }
}
