//! What `compose`, `template`, `import` and `backup` share about compose projects.

pub(crate) mod apply;

use controller_api::{ClientError, ComposeSource, valid_app_name};

use self::apply::{ConsentArgs, Deletion};
use crate::error::{Error, Result};

/// The options that projects and templates share.
#[derive(Debug, clap::Args)]
pub(crate) struct PlacementArgs {
    /// The team that owns a new project (default: the only team of which you are an admin)
    #[arg(long, value_name = "team")]
    team: Option<String>,
    /// Replace this database service with a managed database
    #[arg(long, value_name = "service", value_delimiter = ',')]
    managed: Vec<String>,
}

#[derive(Debug, Default, clap::Args)]
pub(crate) struct UpdateArgs {
    /// Pull and build all images again
    #[arg(long, value_name = "policy", num_args = 0..=1, default_missing_value = "always", value_parser = ["always", "missing"])]
    pub(crate) pull: Option<String>,
    /// Delete the services that have left the project and have no data
    #[arg(long)]
    pub(crate) remove_orphans: bool,
    /// With --remove-orphans, also delete those that have volumes or databases
    #[arg(long, requires = "remove_orphans")]
    pub(crate) volumes: bool,
    #[command(flatten)]
    pub(crate) consent: ConsentArgs,
}

impl UpdateArgs {
    pub(crate) fn deletion(&self) -> Deletion {
        match (self.remove_orphans, self.volumes) {
            (false, _) => Deletion::Nothing,
            (true, false) => Deletion::WithoutData,
            (true, true) => Deletion::All,
        }
    }

    pub(crate) fn pulls(&self) -> bool {
        self.pull.as_deref() == Some("always")
    }
}

impl PlacementArgs {
    pub(crate) fn into_source(self) -> ComposeSource {
        let (team, managed) = (self.team.unwrap_or_default(), self.managed.into_iter().collect());
        ComposeSource { team, managed, ..ComposeSource::default() }
    }
}

/// The response about one project, with a hint if the project is missing.
pub(crate) fn found<T>(name: &str, response: Result<T, ClientError>) -> Result<T> {
    match response {
        Err(ClientError::NotFound { .. }) => Err(Error::msg(format!("project {name:?} not found"))
            .hint("`flynn compose list` shows the projects; select one with -p <project>")),
        response => Ok(response?),
    }
}

/// Docker's project names may have underscores, and those of directories anything.
pub(crate) fn normal_name(name: &str) -> Result<String> {
    let valid = valid_app_name(name);
    if valid.is_empty() {
        return Err(Error::msg(format!("invalid project name {name:?}"))
            .hint("name the project with -p, using lowercase letters, digits and dashes"));
    }
    Ok(valid)
}
