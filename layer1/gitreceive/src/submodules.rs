//! Lists the submodules of a revision and checks their URLs. The build job fetches them: gitreceive is a system job
//! and must not connect to addresses that a repository chooses.

use std::collections::BTreeMap;

use slug::{Submodule, Submodules};

use crate::git::{Git, GitError};
use crate::terminal::Terminal;

/// The mode of a submodule in git's list of files.
const SUBMODULE: &str = "160000 ";
/// The list is passed in an environment variable, which Linux limits to 128 KiB.
const MAX_LIST: usize = 100 << 10;

/// Why a submodule is not there.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubmoduleError {
    #[error(
        "submodule {path} has the relative URL {url}, which cannot be resolved \
         here: put an absolute URL in .gitmodules, such as https://HOST/OWNER/NAME.git \
         (allowed: {allowed})"
    )]
    Relative { path: String, url: String, allowed: String },
    #[error("submodule {path} has the URL {url}: {scheme} is not allowed, only {allowed}")]
    Protocol { path: String, url: String, scheme: String, allowed: String },
    #[error("the list of submodules is larger than 100 KiB: use fewer submodules")]
    TooMany,
    #[error(transparent)]
    Git(#[from] GitError),
}

/// The submodules of the revision in the index of `git`.
pub(crate) async fn list(git: &Git, terminal: &mut Terminal) -> Result<Submodules, SubmoduleError> {
    let commits = commits(&git.output(&["ls-files", "--stage", "-z"]).await?);
    if commits.is_empty() {
        return Ok(Submodules::default());
    }
    let addresses = addresses(git).await;
    let mut list = Submodules { protocols: git.protocols.clone(), modules: Vec::new() };
    for (path, commit) in commits {
        let Some(url) = addresses.get(&path) else {
            let text = "is a nested repository that is not listed in .gitmodules";
            let help = "its files are not part of this push (git submodule add, or remove its .git directory)";
            terminal.print_line(&format!("WARNING: {path} {text}: {help}")).await;
            continue;
        };
        let module = Submodule { path, url: url.clone(), commit };
        check(&module, &git.protocols)?;
        list.modules.push(module);
    }
    let fits = serde_json::to_vec(&list).is_ok_and(|json| json.len() <= MAX_LIST);
    if fits { Ok(list) } else { Err(SubmoduleError::TooMany) }
}

/// The paths and commits of submodules in `git ls-files --stage -z`.
fn commits(list: &[u8]) -> Vec<(String, String)> {
    let module = |entry: &str| {
        let (fields, path) = entry.strip_prefix(SUBMODULE)?.split_once('\t')?;
        Some((path.to_owned(), fields.split(' ').next()?.to_owned()))
    };
    String::from_utf8_lossy(list).split('\0').filter_map(module).collect()
}

/// What .gitmodules says: addresses by path.
async fn addresses(git: &Git) -> BTreeMap<String, String> {
    let args = [
        "config",
        "--file",
        ".gitmodules",
        "--null",
        "--get-regexp",
        r"^submodule\..*\.(path|url)$",
    ];
    // git fails where there is no such file or nothing in it.
    let Ok(said) = git.output(&args).await else { return BTreeMap::new() };
    let said = String::from_utf8_lossy(&said);
    let (mut paths, mut urls) = (BTreeMap::new(), BTreeMap::new());
    for (key, value) in said.split('\0').filter_map(|entry| entry.split_once('\n')) {
        if let Some(name) = key.strip_suffix(".path") {
            paths.insert(name, value);
        } else if let Some(name) = key.strip_suffix(".url") {
            urls.insert(name, value);
        }
    }
    let pair = |(name, path): (&str, &str)| Some((path.to_owned(), (*urls.get(name)?).to_owned()));
    paths.into_iter().filter_map(pair).collect()
}

fn check(module: &Submodule, protocols: &str) -> Result<(), SubmoduleError> {
    let (path, url) = (module.path.clone(), module.redacted_url());
    let allowed = protocols.replace(':', ", ");
    if module.url.starts_with("./") || module.url.starts_with("../") {
        return Err(SubmoduleError::Relative { path, url, allowed });
    }
    let scheme = scheme(&module.url).to_owned();
    if !protocols.split(':').any(|known| known == scheme) {
        return Err(SubmoduleError::Protocol { path, url, scheme, allowed });
    }
    Ok(())
}

/// The protocol that git uses for a URL.
fn scheme(url: &str) -> &str {
    if let Some((scheme, _)) = url.split_once("://").or_else(|| url.split_once("::")) {
        return scheme;
    }
    // `host:path`, unless a slash comes first: then it is a file.
    match url.split_once(':') {
        Some((host, _)) if !host.contains('/') => "ssh",
        Some(_) | None => "file",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_understood_as_git_does() {
        for (url, want) in [
            ("https://h/o/x.git", "https"),
            ("http://[::1]/x", "http"),
            ("git@h:o/x.git", "ssh"),
            ("/srv/x:y", "file"),
            ("ext::sh -c x", "ext"),
        ] {
            assert_eq!(scheme(url), want, "{url}");
        }
    }

    #[test]
    fn submodules_are_told_from_files() {
        let id = "a".repeat(40);
        let list = format!("100644 {id} 0\ta b\0160000 {id} 0\tlib/part x\0120000 {id} 0\tl\0");
        assert_eq!(commits(list.as_bytes()), [("lib/part x".to_owned(), id)]);
    }
}
