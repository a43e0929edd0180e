//! Finds the forge and the repository in a URL. Pure.

use controller_api::ForgeType;
use kit_egress::Url;

use crate::error::{Error, Result};
use crate::store::forges::Repository;

pub(super) const GITHUB: &str = "https://github.com";
const GHE_COM: &str = ".ghe.com";
const MAX_PATH: usize = 500;

impl Repository {
    pub fn parse(text: &str, kind: Option<ForgeType>, server: Option<&str>) -> Result<Self> {
        let text = text.trim();
        // Gitea's pages would look like a repository below a path.
        if ["#", "/src/branch/", "/src/commit/", "/src/tag/"].iter().any(|it| text.contains(it)) {
            let what = "must end with the repository's name: choose the branch separately";
            return Err(Error::field("url", what));
        }
        let url = match text.split_once(':') {
            Some((host, path)) if !text.contains("://") => format!("ssh://{host}/{path}"),
            Some(_) | None => text.to_owned(),
        };
        let url = url.parse::<Url>().map_err(|_| invalid())?;
        let is_ssh = url.scheme() == "ssh";
        if !is_ssh && !["https", "http"].contains(&url.scheme()) {
            return Err(invalid());
        }
        if url.credentials().is_some_and(|(_, password)| !is_ssh || !password.is_empty()) {
            return Err(Error::field("url", "must not contain credentials: pass a token instead"));
        }
        let kind = kind.or_else(|| known_kind(url.host())).ok_or_else(|| {
            let what = format!("is required for {}: expected github, gitlab or gitea", url.host());
            Error::field("type", what)
        })?;
        let path = url.path_and_query().as_str().trim_matches('/');
        let path = path.strip_suffix(".git").unwrap_or(path);
        let (server, path) = match (server.map(parse_server).transpose()?, is_ssh) {
            (Some(server), true) => (server, path.to_owned()),
            (None, true) => (format!("https://{}", host(&url)), path.to_owned()),
            (server, false) => split_web_url(&url, path, kind, server)?,
        };
        if !is_path(&path, kind) {
            return Err(invalid());
        }
        let fetch_url = if is_ssh { text.to_owned() } else { format!("{server}/{path}.git") };
        Ok(Self { kind, server, path, fetch_url })
    }

    /// The repository after a rename or a transfer. `None` if the path is the same, or invalid.
    pub fn moved_to(&self, path: &str) -> Option<Self> {
        if path.eq_ignore_ascii_case(&self.path) || !is_path(path, self.kind) {
            return None;
        }
        let start = self.fetch_url.to_ascii_lowercase().rfind(&self.path.to_ascii_lowercase())?;
        let mut fetch_url = self.fetch_url.clone();
        fetch_url.replace_range(start..start + self.path.len(), path);
        Some(Self { path: path.to_owned(), fetch_url, ..self.clone() })
    }

    pub(super) fn is_fetched_by_ssh(&self) -> bool {
        !self.fetch_url.starts_with("https://") && !self.fetch_url.starts_with("http://")
    }

    pub(super) fn web_url(&self) -> String {
        format!("{}/{}", self.server, self.path)
    }

    pub(crate) fn request_url(&self, number: u32) -> String {
        let collection = match self.kind {
            ForgeType::GitHub => "pull",
            ForgeType::GitLab => "-/merge_requests",
            ForgeType::Gitea => "pulls",
        };
        format!("{}/{collection}/{number}", self.web_url())
    }

    /// The ref under which this repository has the commits of a pull request from a fork.
    pub(crate) fn request_ref(&self, number: u32) -> String {
        match self.kind {
            ForgeType::GitHub | ForgeType::Gitea => format!("refs/pull/{number}/head"),
            ForgeType::GitLab => format!("refs/merge-requests/{number}/head"),
        }
    }
}

/// A forge's web URL in its stored form.
pub(super) fn parse_server(text: &str) -> Result<String> {
    let url = text.trim().parse::<Url>().ok().filter(|url| {
        let path = url.path_and_query().as_str();
        ["https", "http"].contains(&url.scheme())
            && url.credentials().is_none()
            && path.split('/').all(|segment| segment.is_empty() || is_name(segment))
    });
    let invalid = || Error::field("server", "must be a URL such as https://git.example.com");
    let url = url.ok_or_else(invalid)?;
    Ok(origin(&url) + url.path_and_query().as_str().trim_end_matches('/'))
}

/// The host name of a server of GitHub Enterprise Cloud with data residency.
pub fn ghe_com_host(server: &str) -> Option<&str> {
    server.strip_prefix("https://").filter(|host| host.ends_with(GHE_COM) && !host.contains('/'))
}

fn is_path(path: &str, kind: ForgeType) -> bool {
    let segments = path.split('/').count();
    let has_depth = segments == 2 || (segments > 2 && kind == ForgeType::GitLab);
    has_depth && path.len() <= MAX_PATH && path.split('/').all(is_name)
}

/// Whether the text can be the name of an account or a repository, and therefore a segment of an API's path.
pub(super) fn is_name(text: &str) -> bool {
    !matches!(text, "" | "." | ".." | "-")
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// Separates the server's URL from the repository's path. Gitea is often served below a path.
fn split_web_url(
    url: &Url,
    path: &str,
    kind: ForgeType,
    server: Option<String>,
) -> Result<(String, String)> {
    let whole = format!("{}/{path}", origin(url));
    let prefix = path.rsplitn(3, '/').nth(2).filter(|_| kind == ForgeType::Gitea);
    let server = match (server, prefix) {
        (Some(server), _) => server,
        (None, Some(prefix)) if prefix.split('/').all(is_name) => {
            format!("{}/{prefix}", origin(url))
        }
        (None, _) => origin(url),
    };
    match whole.strip_prefix(&format!("{server}/")) {
        Some(path) => Ok((server, path.to_owned())),
        None => Err(Error::field("url", format!("must be a repository on {server}"))),
    }
}

fn origin(url: &Url) -> String {
    match (url.scheme(), url.port()) {
        ("https", 443) | ("http", 80) => format!("{}://{}", url.scheme(), host(url)),
        (scheme, port) => format!("{scheme}://{}:{port}", host(url)),
    }
}

fn host(url: &Url) -> String {
    if url.host().contains(':') { format!("[{}]", url.host()) } else { url.host().to_owned() }
}

fn known_kind(host: &str) -> Option<ForgeType> {
    match host.split('.').next()? {
        _ if host.ends_with(GHE_COM) => Some(ForgeType::GitHub),
        "github" => Some(ForgeType::GitHub),
        "gitlab" => Some(ForgeType::GitLab),
        "gitea" | "forgejo" | "codeberg" => Some(ForgeType::Gitea),
        _ => None,
    }
}

fn invalid() -> Error {
    let what = "must be a repository's URL, such as https://github.com/acme/shop or git@github.com:acme/shop.git";
    Error::field("url", what)
}
