//! Reads the registry credentials of `docker login` and `podman login`, from their files or a credential helper.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::environment::Environment;
use crate::error::Error;

/// The key of Docker Hub's credentials.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// The user name that marks a helper's secret as an identity token.
const TOKEN_USER: &str = "<token>";

/// The credentials for a registry.
#[derive(Clone, PartialEq, Eq)]
pub enum Login {
    /// Base64 of `USER:PASSWORD`, as HTTP's basic authentication sends it.
    Password(String),
    /// An identity token, which is exchanged for access tokens.
    Token(String),
}

impl std::fmt::Debug for Login {
    /// Secrets stay out of logs.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Password(_) => "Password",
            Self::Token(_) => "Token",
        })
    }
}

/// `config.json` of docker, or `auth.json` of podman.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Config {
    auths: BTreeMap<String, Entry>,
    creds_store: String,
    cred_helpers: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    auth: String,
    identitytoken: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// The stored credentials for a registry, if any.
pub fn find(registry: &str, environment: &Environment) -> Result<Option<Login>, Error> {
    let mut found = environment.login_files().map(|file| find_in(&file, registry, environment));
    found.find_map(Result::transpose).transpose()
}

fn find_in(file: &Path, registry: &str, environment: &Environment) -> Result<Option<Login>, Error> {
    let text = match std::fs::read(file) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(format!("cannot read {}", file.display()))(error)),
    };
    let config: Config = serde_json::from_slice(&text)
        .map_err(Error::about(format!("cannot parse {}", file.display())))?;
    let keys = keys(registry);
    let helper = keys.iter().find_map(|key| config.cred_helpers.get(key));
    let helper = helper.or(Some(&config.creds_store)).filter(|helper| !helper.is_empty());
    if let Some(helper) = helper {
        return Ok(keys.iter().find_map(|key| run_helper(helper, key, environment)));
    }
    Ok(keys.iter().find_map(|key| config.auths.get(key)).and_then(Entry::login))
}

/// The keys under which a registry's credentials may be stored.
fn keys(registry: &str) -> Vec<String> {
    let host = if registry == "docker.io" { DOCKER_HUB } else { registry };
    let forms = [host.to_owned(), registry.to_owned(), format!("https://{registry}")];
    forms.into_iter().chain([format!("https://{registry}/v1/")]).collect()
}

impl Entry {
    fn login(&self) -> Option<Login> {
        if !self.identitytoken.is_empty() {
            return Some(Login::Token(self.identitytoken.clone()));
        }
        (!self.auth.is_empty()).then(|| Login::Password(self.auth.clone()))
    }
}

/// Runs a credential helper. It exits with an error if it has no credentials for `key`.
fn run_helper(helper: &str, key: &str, environment: &Environment) -> Option<Login> {
    let program = environment.find_program(&format!("docker-credential-{helper}"))?;
    let mut command = Command::new(program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    child.stdin.take()?.write_all(key.as_bytes()).ok()?;
    let output = child.wait_with_output().ok().filter(|output| output.status.success())?;
    let stored: HelperResponse = serde_json::from_slice(&output.stdout).ok()?;
    if stored.username == TOKEN_USER {
        return Some(Login::Token(stored.secret));
    }
    Some(Login::Password(STANDARD.encode(format!("{}:{}", stored.username, stored.secret))))
}
