//! What a role, an invitation or a token applies to.

use std::fmt;

use controller_api::{Grant, Invitation, Token};

use crate::error::{Error, Result};
use crate::ui::{self, Command};

/// It displays as part of a sentence: `the team shop`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Scope {
    Cluster,
    Team(String),
    App(String),
}

impl Scope {
    fn new(team: Option<&String>, app: Option<&String>) -> Self {
        match (team, app) {
            (_, Some(app)) => Self::App(app.clone()),
            (Some(team), None) => Self::Team(team.clone()),
            (None, None) => Self::Cluster,
        }
    }

    /// The value for paths and fields. After `--`, that of a team or an app is its option of `flynn`.
    pub(crate) fn key(&self) -> String {
        match self {
            Self::Cluster => "cluster".to_owned(),
            Self::Team(team) => format!("team={team}"),
            Self::App(app) => format!("app={app}"),
        }
    }

    pub(crate) fn from_key(key: &str) -> Result<Self> {
        match key.split_once('=') {
            None if key == "cluster" => Ok(Self::Cluster),
            Some(("team", team)) => Ok(Self::Team(team.to_owned())),
            Some(("app", app)) => Ok(Self::App(app.to_owned())),
            Some(_) | None => Err(Error::field("scope", "Choose a team or an app.")),
        }
    }

    /// The team and the app, as requests name them.
    pub(crate) fn into_names(self) -> (Option<String>, Option<String>) {
        match self {
            Self::Cluster => (None, None),
            Self::Team(team) => (Some(team), None),
            Self::App(app) => (None, Some(app)),
        }
    }

    pub(crate) fn label(&self) -> String {
        match self {
            Self::Cluster => "Cluster".to_owned(),
            Self::Team(team) => format!("Team {team}"),
            Self::App(app) => format!("App {app}"),
        }
    }

    pub(crate) fn link(&self) -> String {
        match self {
            Self::Cluster => "/cluster/users".to_owned(),
            Self::Team(team) => format!("/teams/{}", ui::segment(team)),
            Self::App(app) => format!("/apps/{}", ui::segment(app)),
        }
    }

    /// The path of the form that gives a role to any user.
    pub(super) fn grants_path(&self) -> String {
        format!("/grants/{}", ui::segment(self.key()))
    }

    /// The path of a form about one user's role.
    pub(super) fn grant_path(&self, user: &str, action: &str) -> String {
        format!("{}/{}/{action}", self.grants_path(), ui::segment(user))
    }

    /// The command that gives a role, up to the user's address.
    pub(super) fn add_command(&self) -> Command {
        self.command("add", "promote")
    }

    pub(super) fn remove_command(&self, user: &str) -> Command {
        self.command("remove", "demote").arg(user)
    }

    fn command(&self, verb: &str, verb_for_cluster: &str) -> Command {
        match self {
            Self::Cluster => Command::new("flynn user").words(verb_for_cluster),
            Self::Team(team) => Command::new("flynn team").words(verb).arg(team),
            Self::App(app) => Command::new("flynn -a").arg(app).words("access").words(verb),
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("the cluster"),
            Self::Team(team) => write!(f, "the team {team}"),
            Self::App(app) => write!(f, "the app {app}"),
        }
    }
}

pub(crate) trait Scoped {
    fn scope(&self) -> Scope;
}

impl Scoped for Grant {
    fn scope(&self) -> Scope {
        Scope::new(self.team.as_ref(), self.app.as_ref())
    }
}

impl Scoped for Invitation {
    fn scope(&self) -> Scope {
        Scope::new(self.team.as_ref(), self.app.as_ref())
    }
}

impl Scoped for Token {
    fn scope(&self) -> Scope {
        Scope::new(self.team.as_ref(), self.app.as_ref())
    }
}
