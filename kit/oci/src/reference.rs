//! Image references: `nginx`, `ghcr.io/owner/app:1.2`, `app@sha256:…`.

use std::fmt;
use std::str::FromStr;

use crate::{Digest, DigestError};

const DOCKER_HUB: &str = "docker.io";
/// The longest name of a repository, its registry included.
const MAX_NAME: usize = 255;
const MAX_TAG: usize = 128;

/// The name of a repository without its registry: `library/nginx`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Repository(String);

/// The name of an image in its repository: `latest`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tag(String);

/// An image reference. Names without a registry refer to Docker Hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The registry's host, with its port if it has one.
    pub registry: String,
    pub repository: Repository,
    /// The tag; `latest` where neither tag nor digest is given.
    pub tag: Option<Tag>,
    /// The digest, which takes precedence over the tag.
    pub digest: Option<Digest>,
}

/// An invalid image reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("invalid registry {0:?}: expected HOST or HOST:PORT")]
    Registry(String),
    #[error(
        "invalid repository name {0:?}: use lower-case letters, digits, '.', '_' and '-', in parts separated by '/'"
    )]
    Repository(String),
    #[error("invalid tag {0:?}: use up to 128 letters, digits, '.', '_' and '-'")]
    Tag(String),
    #[error(transparent)]
    Digest(#[from] DigestError),
}

impl Repository {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Repository {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_name = text.len() <= MAX_NAME && text.split('/').all(is_component);
        if is_name {
            Ok(Self(text.to_owned()))
        } else {
            Err(ReferenceError::Repository(text.to_owned()))
        }
    }
}

/// Letters and digits, with separators between them: one dot, one or two underscores, any dashes.
fn is_component(text: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_valid_end = |byte: Option<&u8>| byte.is_some_and(|byte| is_letter(*byte));
    let bytes = text.as_bytes();
    is_valid_end(bytes.first())
        && is_valid_end(bytes.last())
        && text.split(|it: char| it.is_ascii_lowercase() || it.is_ascii_digit()).all(|between| {
            matches!(between, "" | "." | "_" | "__") || between.bytes().all(|byte| byte == b'-')
        })
}

impl Tag {
    pub fn latest() -> Self {
        Self("latest".to_owned())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Tag {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let has_valid_start = text.bytes().next().is_some_and(is_word);
        let is_tag = has_valid_start
            && text.len() <= MAX_TAG
            && text.bytes().all(|byte| is_word(byte) || matches!(byte, b'.' | b'-'));
        if is_tag { Ok(Self(text.to_owned())) } else { Err(ReferenceError::Tag(text.to_owned())) }
    }
}

impl Reference {
    /// The registry's API host, which differs from its name for Docker Hub.
    pub fn api_host(&self) -> &str {
        if self.registry == DOCKER_HUB { "registry-1.docker.io" } else { &self.registry }
    }

    /// The reference for a manifest request: the digest if there is one, else the tag.
    pub fn manifest_name(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, Some(tag)) => tag.to_string(),
            (None, None) => Tag::latest().0,
        }
    }

    /// Pins the reference to a digest.
    #[must_use]
    pub fn with_digest(self, digest: Digest) -> Self {
        Self { digest: Some(digest), ..self }
    }
}

impl FromStr for Reference {
    type Err = ReferenceError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(digest.parse()?)),
            None => (text, None),
        };
        let tag_at = name.rfind(':').filter(|at| !name[*at..].contains('/'));
        let (name, tag) = match tag_at {
            Some(at) => (&name[..at], Some(name[at + 1..].parse()?)),
            None => (name, None),
        };
        let (registry, repository) = match name.split_once('/') {
            Some((first, rest)) if is_host(first) => (first, rest.to_owned()),
            _ => (DOCKER_HUB, name.to_owned()),
        };
        let registry = if registry == "index.docker.io" { DOCKER_HUB } else { registry };
        let is_short = registry == DOCKER_HUB && !repository.contains('/');
        let repository = if is_short { format!("library/{repository}") } else { repository };
        if registry.len() + repository.len() >= MAX_NAME {
            return Err(ReferenceError::Repository(repository));
        }
        let tag = if digest.is_none() { tag.or_else(|| Some(Tag::latest())) } else { tag };
        Ok(Self { registry: host(registry)?, repository: repository.parse()?, tag, digest })
    }
}

/// Whether the first component of a name is a registry host.
fn is_host(part: &str) -> bool {
    part == "localhost" || part.contains(['.', ':']) || part.bytes().any(|b| b.is_ascii_uppercase())
}

fn host(text: &str) -> Result<String, ReferenceError> {
    let wrong = || ReferenceError::Registry(text.to_owned());
    let (name, port) = match text.rfind(':').filter(|at| !text[*at..].contains(']')) {
        Some(at) => (&text[..at], Some(&text[at + 1..])),
        None => (text, None),
    };
    if port.is_some_and(|port| port.parse::<u16>().is_err()) {
        return Err(wrong());
    }
    let in_brackets = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
    let is_address = in_brackets.is_some_and(|it| it.parse::<std::net::Ipv6Addr>().is_ok());
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if !is_address && !name.split('.').all(is_label) {
        return Err(wrong());
    }
    Ok(text.to_owned())
}

impl fmt::Display for Repository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.registry, self.repository)?;
        if let Some(tag) = &self.tag {
            write!(f, ":{tag}")?;
        }
        self.digest.as_ref().map_or(Ok(()), |digest| write!(f, "@{digest}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_parse_as_in_docker() {
        let digest = Digest::sha256(b"x");
        for (text, want) in [
            ("nginx", "docker.io/library/nginx:latest".to_owned()),
            ("bitnami/redis:7", "docker.io/bitnami/redis:7".to_owned()),
            ("index.docker.io/nginx", "docker.io/library/nginx:latest".to_owned()),
            ("localhost/x", "localhost/x:latest".to_owned()),
            ("localhost:5000/a/b:V1", "localhost:5000/a/b:V1".to_owned()),
            ("ghcr.io/o/a__b.c-d", "ghcr.io/o/a__b.c-d:latest".to_owned()),
            ("[::1]:5000/a", "[::1]:5000/a:latest".to_owned()),
            (&format!("a@{digest}"), format!("docker.io/library/a@{digest}")),
            (&format!("a:1@{digest}"), format!("docker.io/library/a:1@{digest}")),
        ] {
            let read: Reference = text.parse().unwrap();
            assert_eq!(read.to_string(), want);
            assert_eq!(want.parse(), Ok(read));
        }
        let read: Reference = "nginx:1".parse().unwrap();
        assert_eq!((read.api_host(), read.manifest_name()), ("registry-1.docker.io", "1".into()));
        assert_eq!(read.with_digest(digest.clone()).manifest_name(), digest.to_string());
    }

    #[test]
    fn invalid_references_are_rejected() {
        let long = "a".repeat(250);
        for text in [
            "",
            ":",
            "a:",
            "a b",
            "Nginx",
            "a//b",
            "/a",
            "a/",
            "a/../b",
            "a.-b",
            "a___b",
            "a@sha256:0",
            "a:-x",
            "x.y:port/a",
            "-x.y/a",
            "https://x.y/a",
            &long,
        ] {
            assert!(text.parse::<Reference>().is_err(), "{text}");
        }
    }
}
