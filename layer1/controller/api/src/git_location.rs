//! Reads what people paste as a repository: a clone URL, or the address of one of its pages on a forge.

use percent_encoding::percent_decode_str;

use crate::GitSource;

/// A directory at a reference of a repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GitLocation {
    pub git: GitSource,
    /// Empty for the root.
    pub directory: String,
}

/// The URL and a separate field disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the URL has the {field} {in_url:?}, but {given:?} was given too: remove one of them")]
pub struct LocationConflict {
    /// Either `reference` or `directory`.
    pub field: &'static str,
    in_url: String,
    given: String,
}

impl GitLocation {
    /// Combines `URL[#REF]` or a page's address with a reference and a directory, which may be empty.
    ///
    /// An address does not show where a branch with slashes ends. It is taken to have none, unless `reference` names it.
    pub fn parse(text: &str, reference: &str, directory: &str) -> Result<Self, LocationConflict> {
        let found = Self::from_page(text.trim(), reference)
            .unwrap_or_else(|| Self { git: GitSource::parse(text), directory: String::new() });
        let merge = |field, in_url: String, given: &str| match given {
            "" => Ok(in_url),
            _ if in_url.is_empty() || in_url == given.trim_matches('/') => Ok(given.to_owned()),
            _ => Err(LocationConflict { field, in_url, given: given.to_owned() }),
        };
        let reference = merge("reference", found.git.reference, reference)?;
        let directory = merge("directory", found.directory, directory)?;
        Ok(Self { git: GitSource { url: found.git.url, reference }, directory })
    }

    /// Splits the address of a page of GitHub, GitLab, Gitea or Bitbucket. None for any other URL.
    pub fn from_page(url: &str, known_reference: &str) -> Option<Self> {
        let address = url.split(['?', '#']).next()?.trim_end_matches('/');
        let parts: Vec<&str> = address.split('/').collect();
        let ["https:" | "http:", "", host, _owner, _name, page @ ..] = parts.as_slice() else {
            return None;
        };
        if page.last()?.strip_suffix(".git").is_some() {
            return None;
        }
        // GitLab's groups nest, so it marks where a repository's path ends.
        let marker = page.iter().position(|part| *part == "-");
        let url = parts[..parts.len() - page.len() + marker.unwrap_or(0)].join("/");
        let path = match &page[marker.map_or(0, |at| at + 1)..] {
            ["tree", path @ ..] if !path.is_empty() => path,
            ["blob", path @ .., _file] if !path.is_empty() => path,
            ["src", path @ ..] if host.rsplit('@').next() == Some("bitbucket.org") => path,
            ["src", "branch" | "tag" | "commit", path @ ..] if !path.is_empty() => path,
            _ if marker.is_some() => &[],
            _ => return None,
        };
        let path = path.join("/");
        let path = percent_decode_str(&path).decode_utf8_lossy();
        let (reference, directory) = match path.strip_prefix(known_reference) {
            Some(rest) if rest.is_empty() || rest.starts_with('/') => (known_reference, rest),
            Some(_) | None => path.split_once('/').unwrap_or((&path, "")),
        };
        let directory = directory.trim_start_matches('/').to_owned();
        Some(Self { git: GitSource { url, reference: reference.to_owned() }, directory })
    }
}
