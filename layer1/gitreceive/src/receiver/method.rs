//! How a source is built: by a buildpack or by its Dockerfile. Platforms that know both take the
//! Dockerfile, unless the app names a buildpack; an app that buildpacks have built so far stays with them,
//! because a Dockerfile beside such an app is often one for development.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use kit_ids::ArtifactId;

use super::{ReceiveError, stack};
use crate::settings::Settings;
use crate::source::Source;

/// The app's variable that chooses.
const CHOICE: &str = "BUILD_WITH";
/// The app's variable for a Dockerfile of another name or in another folder.
pub(super) const PATH: &str = "DOCKERFILE_PATH";
const DOCKERFILE: &str = "Dockerfile";
const BUILDPACKS: &str = ".buildpacks";

/// How a source is built.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Buildpack,
    /// The Dockerfile, by its path in the app's folder.
    Dockerfile(String),
    /// No build: the image with this reference is pulled.
    Image(String),
}

/// The platform's registry as jobs reach it. Without a port, clients would try port 443 first, where nothing answers.
pub(super) const REGISTRY: &str = "registry.discoverd:80";
/// What a host gives to jobs that build Dockerfiles: mounts inside their user namespace.
const PROFILE: &str = "build";

impl Method {
    /// The image of the build job.
    pub(super) fn builder(&self, settings: &Settings) -> Result<ArtifactId, String> {
        match self {
            Self::Buildpack => stack::builder(settings),
            Self::Dockerfile(_) | Self::Image(_) => settings.dockerfile_image(),
        }
    }

    /// All images that have to be there, by what errors call them.
    pub(super) fn images(
        &self,
        settings: &Settings,
    ) -> Vec<(&'static str, Result<ArtifactId, String>)> {
        match self {
            Self::Buildpack => vec![
                ("slugbuilder", stack::builder(settings)),
                ("slugrunner", stack::runner(settings)),
            ],
            Self::Dockerfile(_) | Self::Image(_) => {
                vec![("dockerbuilder", self.builder(settings))]
            }
        }
    }

    /// The profiles of the build job.
    pub(super) fn profiles(&self) -> Vec<String> {
        match self {
            Self::Buildpack => Vec::new(),
            Self::Dockerfile(_) | Self::Image(_) => vec![PROFILE.to_owned()],
        }
    }

    /// What the build job has to know of it.
    pub(super) fn variables(&self, app: &str, revision: &str) -> Vec<(&'static str, String)> {
        match self {
            Self::Buildpack => Vec::new(),
            Self::Dockerfile(path) => {
                let tag = if is_tag(revision) { revision } else { "latest" };
                let destination = format!("{REGISTRY}/{app}:{tag}");
                vec![(PATH, path.clone()), ("IMAGE_DESTINATION", destination)]
            }
            Self::Image(image) => {
                let mut variables =
                    Self::Dockerfile(DOCKERFILE.to_owned()).variables(app, revision);
                variables.push(("IMAGE_SOURCE", image.clone()));
                variables
            }
        }
    }
}

/// Whether an image can have this tag.
fn is_tag(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (1..=128).contains(&text.len()) && !text.starts_with(['.', '-']) && text.bytes().all(is_plain)
}

/// What the choice depends on beside the app's variables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Facts {
    /// Unknown for an archive, which is read only once.
    has_dockerfile: Option<bool>,
    has_buildpacks_file: bool,
    /// The app's current release was made by a buildpack.
    is_buildpack_app: bool,
}

/// Chooses, and says in a line for the person who pushes how to choose otherwise, where that is a question.
pub(super) fn choose(
    env: &BTreeMap<String, String>,
    source: &Source,
    is_buildpack_app: bool,
) -> Result<(Method, Option<&'static str>), ReceiveError> {
    if let Source::Image(image) = source {
        return Ok((Method::Image(image.clone()), None));
    }
    let path = dockerfile_path(env, source)?;
    let facts = Facts {
        has_dockerfile: source.has_file(env, Path::new(&path)),
        has_buildpacks_file: source.has_file(env, Path::new(BUILDPACKS)) == Some(true),
        is_buildpack_app,
    };
    decide(env, path, facts)
}

const USED: &str =
    "       Using the Dockerfile. To use a buildpack instead: flynn env set BUILD_WITH=buildpack";
const BUILDPACK_SET: &str = "       Ignoring the Dockerfile, because a buildpack is configured. To use it: flynn env set BUILD_WITH=dockerfile";
const BUILDPACK_APP: &str = "       Ignoring the Dockerfile, because the current release was built with a buildpack. To use it: flynn env set BUILD_WITH=dockerfile";

fn decide(
    env: &BTreeMap<String, String>,
    path: String,
    facts: Facts,
) -> Result<(Method, Option<&'static str>), ReceiveError> {
    let choice = set(env, CHOICE).unwrap_or_default();
    let is_asked_for = match choice.to_ascii_lowercase().as_str() {
        "buildpack" | "buildpacks" => return Ok((Method::Buildpack, None)),
        "dockerfile" | "docker" => true,
        "" => set(env, PATH).is_some(),
        _ => return Err(ReceiveError::UnknownMethod(choice.to_owned())),
    };
    match (is_asked_for, facts.has_dockerfile) {
        (true, Some(false)) => Err(ReceiveError::NoDockerfile(path)),
        (true, Some(true) | None) => Ok((Method::Dockerfile(path), None)),
        (false, Some(false) | None) => Ok((Method::Buildpack, None)),
        (false, Some(true)) if facts.has_buildpacks_file || set(env, "BUILDPACK_URL").is_some() => {
            Ok((Method::Buildpack, Some(BUILDPACK_SET)))
        }
        (false, Some(true)) if facts.is_buildpack_app => {
            Ok((Method::Buildpack, Some(BUILDPACK_APP)))
        }
        (false, Some(true)) => Ok((Method::Dockerfile(path), Some(USED))),
    }
}

/// The path that the app or its `heroku.yml` states, else `Dockerfile`; of a folder, the Dockerfile in it.
fn dockerfile_path(
    env: &BTreeMap<String, String>,
    source: &Source,
) -> Result<String, ReceiveError> {
    let stated = set(env, PATH).map(str::to_owned);
    let Some(stated) = stated.or_else(|| super::image_files::dockerfile(source, env)) else {
        // Docker also accepts the name in lower case.
        let found = [DOCKERFILE, "dockerfile"]
            .into_iter()
            .find(|name| source.has_file(env, Path::new(name)) == Some(true));
        return Ok(found.unwrap_or(DOCKERFILE).to_owned());
    };
    let path: Option<std::path::PathBuf> = Path::new(&stated)
        .components()
        .filter(|part| *part != Component::CurDir)
        .map(|part| matches!(part, Component::Normal(_)).then_some(part))
        .collect();
    let path = path.ok_or_else(|| ReceiveError::DockerfilePath(stated.clone()))?;
    let path = if source.has_folder(env, &path) { path.join(DOCKERFILE) } else { path };
    Ok(path.to_string_lossy().into_owned())
}

fn set<'a>(env: &'a BTreeMap<String, String>, name: &str) -> Option<&'a str> {
    env.get(name).map(|value| value.trim()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FOUND: Facts =
        Facts { has_dockerfile: Some(true), has_buildpacks_file: false, is_buildpack_app: false };

    fn decided(env: &[(&str, &str)], facts: Facts) -> Result<(bool, Option<&'static str>), String> {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let decided = decide(&env.collect(), DOCKERFILE.to_owned(), facts);
        let is_dockerfile = |method| matches!(method, Method::Dockerfile(_));
        decided
            .map(|(method, note)| (is_dockerfile(method), note))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_dockerfile_wins_unless_buildpacks_were_chosen() {
        let without = Facts { has_dockerfile: Some(false), ..FOUND };
        let archive = Facts { has_dockerfile: None, ..FOUND };
        let former = Facts { is_buildpack_app: true, ..FOUND };
        let listed = Facts { has_buildpacks_file: true, ..FOUND };
        for (env, facts, want) in [
            (&[][..], FOUND, (true, Some(USED))),
            (&[], without, (false, None)),
            (&[], archive, (false, None)),
            (&[], former, (false, Some(BUILDPACK_APP))),
            (&[], listed, (false, Some(BUILDPACK_SET))),
            (&[("BUILDPACK_URL", "heroku/go")], FOUND, (false, Some(BUILDPACK_SET))),
            (&[("BUILD_WITH", "buildpack")], FOUND, (false, None)),
            (&[("BUILD_WITH", "Dockerfile")], former, (true, None)),
            (&[("BUILD_WITH", "dockerfile")], archive, (true, None)),
            (&[("DOCKERFILE_PATH", "x")], former, (true, None)),
            (&[("BUILD_WITH", " ")], FOUND, (true, Some(USED))),
        ] {
            assert_eq!(decided(env, facts), Ok(want), "{env:?} {facts:?}");
        }
        let error = decided(&[("BUILD_WITH", "dockerfile")], without).unwrap_err();
        assert!(error.contains("no Dockerfile"), "{error}");
        let error = decided(&[("BUILD_WITH", "nix")], FOUND).unwrap_err();
        assert!(error.contains("\"nix\""), "{error}");
    }

    #[test]
    fn an_image_is_tagged_with_its_revision() {
        let method = Method::Dockerfile("x/Dockerfile".to_owned());
        for (revision, tag) in
            [("0a1b", "0a1b"), ("v1.2_3-a", "v1.2_3-a"), ("a/b", "latest"), ("", "latest")]
        {
            let variables = method.variables("demo", revision);
            assert_eq!(variables[0], ("DOCKERFILE_PATH", "x/Dockerfile".to_owned()));
            assert_eq!(variables[1].1, format!("registry.discoverd:80/demo:{tag}"));
        }
        assert!(Method::Buildpack.variables("demo", "0a1b").is_empty());
    }

    #[test]
    fn another_dockerfile_is_named_by_its_path_or_folder() {
        let dir = tempfile::tempdir().unwrap();
        for folder in ["api/docker", "docker"] {
            std::fs::create_dir_all(dir.path().join(folder)).unwrap();
        }
        std::fs::write(dir.path().join("api/docker/Dockerfile"), "FROM scratch").unwrap();
        std::fs::write(dir.path().join("docker/web.Dockerfile"), "FROM scratch").unwrap();
        let source = Source::Tree {
            directory: dir.path().to_owned(),
            time: 0,
            submodules: slug::Submodules::default(),
        };
        let path = |stated: &str, folder: &str| {
            let env = [("DOCKERFILE_PATH", stated), ("PROJECT_PATH", folder)];
            let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let chosen = choose(&env, &source, false);
            chosen.map(|(method, _)| method).map_err(|error| error.to_string())
        };
        let dockerfile = |path: &str| Ok(Method::Dockerfile(path.to_owned()));
        assert_eq!(path("docker/web.Dockerfile", ""), dockerfile("docker/web.Dockerfile"));
        assert_eq!(path("./api/docker/", ""), dockerfile("api/docker/Dockerfile"));
        assert_eq!(path("docker", "/api"), dockerfile("docker/Dockerfile"));
        assert!(path("docker", "").is_err(), "there is none");
        assert!(path("../x", "").unwrap_err().contains("\"../x\""));
    }
}
