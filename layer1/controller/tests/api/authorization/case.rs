//! A request of the authorization test, with the expected outcome.

use controller_api::Role;

use super::callers::Caller;

/// Who may send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    Nothing,
    /// The session and the password of the account that the request changes.
    Password,
    /// Any key or token.
    Anybody,
    Viewer,
    Deployer,
    Admin,
    TeamViewer,
    TeamDeployer,
    TeamAdmin,
    ClusterAdmin,
}

impl Needs {
    pub(super) fn role(self) -> Role {
        match self {
            Self::Nothing | Self::Password | Self::Anybody => Role::Viewer,
            Self::Viewer | Self::TeamViewer => Role::Viewer,
            Self::Deployer | Self::TeamDeployer => Role::Deployer,
            Self::Admin | Self::TeamAdmin => Role::Admin,
            Self::ClusterAdmin => Role::ClusterAdmin,
        }
    }

    pub(super) fn is_on_team(self) -> bool {
        matches!(self, Self::TeamViewer | Self::TeamDeployer | Self::TeamAdmin)
    }

    /// The value of `x-role` in the OpenAPI document.
    pub(super) fn documented(self) -> &'static str {
        if self == Self::Nothing {
            return "none";
        }
        if matches!(self, Self::Password | Self::Anybody) { "any" } else { self.role().as_str() }
    }
}

pub(super) struct Case {
    /// The request line, and the body after a line break, with placeholders.
    pub(super) template: String,
    pub(super) needs: Needs,
    /// The status for a permitted caller.
    pub(super) status: u16,
    pub(super) headers: Vec<(&'static str, &'static str)>,
    pub(super) until: Option<&'static str>,
    pub(super) is_for_builds: bool,
    pub(super) is_unlimited: bool,
    pub(super) is_filter: bool,
    pub(super) is_private: bool,
}

pub(super) fn case(line: &str, needs: Needs) -> Case {
    Case {
        template: line.to_owned(),
        needs,
        status: 200,
        headers: Vec::new(),
        until: None,
        is_for_builds: false,
        is_unlimited: false,
        is_filter: false,
        is_private: false,
    }
}

impl Case {
    pub(super) fn body(self, body: &str) -> Self {
        Self { template: format!("{}\n{body}", self.template), ..self }
    }

    /// For a request that passes authorization, and then fails with this status.
    pub(super) fn status(self, status: u16) -> Self {
        Self { status, ..self }
    }

    pub(super) fn accept(self, media_type: &'static str) -> Self {
        Self { headers: vec![("accept", media_type)], ..self }
    }

    pub(super) fn upgrade(self) -> Self {
        let headers = vec![("connection", "upgrade"), ("upgrade", host_api::UPGRADE_PROTOCOL)];
        Self { headers, status: 101, ..self }
    }

    /// The response is an endless stream, which is read up to this text.
    pub(super) fn stream_until(self, text: &'static str) -> Self {
        Self { until: Some(text), ..self.accept("text/event-stream") }
    }

    /// Build tokens are not refused.
    pub(super) fn for_builds(self) -> Self {
        Self { is_for_builds: true, ..self }
    }

    /// Limited tokens are refused, whatever their role.
    pub(super) fn unlimited(self) -> Self {
        Self { is_unlimited: true, ..self }
    }

    /// Its objects only select from a list, so a missing one is not an error.
    pub(super) fn filter(self) -> Self {
        Self { is_filter: true, ..self }
    }

    /// Its object is hidden from weaker roles.
    pub(super) fn private(self) -> Self {
        Self { is_private: true, ..self }
    }

    pub(super) fn line(&self) -> &str {
        self.template.lines().next().unwrap()
    }

    pub(super) fn is_change(&self) -> bool {
        !self.template.starts_with("GET ")
    }

    pub(super) fn permits(&self, caller: &Caller<'_>) -> bool {
        !matches!(self.needs, Needs::Nothing | Needs::Password)
            && caller.role >= Some(self.needs.role())
            && (caller.is_in_team || !self.needs.is_on_team())
            && !(caller.is_limited && self.is_unlimited)
    }
}
