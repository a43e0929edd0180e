//! Selects the cluster and app from flags, environment, git remotes and the config file, in this
//! order.

use crate::environment::Environment;
use crate::git::{Git, Remote};
use crate::rc::{Cluster, Rc, RcError};

/// Why the app is unknown.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// Not in a repository, and no option.
    #[error("no app found, run from a repo with a flynn remote or specify one with -a")]
    NoApp,
    /// A repository without a remote of a known cluster.
    #[error("no apps in git remotes")]
    NoAppsInRemotes,
    /// `flynn.remote` names no remote.
    #[error("could not find git remote {remote} in {directory}")]
    NoSuchRemote { remote: String, directory: String },
    /// `flynn.remote` names a remote of another host.
    #[error("could not find app name in {0} git remote")]
    ForeignRemote(String),
    /// Several remotes name apps.
    #[error(
        "multiple apps listed in git remotes, please specify one with the global -a option to disambiguate.\n\n\
         Available Flynn remotes:\n{}", .0.join("\n")
    )]
    ManyApps(Vec<String>),
}

/// The selection from flags and environment variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetArgs {
    /// `-a`, else FLYNN_APP.
    pub app: Option<String>,
    /// `-c`, else FLYNN_CLUSTER.
    pub cluster: Option<String>,
}

/// The cluster, and the app or why there is none: many commands need no app.
#[derive(Debug)]
pub struct Target {
    pub cluster: Cluster,
    pub app: Result<String, TargetError>,
}

impl Target {
    pub fn find(args: &TargetArgs, rc: &Rc, environment: &Environment) -> Result<Self, RcError> {
        let git = environment.git();
        if let Some(app) = &args.app {
            return named(app, args, rc, &git);
        }
        match from_remotes(args, rc, environment, &git) {
            Ok((cluster, app)) => Ok(Self { cluster: cluster.clone(), app: Ok(app) }),
            Err(error) => {
                let cluster = rc.choose(args.cluster.as_deref())?.clone();
                Ok(Self { cluster, app: Err(error) })
            }
        }
    }
}

/// `-a X`: X may be the name of a git remote, which then determines app and cluster.
fn named(app: &str, args: &TargetArgs, rc: &Rc, git: &Git) -> Result<Target, RcError> {
    if let Some((cluster, app)) = git.remote_url(app).and_then(|url| app_of_url(&url, args, rc)) {
        return Ok(Target { cluster: cluster.clone(), app: Ok(app) });
    }
    let cluster = rc.choose(args.cluster.as_deref())?.clone();
    Ok(Target { cluster, app: Ok(app.to_owned()) })
}

fn from_remotes<'rc>(
    args: &TargetArgs,
    rc: &'rc Rc,
    environment: &Environment,
    git: &Git,
) -> Result<(&'rc Cluster, String), TargetError> {
    if !git.in_repository() {
        return Err(TargetError::NoApp);
    }
    let remotes = git.push_remotes().map_err(|_| TargetError::NoApp)?;
    // This setting picks one of several remotes.
    if let Some(chosen) = git.config_value("flynn.remote") {
        let Some(remote) = remotes.iter().find(|remote| remote.name == chosen) else {
            let directory = environment.directory.display().to_string();
            return Err(TargetError::NoSuchRemote { remote: chosen, directory });
        };
        return app_of_url(&remote.url, args, rc).ok_or(TargetError::ForeignRemote(chosen));
    }
    let mut found: Vec<(&Remote, (&Cluster, String))> = remotes
        .iter()
        .filter_map(|remote| app_of_url(&remote.url, args, rc).map(|app| (remote, app)))
        .collect();
    match found.len() {
        0 => Err(TargetError::NoAppsInRemotes),
        1 => Ok(found.remove(0).1),
        _ => Err(TargetError::ManyApps(
            found.iter().map(|(remote, _)| remote.name.clone()).collect(),
        )),
    }
}

/// The cluster and app a remote's URL belongs to; with `-c` only that cluster counts.
fn app_of_url<'rc>(url: &str, args: &TargetArgs, rc: &'rc Rc) -> Option<(&'rc Cluster, String)> {
    rc.clusters
        .iter()
        .filter(|cluster| args.cluster.as_ref().is_none_or(|name| *name == cluster.name))
        .find_map(|cluster| cluster.app_of_remote(url).map(|app| (cluster, app.to_owned())))
}
