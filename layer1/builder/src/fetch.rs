//! Fetches a buildpack with git, as the build user.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::net::{TcpStream, lookup_host};

use crate::environment::Variables;
use crate::error::BuildError;
use crate::layout::Layout;
use crate::process::{ExitInfo, Program};

/// How many bytes of git's output are shown when it fails.
const OUTPUT_TAIL: usize = 2000;
/// The URL prefix of buildpacks that are named as in Heroku's registry, such as `heroku/clojure`.
pub(crate) const HEROKU_PREFIX: &str = "https://github.com/heroku/heroku-buildpack-";
/// Part of git's error for a dumb HTTP server, which cannot serve shallow clones.
const NOT_SHALLOW: &str = "does not support shallow";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Why no connection to a git server was established.
enum ProbeFailure {
    Error(io::Error),
    Timeout,
}

/// A buildpack's git URL and optional revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    url: String,
    treeish: Option<String>,
}

impl Origin {
    /// Parses `URL[#TREEISH]`. Rejects anything that git could interpret as an option or a command.
    pub(crate) fn parse(text: &str) -> Result<Self, BuildError> {
        let text = text.trim();
        let (url, treeish) = match text.rsplit_once('#') {
            Some((url, treeish)) => (url, Some(treeish).filter(|treeish| !treeish.is_empty())),
            None => (text, None),
        };
        let is_known = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        let is_name = |name: &&str| !name.is_empty() && name.bytes().all(is_known);
        let official = registry_name(url).filter(is_name).map(|name| match name {
            "jvm" => format!("{HEROKU_PREFIX}jvm-common.git"),
            name => format!("{HEROKU_PREFIX}{name}.git"),
        });
        let url = official.as_deref().unwrap_or(url);
        let is_plain = |text: &str| !text.starts_with('-') && !text.contains(char::is_control);
        if !is_plain(url) || !treeish.is_none_or(is_plain) || !is_location(url) {
            return Err(BuildError::BuildpackUrl { url: redacted(url) });
        }
        Ok(Self { url: url.to_owned(), treeish: treeish.map(str::to_owned) })
    }

    /// The last component of the URL, used as the buildpack's name.
    pub(crate) fn name(&self) -> &str {
        let last = self.url.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or(&self.url);
        last.strip_suffix(".git").unwrap_or(last)
    }

    pub(crate) fn redacted(&self) -> String {
        redacted(&self.url)
    }

    /// Clones the buildpack into a new directory.
    pub(crate) async fn fetch(
        &self,
        layout: &Layout,
        env: &Variables,
    ) -> Result<PathBuf, BuildError> {
        self.check_reachable(env).await?;
        let directory = free_directory(&layout.buildpacks);
        let git = |arguments: &[&str], at: &Path| {
            let argv = std::iter::once("git").chain(arguments.iter().copied());
            Program::new(argv, at, env.clone()).user(layout.user)
        };
        let target = directory.to_string_lossy();
        match &self.treeish {
            None => {
                let clone = ["clone", "-q", "--recursive", "--depth=1", "--", &self.url, &target];
                let whole = ["clone", "-q", "--recursive", "--", &self.url, &target];
                match self.run(&git(&clone, &layout.buildpacks)).await {
                    Err(BuildError::Fetch { output, .. }) if output.contains(NOT_SHALLOW) => {
                        self.run(&git(&whole, &layout.buildpacks)).await?;
                    }
                    cloned => cloned?,
                }
            }
            Some(treeish) => {
                let clone = ["clone", "-q", "--", &self.url, &target];
                self.run(&git(&clone, &layout.buildpacks)).await?;
                self.run(&git(&["checkout", "-q", treeish, "--"], &directory)).await?;
                let modules = ["submodule", "-q", "update", "--init", "--recursive"];
                self.run(&git(&modules, &directory)).await?;
            }
        }
        // Some buildpacks were committed without the executable bit. One without `bin` is reported later.
        let chmod =
            ["find", "bin", "-maxdepth", "1", "-type", "f", "-exec", "chmod", "755", "{}", "+"];
        let chmod = Program::new(chmod, &directory, env.clone()).user(layout.user);
        chmod.output().await.map_err(BuildError::io("cannot make the buildpack executable"))?;
        Ok(directory)
    }

    /// Checks that the host is reachable, because git has no connect timeout. Skipped behind a proxy.
    async fn check_reachable(&self, env: &Variables) -> Result<(), BuildError> {
        let Some((host, failure)) = self.probe(env, CONNECT_TIMEOUT).await else { return Ok(()) };
        let reason = match failure {
            ProbeFailure::Error(error) => error.to_string(),
            ProbeFailure::Timeout => format!("timed out after {} s", CONNECT_TIMEOUT.as_secs()),
        };
        Err(BuildError::Unreachable { url: self.redacted(), host, reason })
    }

    /// The host and port, if connecting to them takes longer than `limit`. Other failures are left for git to report.
    pub(crate) async fn silent_host(&self, env: &Variables, limit: Duration) -> Option<String> {
        let (host, failure) = self.probe(env, limit).await?;
        matches!(failure, ProbeFailure::Timeout).then_some(host)
    }

    /// Connects to all of the host's addresses at once. If none accepts, returns the host and port, and the cause.
    async fn probe(&self, env: &Variables, limit: Duration) -> Option<(String, ProbeFailure)> {
        let (host, port) = self.direct_host(env)?;
        let connecting = async {
            let addresses = lookup_host((host.clone(), port)).await?;
            let mut attempts = FuturesUnordered::new();
            for address in addresses {
                attempts.push(TcpStream::connect(address));
            }
            let mut last_error = io::Error::other("the name has no address");
            while let Some(attempt) = attempts.next().await {
                match attempt {
                    Ok(_) => return Ok(()),
                    Err(error) => last_error = error,
                }
            }
            Err::<(), io::Error>(last_error)
        };
        let failure = match tokio::time::timeout(limit, connecting).await {
            Ok(result) => ProbeFailure::Error(result.err()?),
            Err(_) => ProbeFailure::Timeout,
        };
        Some((format!("{host}:{port}"), failure))
    }

    /// Like [`Self::host`], but `None` behind a proxy.
    fn direct_host(&self, env: &Variables) -> Option<(String, u16)> {
        let has_proxy = env.keys().any(|name| name.to_ascii_uppercase().ends_with("_PROXY"));
        self.host().filter(|_| !has_proxy)
    }

    /// The host and port that git connects to; `None` for a local repository.
    fn host(&self) -> Option<(String, u16)> {
        let Some((scheme, rest)) = self.url.split_once("://") else {
            let (host, _) = self.url.split_once(':')?;
            return Some((host.rsplit('@').next()?.to_owned(), 22));
        };
        let port = match scheme {
            "https" => 443,
            "http" => 80,
            "git" => 9418,
            "ssh" | "git+ssh" => 22,
            _ => return None,
        };
        let host = rest.split('/').next()?.rsplit('@').next()?;
        let split = host.rsplit_once(':').filter(|(name, _)| !name.ends_with(':'));
        match split.and_then(|(name, port)| Some((name, port.parse().ok()?))) {
            Some((name, port)) => Some((strip_brackets(name), port)),
            None => Some((strip_brackets(host), port)),
        }
    }

    async fn run(&self, git: &Program) -> Result<(), BuildError> {
        let (status, text) = git.output().await.map_err(BuildError::io("cannot run git"))?;
        if status.success() { Ok(()) } else { Err(self.failure(status, &text)) }
    }

    fn failure(&self, status: ExitInfo, text: &[u8]) -> BuildError {
        let text = String::from_utf8_lossy(&text[text.len().saturating_sub(OUTPUT_TAIL)..]);
        // git repeats the URL.
        let text = text.replace(&self.url, &self.redacted());
        BuildError::Fetch { url: self.redacted(), status, output: text.trim_end().to_owned() }
    }
}

/// The name of a buildpack in one of Heroku's own namespaces of its registry.
pub(crate) fn registry_name(text: &str) -> Option<&str> {
    ["heroku/", "heroku-community/"].iter().find_map(|namespace| text.strip_prefix(namespace))
}

fn strip_brackets(host: &str) -> String {
    host.trim_matches(['[', ']']).to_owned()
}

/// Whether this is a URL with a known scheme, or scp-style `user@host:path`.
fn is_location(url: &str) -> bool {
    if let Some((scheme, rest)) = url.split_once("://") {
        let is_known = matches!(scheme, "https" | "http" | "ssh" | "git" | "git+ssh" | "file");
        return is_known && !rest.is_empty() && !rest.starts_with('-');
    }
    url.split_once(':').is_some_and(|(host, path)| {
        host.contains('@') && !host.contains('/') && !path.is_empty() && !path.starts_with(':')
    })
}

/// Hides the user name and password of a URL.
fn redacted(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let host = rest.split('/').next().unwrap_or_default();
    match host.rsplit_once('@') {
        Some((user, host)) if user.contains(':') => {
            format!("{scheme}://***@{host}{}", &rest[user.len() + 1 + host.len()..])
        }
        Some(_) | None => url.to_owned(),
    }
}

fn free_directory(parent: &Path) -> PathBuf {
    let mut number = 0;
    loop {
        let directory = parent.join(number.to_string());
        if !directory.exists() {
            return directory;
        }
        number += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_git_urls_are_accepted() {
        for (text, url, treeish, name) in [
            ("https://h/o/bp", "https://h/o/bp", None, "bp"),
            (" https://h/o/bp.git#v1 ", "https://h/o/bp.git", Some("v1"), "bp"),
            ("git@h:o/bp.git#a/b", "git@h:o/bp.git", Some("a/b"), "bp"),
            ("ssh://git@h:22/bp/", "ssh://git@h:22/bp/", None, "bp"),
            ("file:///tmp/x#", "file:///tmp/x", None, "x"),
            (
                "heroku/clojure#v1",
                "https://github.com/heroku/heroku-buildpack-clojure.git",
                Some("v1"),
                "heroku-buildpack-clojure",
            ),
            (
                "heroku-community/nginx",
                "https://github.com/heroku/heroku-buildpack-nginx.git",
                None,
                "heroku-buildpack-nginx",
            ),
            (
                "heroku/jvm",
                "https://github.com/heroku/heroku-buildpack-jvm-common.git",
                None,
                "heroku-buildpack-jvm-common",
            ),
        ] {
            let origin = Origin::parse(text).unwrap();
            assert_eq!((origin.url.as_str(), origin.treeish.as_deref()), (url, treeish), "{text}");
            assert_eq!(origin.name(), name);
        }
        for bad in [
            "",
            "heroku/",
            "-u",
            "--upload-pack=x",
            "/etc",
            "host:path",
            "ext::sh -c x",
            "u@h::x",
            "ssh://-oProxyCommand=x/y",
            "https://h/x#-f",
            "https://h/x\ny",
            "ftp://h/x",
        ] {
            assert!(Origin::parse(bad).is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn only_a_server_that_does_not_respond_is_silent() {
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        let (origin, env) =
            (Origin::parse(&format!("http://{address}/x")).unwrap(), Variables::new());
        assert_eq!(origin.silent_host(&env, CONNECT_TIMEOUT).await, None, "it refuses connections");
        let _listener = socket.listen(1).unwrap();
        assert_eq!(origin.silent_host(&env, CONNECT_TIMEOUT).await, None, "it accepts them");
        // Linux ignores new connections once the backlog is full.
        for _ in 0..16 {
            if let Some(host) = origin.silent_host(&env, Duration::from_millis(100)).await {
                assert_eq!(host, address.to_string());
                return;
            }
        }
        panic!("no connection timed out");
    }

    #[test]
    fn host_and_port_are_parsed() {
        for (url, want) in [
            ("https://me:secret@h/x", Some(("h", 443))),
            ("http://h:8080/x", Some(("h", 8080))),
            ("git@h:x/y", Some(("h", 22))),
            ("ssh://git@[::1]:2222/x", Some(("::1", 2222))),
            ("https://[::1]/x", Some(("::1", 443))),
            ("file:///x", None),
        ] {
            let host = Origin::parse(url).unwrap().host();
            assert_eq!(host, want.map(|(name, port)| (name.to_owned(), port)), "{url}");
        }
    }

    #[test]
    fn url_credentials_are_redacted() {
        for (url, want) in [
            ("https://me:secret@h:8/x/y", "https://***@h:8/x/y"),
            ("https://h/x@y", "https://h/x@y"),
            ("ssh://git@h/x", "ssh://git@h/x"),
            ("git@h:x", "git@h:x"),
        ] {
            assert_eq!(redacted(url), want);
        }
    }
}
