//! Environment variables, working directory and executable path. They are read once in `main`, so
//! that tests can supply their own.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::git::Git;
use crate::rc::RcError;

/// The environment of one invocation.
#[derive(Clone, Default)]
pub struct Environment {
    /// HOME, or USERPROFILE on Windows.
    pub home: Option<PathBuf>,
    /// Only on Windows: the directory `flynn` in APPDATA, for the config file and CA certificates.
    pub app_data: Option<PathBuf>,
    /// FLYNNRC: overrides the path of the config file.
    pub flynnrc: Option<PathBuf>,
    /// FLYNN_APP: the app when `-a` is not given.
    pub app: Option<String>,
    /// FLYNN_CLUSTER: the cluster when `-c` is not given.
    pub cluster: Option<String>,
    /// FLYNN_TOKEN: used instead of the key in the config file. Unlike the others, it is kept if it is empty.
    pub token: Option<String>,
    /// FLYNN_DOMAIN: with `token`, the cluster to use instead of those in the config file.
    pub domain: Option<String>,
    /// FLYNN_TLS_PIN: the pin of the cluster at `domain`.
    pub tls_pin: Option<String>,
    /// TERM, passed to interactive jobs.
    pub term: Option<String>,
    /// PATH: searched for docker and podman.
    pub path: Option<OsString>,
    /// DOCKER_CONFIG: overrides the directory with registry credentials.
    pub docker_config: Option<PathBuf>,
    /// REGISTRY_AUTH_FILE, or the file in XDG_RUNTIME_DIR where `podman login` stores credentials.
    pub podman_auth: Option<PathBuf>,
    /// BROWSER: the program that `flynn open` runs.
    pub browser: Option<PathBuf>,
    /// Whether DISPLAY or WAYLAND_DISPLAY is set.
    pub has_display: bool,
    /// FLYNN_AUTHOR, else the login name: recorded as the author of releases.
    pub author: Option<String>,
    /// All variables that are valid Unicode, for those that a compose file names.
    pub variables: BTreeMap<String, String>,
    /// Whether stdout is a terminal.
    pub prints_to_terminal: bool,
    /// The width of that terminal, if it is known.
    pub columns: Option<u16>,
    /// Whether stdin is a terminal.
    pub reads_from_terminal: bool,
    /// Where the command was started.
    pub directory: PathBuf,
    /// This executable, which is configured as git's credential helper.
    pub program: PathBuf,
    /// What `flynn version` prints. It is passed in so that a new version does not recompile this crate.
    pub version: &'static str,
    /// The apt source from which `flynn install` lets hosts download releases. Only the client of a release has one.
    pub release_sources: Option<&'static str>,
}

impl std::fmt::Debug for Environment {
    /// The token stays out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Environment").field("directory", &self.directory).finish_non_exhaustive()
    }
}

impl Environment {
    /// Reads the current process's environment.
    pub fn of_process(version: &'static str) -> Self {
        let text = |name| std::env::var(name).ok().filter(|value: &String| !value.is_empty());
        Self {
            home: text(if cfg!(windows) { "USERPROFILE" } else { "HOME" }).map(PathBuf::from),
            app_data: text("APPDATA")
                .filter(|_| cfg!(windows))
                .map(|path| Path::new(&path).join("flynn")),
            flynnrc: text("FLYNNRC").map(PathBuf::from),
            app: text("FLYNN_APP"),
            cluster: text("FLYNN_CLUSTER"),
            token: std::env::var_os("FLYNN_TOKEN")
                .map(|token| token.to_string_lossy().trim().to_owned()),
            domain: text("FLYNN_DOMAIN"),
            tls_pin: text("FLYNN_TLS_PIN"),
            // A Windows console has no TERM, and understands the sequences of xterm.
            term: text("TERM").or_else(|| cfg!(windows).then(|| "xterm-256color".to_owned())),
            path: std::env::var_os("PATH"),
            docker_config: text("DOCKER_CONFIG").map(PathBuf::from),
            podman_auth: text("REGISTRY_AUTH_FILE").map(PathBuf::from).or_else(|| {
                Some(PathBuf::from(text("XDG_RUNTIME_DIR")?).join("containers/auth.json"))
            }),
            browser: text("BROWSER").map(PathBuf::from),
            has_display: text("DISPLAY").or_else(|| text("WAYLAND_DISPLAY")).is_some(),
            author: ["FLYNN_AUTHOR", "USER", "LOGNAME", "USERNAME"].into_iter().find_map(text),
            variables: std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
                .collect(),
            prints_to_terminal: std::io::IsTerminal::is_terminal(&std::io::stdout()),
            columns: kit_terminal::size().map(|(_, columns)| columns).filter(|it| *it > 0),
            reads_from_terminal: std::io::IsTerminal::is_terminal(&std::io::stdin()),
            directory: std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/")),
            program: std::env::current_exe().unwrap_or_else(|_| PathBuf::from("flynn")),
            version,
            release_sources: None,
        }
    }

    /// The config file's path. On Windows, `~/.flynnrc` is used only if it is the one that exists.
    pub(crate) fn rc_path(&self) -> Result<PathBuf, RcError> {
        let in_app_data = self.app_data.as_ref().map(|directory| directory.join("flynnrc"));
        let at_home = self.home.as_ref().map(|home| home.join(".flynnrc"));
        let mut defaults = [in_app_data, at_home].into_iter().flatten();
        let default = || defaults.clone().find(|path| path.exists()).or_else(|| defaults.next());
        self.flynnrc.clone().or_else(default).ok_or(RcError::NoPath)
    }

    /// Where the CA certificate of a cluster is kept for git.
    pub(crate) fn ca_path(&self, cluster: &str) -> Option<PathBuf> {
        // A cluster's name is free text; as a file name it must stay in its directory.
        let reserved = if cfg!(windows) { "/\0\\:*?\"<>|" } else { "/\0" };
        let name = cluster.replace(|c| reserved.contains(c), "_");
        let directory =
            self.app_data.clone().or_else(|| Some(self.home.as_ref()?.join(".flynn")))?;
        Some(directory.join("ca-certs").join(format!("{name}.pem")))
    }

    /// The files in which docker and podman store registry credentials, in the order of their use.
    pub(crate) fn login_files(&self) -> impl Iterator<Item = PathBuf> {
        let at_home = |path: &str| self.home.as_deref().map(|home| home.join(path));
        let docker = self.docker_config.clone().or_else(|| at_home(".docker"));
        let docker = docker.map(|directory| directory.join("config.json"));
        [docker, self.podman_auth.clone(), at_home(".config/containers/auth.json")]
            .into_iter()
            .flatten()
    }

    /// The program of that name on the search path.
    pub fn find_program(&self, name: &str) -> Option<PathBuf> {
        // Docker Desktop has a shell script `docker` beside `docker.exe`, so the bare name is last.
        let suffixes: &[&str] = if cfg!(windows) { &[".exe", ".cmd", ".bat", ""] } else { &[""] };
        // On Windows an empty entry is common, and does not stand for the working directory.
        let directories = std::env::split_paths(self.path.as_ref()?)
            .filter(|directory| !(cfg!(windows) && directory.as_os_str().is_empty()));
        let candidates = |directory: PathBuf| {
            suffixes.iter().map(move |suffix| directory.join(format!("{name}{suffix}")))
        };
        directories.flat_map(candidates).find(|program| program.is_file())
    }

    /// git, run where the command was started. Git for Windows has its own rules for the home directory.
    pub(crate) fn git(&self) -> Git {
        Git::new(&self.directory, self.home.as_deref().filter(|_| !cfg!(windows)))
    }
}
