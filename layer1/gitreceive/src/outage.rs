//! Tells a failure of the platform from one of the push: the first is worth another try.

use std::error::Error;

use kit_diagnostics::with_causes;
use kit_http::ClientError;

/// The text of an error for the person who pushes.
pub(crate) fn explain(error: &(dyn Error + 'static)) -> String {
    let mut causes = std::iter::successors(Some(error), |error| (*error).source());
    let text = with_causes(error);
    if causes.any(|cause| cause.downcast_ref().is_some_and(is_outage)) {
        return format!("{text}. A platform component was unavailable: push again");
    }
    text
}

fn is_outage(error: &ClientError) -> bool {
    error.is_retryable()
        || matches!(error, ClientError::Transport { .. } | ClientError::Timeout { .. })
        || matches!(error, ClientError::Status { status, .. } if status.is_server_error())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::RepositoryError;

    #[test]
    fn only_an_outage_asks_for_another_push() {
        let text = |cause| explain(&RepositoryError::Blobs(cause));
        let lost = ClientError::Transport { url: String::new(), source: "reset".into() };
        assert!(text(lost).ends_with("reset. A platform component was unavailable: push again"));
        assert!(!text(ClientError::NoServer).contains("again"));
    }
}
