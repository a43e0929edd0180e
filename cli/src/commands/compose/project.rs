//! Finds a project's directory and name, as Docker does.

use std::path::{Component, Path, PathBuf};

use compose_client::Directory;
use compose_file::DEFAULT_FILES;
use controller_api::{ComposeRequest, ComposeSelection, ComposeSource};

use crate::compose::apply::Change;
use crate::compose::{UpdateArgs, normal_name};
use crate::environment::Environment;
use crate::error::{Error, Result};

/// The options that Docker accepts only before the subcommand.
#[derive(Clone, Debug, clap::Args)]
pub(super) struct FileArgs {
    /// Compose file; later ones override earlier ones (default: COMPOSE_FILE, or compose.yaml and
    /// compose.override.yaml)
    #[arg(short, long = "file", value_name = "file")]
    files: Vec<String>,
    /// File with variables for interpolation (default: COMPOSE_ENV_FILES, or .env)
    #[arg(long = "env-file", value_name = "file")]
    env_files: Vec<String>,
    /// Also run the services of this profile (default: COMPOSE_PROFILES)
    #[arg(long = "profile", value_name = "profile")]
    profiles: Vec<String>,
    /// Directory at which the paths in the compose files start (default: the first file's)
    #[arg(long, value_name = "directory")]
    project_directory: Option<String>,
}

impl FileArgs {
    pub(super) fn has_profiles(&self) -> bool {
        !self.profiles.is_empty()
    }

    pub(super) fn add_to(self, mut source: ComposeSource) -> ComposeSource {
        source.compose_files.extend(self.files);
        source.env_files.extend(self.env_files);
        source.profiles.extend(self.profiles);
        source.project_directory = self.project_directory.or(source.project_directory);
        source
    }
}

/// A project on disk.
pub(super) struct Location {
    pub(super) name: String,
    directory: Directory,
    /// Its paths are relative to the directory.
    options: ComposeSource,
}

impl Location {
    /// The paths in `options` are relative to the working directory.
    pub(super) fn find(
        mut options: ComposeSource,
        name: Option<String>,
        environment: &Environment,
    ) -> Result<Self> {
        let variable = |name: &str| environment.variables.get(name).cloned();
        let list = |name: &str, separator: &str| -> Vec<String> {
            let text = variable(name).unwrap_or_default();
            text.split(separator).filter(|it| !it.is_empty()).map(str::to_owned).collect()
        };
        if options.compose_files.is_empty() {
            let separator = variable("COMPOSE_PATH_SEPARATOR").filter(|it| !it.is_empty());
            let default = if cfg!(windows) { ";" } else { ":" };
            options.compose_files = list("COMPOSE_FILE", separator.as_deref().unwrap_or(default));
        }
        if options.env_files.is_empty() {
            options.env_files = list("COMPOSE_ENV_FILES", ",");
        }
        if options.compose_files.iter().any(|file| file == "-") {
            return Err(Error::msg("a compose file cannot be read from stdin")
                .hint("save it in the project's directory"));
        }
        let current = absolute(&environment.directory, "");
        let given = options.project_directory.take().map(|path| absolute(&current, &path));
        let first = options.compose_files.first().map(|file| absolute(&current, file));
        let of_first = first.as_deref().and_then(Path::parent);
        let path = given.as_deref().or(of_first).unwrap_or_else(|| default_directory(&current));
        if of_first.is_some_and(|it| it != path) {
            options.project_directory = Some(".".to_owned());
        }
        for file in options.compose_files.iter_mut().chain(&mut options.env_files) {
            *file = relative(&absolute(&current, file), path);
        }
        let directory = Directory::open(path)?;
        let name = match name {
            Some(name) => name,
            None => normal_name(&compose_client::project_name(&directory, &options, &variable)?)?,
        };
        Ok(Self { name, directory, options })
    }

    /// The named `services` need no active profile.
    pub(super) fn merge(
        &self,
        services: &[String],
        environment: &Environment,
    ) -> Result<(compose_file::Project, compose_file::Node)> {
        let variable = |name: &str| environment.variables.get(name).cloned();
        Ok(compose_client::merge(&self.directory, &self.name, &self.options, services, &variable)?)
    }

    /// Reads the project's files and packs its build contexts.
    pub(super) fn read(
        self,
        update: &UpdateArgs,
        selection: Option<ComposeSelection>,
        environment: &Environment,
    ) -> Result<Change> {
        let options = ComposeSource { pull: update.pulls(), ..self.options };
        let variable = |name: &str| environment.variables.get(name).cloned();
        let named = Vec::from_iter(selection.iter().flat_map(|it| it.services.iter().cloned()));
        let name = Some(self.name.as_str());
        let project =
            compose_client::read_selected(&self.directory, name, options, &named, &variable)?;
        let request = ComposeRequest::up(project.source.clone());
        Ok(Change::new(self.name, request, update.deletion())
            .with_consent(&update.consent)
            .select(selection)
            .with_contexts(project))
    }
}

/// The name from `-p` or the shell, which needs no files.
pub(super) fn given_name(
    option: Option<&str>,
    environment: &Environment,
) -> Result<Option<String>> {
    let variable = environment.variables.get("COMPOSE_PROJECT_NAME").filter(|it| !it.is_empty());
    option.or(variable.map(String::as_str)).map(normal_name).transpose()
}

/// The nearest directory with a compose file, from the working directory upwards.
fn default_directory(current: &Path) -> &Path {
    let has_file = |path: &&Path| DEFAULT_FILES.iter().any(|name| path.join(name).is_file());
    current.ancestors().find(has_file).unwrap_or(current)
}

/// Joins paths, and resolves `..` without following links.
fn absolute(base: &Path, path: &str) -> PathBuf {
    let mut result = PathBuf::new();
    for component in base.join(path).components() {
        if component == Component::ParentDir {
            result.pop();
        } else {
            result.push(component);
        }
    }
    result
}

/// The way from the directory `base` to `path`, with slashes.
fn relative(path: &Path, base: &Path) -> String {
    let shared = path.iter().zip(base).take_while(|(left, right)| left == right).count();
    let up = base.iter().skip(shared).map(|_| "..".into());
    let down = path.iter().skip(shared).map(|name| name.to_string_lossy());
    up.chain(down).collect::<Vec<_>>().join("/")
}
