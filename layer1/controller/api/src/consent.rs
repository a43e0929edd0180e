//! Consent: the one way to allow what Flynn refuses because it would expose or lose something.

use kit_http::ApiError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command_text::quote;
use crate::names::text_enum;
use crate::{Failure, FailureKind, Role, Timestamp};

/// The member of an error's `detail` that has the [`ConsentRequired`].
const DETAIL: &str = "consent";

text_enum! {
    /// A harm that Flynn refuses to cause without consent.
    Risk {
        TemporarySqlite = "temporary-sqlite",
        PublicSite = "public-site",
        RepositoryKey = "repository-key",
        InternetAccess = "internet-access",
        SharedDatabaseServer = "shared-database-server",
        IncompleteRestore = "incomplete-restore",
        UnverifiedServer = "unverified-server",
        DetachData = "detach-data",
        NewBuildDefaults = "new-build-defaults",
    }
}

impl Risk {
    /// Whether the operation that relies on a consent uses it up. Such a consent also expires after a day.
    pub fn is_single_use(self) -> bool {
        matches!(self, Self::IncompleteRestore | Self::UnverifiedServer | Self::DetachData)
    }

    /// The role on the app that may accept it. That is a deployer wherever one can cause the same harm anyway, by pushing
    /// code or with the app's database password. Only admins can request what the other risks refuse.
    pub fn role(self) -> Role {
        let needs_admin = matches!(self, Self::SharedDatabaseServer | Self::UnverifiedServer);
        if needs_admin { Role::Admin } else { Role::Deployer }
    }

    /// What the user accepts, in one line.
    pub fn description(self) -> &'static str {
        match self {
            Self::TemporarySqlite => "Every deployment and restart deletes the SQLite database",
            Self::PublicSite => "The site is public, although its files ask for a password",
            Self::RepositoryKey => "Whoever can read the repository can forge sessions",
            Self::InternetAccess => "A service on an internal network can reach the internet",
            Self::SharedDatabaseServer => "Apps on the database server can reach each other's data",
            Self::IncompleteRestore => "A restore leaves out what it cannot create",
            Self::UnverifiedServer => "A password is sent to a server that cannot be verified",
            Self::DetachData => "A service no longer sees the data that it has stored",
            Self::NewBuildDefaults => "A build may change the app's versions, command or database",
        }
    }
}

/// A risk that was accepted for an app.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Consent {
    pub risk: Risk,
    /// What exactly was accepted, such as a certificate's fingerprint. Empty for the whole app.
    pub subject: String,
    /// The user or token that accepted the risk.
    pub author: String,
    pub created_at: Option<Timestamp>,
}

impl std::fmt::Display for Consent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.subject.as_str() {
            "" => write!(f, "{}", self.risk),
            subject => write!(f, "{} {subject}", self.risk),
        }
    }
}

/// A request to accept a risk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewConsent {
    pub risk: Risk,
    /// The subject that the refusal named, if any.
    #[serde(default)]
    pub subject: String,
}

/// The consent that would allow what was refused.
///
/// Its `Display` is the sentence that ends every refusal. Programs get it as data: a request is refused with
/// [`error`](Self::error), and a build with [`failure`](Self::failure), which is a [`Failure`] of the kind
/// [`FailureKind::ConsentRequired`] with this value in [`Failure::consent`]. A failed operation has it in `consent`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConsentRequired {
    /// The name of the app.
    pub app: String,
    pub risk: Risk,
    /// Empty for the whole app.
    pub subject: String,
}

impl ConsentRequired {
    /// The refusal of a request, with status 409.
    pub fn error(&self, problem_and_fix: &str) -> ApiError {
        let detail = serde_json::json!({ DETAIL: self });
        ApiError::conflict(self.after(problem_and_fix)).with_detail(detail)
    }

    /// The consent that an [`error`](Self::error) asks for.
    pub fn from_error(error: &ApiError) -> Option<Self> {
        Self::deserialize(error.detail.as_ref()?.get(DETAIL)?).ok()
    }

    /// The refusal of a build. `fix` says how to avoid the risk.
    pub fn failure(&self, problem: &str, fix: &str) -> Failure {
        let failure = Failure::new(FailureKind::ConsentRequired, problem, self.after(fix));
        Failure { consent: Some(self.clone()), ..failure }
    }

    fn after(&self, text: &str) -> String {
        format!("{}. {self}", text.trim_end().trim_end_matches('.'))
    }
}

impl std::fmt::Display for ConsentRequired {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { app, risk, subject } = self;
        write!(f, "To accept this risk, run `flynn -a {app} consent add {risk}")?;
        if !subject.is_empty() {
            write!(f, " {}", quote(subject))?;
        }
        f.write_str("`, and try again")
    }
}

/// An app in a state that Flynn would now refuse or prevent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnsafeApp {
    /// The name of the app.
    pub app: String,
    /// What is exposed, or can be lost.
    pub problem: String,
    /// What to do about it.
    pub fix: String,
}
