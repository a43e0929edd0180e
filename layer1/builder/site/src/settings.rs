//! A site's settings, from Heroku's `static.json` or Cloud Foundry's `Staticfile`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};

use axum::http::{HeaderName, HeaderValue};
use serde::Deserialize;
use serde_norway::Value;

/// The builder's list of the published file names that the source did not have.
const BUILT_FILES: &str = ".built-files";

/// The settings of a static site.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    pub root: PathBuf,
    /// Whether `/about` finds `about.html`. By default it does, unless one of `routes` applies.
    pub clean_urls: Option<bool>,
    /// The body of 404 responses, relative to the root.
    pub error_page: Option<PathBuf>,
    /// The file to serve for pages that match no file, relative to the root.
    pub fallback: Option<PathBuf>,
    /// Whether a settings file names the root.
    pub has_root: bool,
    /// The files to serve for path patterns that match no file, longest pattern first.
    pub(crate) routes: Vec<(String, PathBuf)>,
    /// The target URL and status by path.
    pub(crate) redirects: BTreeMap<String, (String, u16)>,
    /// Custom headers by path pattern.
    pub(crate) headers: Vec<(String, Vec<(HeaderName, HeaderValue)>)>,
    /// Whether HTTP requests are redirected to HTTPS.
    pub(crate) https_only: bool,
    /// Requests for other hosts are redirected to this one.
    pub(crate) canonical_host: Option<String>,
    /// The names of the files that the build created.
    pub(crate) built_files: BTreeSet<String>,
}

/// An invalid or unreadable settings file.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("cannot read {0}")]
    Read(&'static str, #[source] io::Error),
    #[error("invalid static.json")]
    Json(#[from] serde_json::Error),
    #[error("invalid Staticfile")]
    Yaml(#[from] serde_norway::Error),
    #[error("{0:?} is outside the app's directory")]
    Outside(String),
    #[error("static.json: invalid header {0:?}: expected a valid name and a single-line value")]
    Header(String),
    #[error(
        "static.json: invalid status {1} for the redirect of {0:?}: expected 301, 302, 303, 307 or 308"
    )]
    Status(String, u16),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StaticJson {
    root: Option<String>,
    clean_urls: Option<bool>,
    error_page: Option<String>,
    routes: BTreeMap<String, String>,
    redirects: BTreeMap<String, Redirect>,
    headers: BTreeMap<String, BTreeMap<String, String>>,
    https_only: bool,
    canonical_host: Option<String>,
}

#[derive(Deserialize)]
struct Redirect {
    url: String,
    status: Option<u16>,
}

impl Settings {
    /// Reads the settings of the app in a directory.
    ///
    /// # Errors
    /// If a settings file is invalid or names a path outside the app.
    pub fn load(app: &Path) -> Result<Self, SettingsError> {
        Ok(Self { built_files: read_built_files(app)?, ..Self::from_settings_file(app)? })
    }

    fn from_settings_file(app: &Path) -> Result<Self, SettingsError> {
        if let Some(text) = read(app, "static.json")? {
            return Self::from_static_json(app, serde_json::from_str(&text)?);
        }
        let staticfile = read(app, "Staticfile")?;
        let found: Option<BTreeMap<String, Value>> =
            serde_norway::from_str(&staticfile.unwrap_or_default())?;
        let found = found.unwrap_or_default();
        let root = found.get("root").and_then(Value::as_str);
        let is_set = |name: &str| found.get(name).is_some_and(is_on);
        Ok(Self {
            root: app.join(inside(root.unwrap_or_default())?),
            clean_urls: is_set("pushstate").then_some(false),
            error_page: Some(PathBuf::from("404.html")),
            fallback: is_set("pushstate").then(|| PathBuf::from("index.html")),
            https_only: is_set("force_https"),
            has_root: root.is_some(),
            ..Self::default()
        })
    }

    fn from_static_json(app: &Path, found: StaticJson) -> Result<Self, SettingsError> {
        let mut routes = Vec::new();
        for (pattern, file) in &found.routes {
            routes.push((rooted(pattern), inside(file)?));
        }
        routes.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.len()));
        let mut redirects = BTreeMap::new();
        for (path, Redirect { url, status }) in found.redirects {
            let status = status.unwrap_or(301);
            if !matches!(status, 301 | 302 | 303 | 307 | 308) {
                return Err(SettingsError::Status(path, status));
            }
            redirects.insert(rooted(path.trim_end_matches('/')), (url, status));
        }
        let mut headers = Vec::new();
        for (pattern, all) in &found.headers {
            let all = all.iter().map(|(name, value)| header(name, value));
            headers.push((rooted(pattern), all.collect::<Result<_, _>>()?));
        }
        Ok(Self {
            root: app.join(inside(found.root.as_deref().unwrap_or("public_html"))?),
            clean_urls: found.clean_urls,
            error_page: found.error_page.as_deref().map(inside).transpose()?,
            fallback: None,
            has_root: found.root.is_some(),
            routes,
            redirects,
            headers,
            https_only: found.https_only,
            canonical_host: found.canonical_host,
            ..Self::default()
        })
    }
}

/// The list is in the slug's root, which is above the directory of a workspace member.
fn read_built_files(app: &Path) -> Result<BTreeSet<String>, SettingsError> {
    let app = app.canonicalize().map_err(|error| SettingsError::Read(BUILT_FILES, error))?;
    let list = app.ancestors().find_map(|directory| read(directory, BUILT_FILES).transpose());
    Ok(list.transpose()?.unwrap_or_default().lines().map(str::to_owned).collect())
}

fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), SettingsError> {
    let wrong = || SettingsError::Header(name.to_owned());
    Ok((name.parse().map_err(|_| wrong())?, value.parse().map_err(|_| wrong())?))
}

/// Adds a leading slash if it is missing.
fn rooted(path: &str) -> String {
    if path.starts_with('/') { path.to_owned() } else { format!("/{path}") }
}

fn is_on(value: &Value) -> bool {
    value.as_bool().unwrap_or(false) || value.as_str().is_some_and(|text| text == "enabled")
}

fn read(app: &Path, name: &'static str) -> Result<Option<String>, SettingsError> {
    match fs::read(app.join(name)).and_then(|bytes| Ok(kit_text::decode(&bytes)?)) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(SettingsError::Read(name, error)),
    }
}

/// Parses a path relative to the root, with or without a leading slash.
fn inside(text: &str) -> Result<PathBuf, SettingsError> {
    let path = PathBuf::from(text.trim_start_matches('/'));
    let is_plain = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if path.components().all(is_plain) {
        Ok(path)
    } else {
        Err(SettingsError::Outside(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(files: &[(&str, &str)]) -> Result<Settings, String> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let found = Settings::load(dir.path()).map_err(|error| error.to_string())?;
        let root = found.root.strip_prefix(dir.path()).unwrap().to_owned();
        Ok(Settings { root, ..found })
    }

    #[test]
    fn settings_come_from_either_file_or_none() {
        let path = |text: &str| Some(PathBuf::from(text));
        let plain = load(&[]).unwrap();
        assert_eq!((plain.root, plain.fallback), (PathBuf::new(), None));
        assert!(!plain.has_root);
        assert!(!load(&[("Staticfile", "pushstate: enabled")]).unwrap().has_root);
        let json = r#"{"root": "dist/", "clean_urls": true, "error_page": "/e.html",
            "routes": {"/**": "index.html", "/api/*": "api.html"}, "https_only": true,
            "headers": {"/": {"Cache-Control": "no-store"}}, "redirects": {"/old/": {"url": "/new"}}}"#;
        let heroku = load(&[("static.json", json)]).unwrap();
        assert_eq!(heroku.root, PathBuf::from("dist/"));
        assert!(heroku.clean_urls == Some(true) && heroku.https_only && heroku.has_root);
        assert_eq!(heroku.error_page, path("e.html"));
        assert_eq!(heroku.routes[0], ("/api/*".to_owned(), "api.html".into()));
        assert_eq!(heroku.redirects["/old"], ("/new".to_owned(), 301));
        assert_eq!(heroku.headers[0].0, "/");
        assert_eq!(
            load(&[("static.json", "\u{feff}{}")]).unwrap().root,
            PathBuf::from("public_html")
        );
        let cf = load(&[("Staticfile", "root: public\npushstate: enabled\nforce_https: true\n")]);
        let cf = cf.unwrap();
        assert_eq!((cf.root, cf.fallback), (PathBuf::from("public"), path("index.html")));
        assert!(cf.https_only);
        assert_eq!(load(&[("Staticfile", "")]).unwrap().fallback, None);
        for bad in [("static.json", r#"{"root": "../x"}"#), ("Staticfile", "root: a/../../b")] {
            assert!(load(&[bad]).unwrap_err().contains("is outside the app's directory"));
        }
        for bad in [
            "no",
            r#"{"headers": {"/": {"A B": "c"}}}"#,
            r#"{"headers": {"/": {"A": "b\nc"}}}"#,
            r#"{"redirects": {"/": {"url": "/", "status": 200}}}"#,
        ] {
            assert!(load(&[("static.json", bad)]).is_err(), "{bad}");
        }
    }
}
