//! Where code comes from: the choices and fields that creating an app shares with deploying one.

use controller_api::{Build, Client, GitSource, NewBuild};
use serde::Deserialize;

use super::examples::{self, Example};
use crate::action::Fields;
use crate::error::{Error, Result};
use crate::ui::{self, Command};

pub(super) struct Choice {
    /// The value of the parameter `from`.
    pub(super) name: &'static str,
    pub(super) icon: &'static str,
    pub(super) title: &'static str,
    pub(super) text: &'static str,
}

const ALL: [Choice; 5] = [
    Choice {
        name: "git",
        icon: "branch",
        title: "Git repository",
        text: "Build a branch, tag or commit.",
    },
    Choice {
        name: "image",
        icon: "box",
        title: "Container image",
        text: "Run an image from a registry.",
    },
    Choice {
        name: "example",
        icon: "deploy",
        title: "Example",
        text: "Try Flynn with a small app.",
    },
    Choice {
        name: "push",
        icon: "terminal",
        title: "Git push",
        text: "Push from your own computer.",
    },
    Choice {
        name: "app",
        icon: "apps",
        title: "Another app",
        text: "Promote a build that is tested.",
    },
];

/// Only an existing app can take another app's build.
pub(super) fn choices(exists: bool) -> &'static [Choice] {
    if exists { &ALL } else { &ALL[..4] }
}

/// The query of both pages: the choice, and initial values.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    pub(super) from: String,
    pub(super) url: String,
    pub(super) reference: String,
    pub(super) image: String,
}

impl Selection {
    /// Replaces an unknown choice with the first one.
    pub(super) fn checked(self, exists: bool) -> Self {
        let is_known = choices(exists).iter().any(|choice| choice.name == self.from);
        if is_known { self } else { Self { from: ALL[0].name.to_owned(), ..self } }
    }

    /// Completes `flynn -a APP` with the arguments that deploy the form's source.
    pub(super) fn command(&self, flynn: Command) -> Command {
        match self.from.as_str() {
            "git" => flynn.words("deploy").field("--git ", "url", "URL").field_suffix(
                "#",
                "reference",
                "",
            ),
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

pub(super) enum Source {
    Git(GitSource),
    Image { image: String, port: Option<u16> },
    Example(&'static Example),
}

impl Source {
    pub(super) fn read(fields: &Fields) -> Result<Self> {
        match fields.text("from") {
            "git" => {
                let mut git = GitSource::parse(fields.required("url")?);
                git.reference = fields.optional("reference").map_or(git.reference, str::to_owned);
                Ok(Self::Git(git))
            }
            "image" => {
                let port =
                    fields.optional("port").map(|_| fields.parse("port", "a port from 1 to 65535"));
                Ok(Self::Image {
                    image: fields.required("image")?.to_owned(),
                    port: port.transpose()?,
                })
            }
            _ => {
                let found =
                    examples::ALL.iter().find(|example| example.name == fields.text("example"));
                found
                    .map(Self::Example)
                    .ok_or_else(|| Error::field("example", "Choose an example."))
            }
        }
    }

    pub(super) async fn build(self, api: &Client, app: &str) -> Result<Build> {
        let (build, field) = match self {
            Self::Git(git) => (NewBuild { git: Some(git), ..NewBuild::default() }, "url"),
            Self::Image { image, port } => {
                (NewBuild { git: None, image: Some(image), port }, "image")
            }
            Self::Example(example) => {
                return Ok(api.create_build_from_archive(app, example.archive()).await?);
            }
        };
        api.create_build(app, &build).await.map_err(Error::at(field))
    }
}

/// Whether the URL is `USER@HOST:PATH` or `ssh://…`, and has no password that a link would reveal.
pub(super) fn is_ssh(url: &str) -> bool {
    let Some((user, rest)) = url.trim_start_matches("ssh://").split_once('@') else {
        return url.starts_with("ssh://");
    };
    !user.contains([':', '/']) && rest.contains([':', '/'])
}

/// The SSH URL that forges offer for the repository of an HTTPS URL.
pub(super) fn ssh_url(url: &str) -> Option<String> {
    let (host, path) = url.strip_prefix("https://")?.split_once('/')?;
    Some(format!("git@{}:{path}", host.split(':').next()?))
}

/// The page that deploys this repository, below the app's path.
pub(super) fn git_page(git: &GitSource) -> String {
    let (url, reference) = (ui::segment(&git.url), ui::segment(&git.reference));
    format!("/deployments/new?from=git&url={url}&reference={reference}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ssh_urls_without_a_password_lead_to_the_deploy_key() {
        for url in ["git@example.com:a/b.git", "ssh://git@example.com:22/a", "ssh://example.com/a"]
        {
            assert!(is_ssh(url), "{url}");
        }
        for url in [
            "https://example.com/a",
            "https://token@example.com/a",
            "ssh://a:secret@example.com/a",
            "a@b",
        ] {
            assert!(!is_ssh(url), "{url}");
        }
        assert_eq!(ssh_url("https://example.com:3000/a/b").unwrap(), "git@example.com:a/b");
    }
}
