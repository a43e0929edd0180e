//! Where code comes from: the choices and fields that creating an app shares with deploying one.

use controller_api::{AppSetup, Build, Client, GitLocation, GitSource, NewBuild, valid_app_name};
use serde::Deserialize;

use super::examples::{self, Example};
use super::{Remembered, capitalized};
use crate::action::Fields;
use crate::error::{Error, Result};
use crate::ui::{self, Command};

/// It leaves space for the suffixes of services and previews in a DNS label.
const MAX_DERIVED_NAME: usize = 40;

pub(super) struct Choice {
    /// The value of the parameter `from`.
    pub(super) name: &'static str,
    pub(super) icon: &'static str,
    pub(super) title: &'static str,
    pub(super) text: &'static str,
}

impl Choice {
    /// Templates and compose files have pages of their own.
    pub(super) fn link(&self, target: impl std::fmt::Display) -> String {
        match self.has_page() {
            true => format!("{target}/{}", self.name),
            false => format!("{target}?from={}", self.name),
        }
    }

    fn has_page(&self) -> bool {
        [TEMPLATE.name, COMPOSE.name].contains(&self.name)
    }
}

const GIT: Choice = Choice {
    name: "git",
    icon: "branch",
    title: "Git repository",
    text: "Build a branch, tag or commit.",
};
const IMAGE: Choice = Choice {
    name: "image",
    icon: "box",
    title: "Container image",
    text: "Run an image from a registry.",
};
const TEMPLATE: Choice = Choice {
    name: "templates",
    icon: "apps",
    title: "Template",
    text: "Install a ready-made application.",
};
const COMPOSE: Choice = Choice {
    name: "compose",
    icon: "list",
    title: "Compose file",
    text: "Run several services together.",
};
const EXAMPLE: Choice = Choice {
    name: "example",
    icon: "deploy",
    title: "Example",
    text: "Try Flynn with a small app.",
};
const PUSH: Choice = Choice {
    name: "push",
    icon: "terminal",
    title: "Git push",
    text: "Push from your own computer.",
};
const APP: Choice = Choice {
    name: "app",
    icon: "apps",
    title: "Another app",
    text: "Promote a build that is tested.",
};

/// Only an existing app can take another app's build, and only a new one can be a compose project.
pub(super) fn choices(exists: bool) -> &'static [Choice] {
    match exists {
        true => &[GIT, IMAGE, EXAMPLE, PUSH, APP],
        false => &[GIT, IMAGE, TEMPLATE, COMPOSE, EXAMPLE, PUSH],
    }
}

/// The query of both pages: the choice, and initial values.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    pub(super) from: String,
    pub(super) url: String,
    pub(super) reference: String,
    pub(super) directory: String,
    pub(super) image: String,
    /// The ID of the GitHub App whose repositories are listed.
    pub(super) github: String,
}

impl Selection {
    /// Replaces an unknown choice with the first one.
    pub(super) fn checked(self, exists: bool) -> Self {
        let is_known = choices(exists).iter().any(|it| it.name == self.from && !it.has_page());
        if is_known { self } else { Self { from: GIT.name.to_owned(), ..self } }
    }

    /// Fills in what the query leaves open.
    pub(super) fn or_remembered(mut self, last: Remembered) -> Self {
        if self.from.is_empty() && !last.image.is_empty() {
            IMAGE.name.clone_into(&mut self.from);
        }
        if self.url.is_empty() {
            (self.url, self.reference) = (last.git.url, last.git.reference);
        }
        for (own, last) in [(&mut self.directory, last.directory), (&mut self.image, last.image)] {
            if own.is_empty() {
                *own = last;
            }
        }
        self
    }

    /// Completes `flynn -a APP` with the arguments that deploy the form's source.
    pub(super) fn command(&self, flynn: Command) -> Command {
        match self.from.as_str() {
            "git" => flynn
                .words("deploy")
                .field("--git ", "url", "URL")
                .field_suffix("#", "reference", "")
                .field("--directory ", "directory", ""),
            "image" => flynn
                .words("deploy")
                .field("--pull ", "image", "IMAGE")
                .field("--port ", "port", ""),
            _ => flynn.words("deploy --archive app.tar"),
        }
    }

    /// What must run before [`Self::command`].
    pub(super) fn program(&self, flynn: &str) -> Command {
        match self.from.as_str() {
            "example" => Command::new("tar -cf app.tar")
                .field("-C examples/", "example", "NAME")
                .words(". &&")
                .words(flynn),
            _ => Command::new(flynn),
        }
    }
}

#[derive(Debug)]
pub enum Source {
    Git(GitSource),
    Image { image: String, port: Option<u16> },
    Example(&'static Example),
}

impl Source {
    /// Also returns the directory, if the form has that field or its URL names one.
    pub(super) fn read(fields: &Fields) -> Result<(Self, Option<String>)> {
        match fields.text("from") {
            "git" => {
                let (reference, directory) = (fields.text("reference"), fields.text("directory"));
                let GitLocation { git, directory } =
                    GitLocation::parse(fields.required("url")?, reference, directory)
                        .map_err(|it| Error::field(it.field, capitalized(&it.to_string())))?;
                let is_given = fields.has("directory") || !directory.is_empty();
                Ok((Self::Git(git), is_given.then_some(directory)))
            }
            "image" => {
                let port =
                    fields.optional("port").map(|_| fields.parse("port", "a port from 1 to 65535"));
                let image = fields.required("image")?.to_owned();
                Ok((Self::Image { image, port: port.transpose()? }, None))
            }
            _ => {
                let found =
                    examples::ALL.iter().find(|example| example.name == fields.text("example"));
                let found = found.ok_or_else(|| Error::field("example", "Choose an example."))?;
                // An example is at the root of its archive.
                Ok((Self::Example(found), Some(String::new())))
            }
        }
    }

    /// The default name of an app with this source. It is empty if the source has no usable name.
    pub fn app_name(&self, directory: &str) -> String {
        fn last(path: &str) -> &str {
            path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
        }
        let words = match self {
            Self::Git(git) => {
                // Only the path is used, because the part before it may contain a token.
                let path = match git.url.split_once("://") {
                    Some((_, rest)) => rest.split_once('/'),
                    None => git.url.split_once(':'),
                };
                let repository = last(path.unwrap_or_default().1).trim_end_matches(".git");
                format!("{repository} {}", last(directory))
            }
            Self::Image { image, .. } => {
                last(image).split([':', '@']).next().unwrap_or_default().to_owned()
            }
            Self::Example(example) => format!("{} example", example.name),
        };
        let name: String = valid_app_name(&words).chars().take(MAX_DERIVED_NAME).collect();
        name.trim_end_matches('-').to_owned()
    }

    /// Queues a build, which gets the directory, variables and databases of `setup`.
    pub(super) async fn deploy(
        self,
        api: &Client,
        app: &str,
        mut setup: AppSetup,
    ) -> Result<Build> {
        match self {
            Self::Git(git) => {
                setup.build = Some(NewBuild { git: Some(git), ..NewBuild::default() })
            }
            Self::Image { image, port } => {
                setup.build = Some(NewBuild { git: None, image: Some(image), port });
            }
            Self::Example(example) => setup.archive = Some(hex::encode(example.archive())),
        }
        api.set_up_app(app, &setup).await?.ok_or(Error::Internal)
    }
}

/// Whether the URL is `USER@HOST:PATH` or `ssh://…`, and has no password that a link would reveal.
pub fn is_ssh(url: &str) -> bool {
    let Some((user, rest)) = url.trim_start_matches("ssh://").split_once('@') else {
        return url.starts_with("ssh://");
    };
    !user.contains([':', '/']) && rest.contains([':', '/'])
}

/// The SSH URL that forges offer for the repository of an HTTPS URL.
pub fn ssh_url(url: &str) -> Option<String> {
    let (host, path) = url.strip_prefix("https://")?.split_once('/')?;
    Some(format!("git@{}:{path}", host.split(':').next()?))
}

/// The page that deploys this repository, below the app's path.
pub(in crate::pages) fn git_page(git: &GitSource) -> String {
    let (url, reference) = (ui::segment(&git.url), ui::segment(&git.reference));
    format!("/deployments/new?from=git&url={url}&reference={reference}")
}
