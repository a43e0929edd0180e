//! Runtimes that the platform installs for all apps (docs/adr/0003-runtimes-are-layers.md): which one an app probably
//! needs, and how gitreceive and the builder describe them to each other.

use serde::{Deserialize, Serialize};

/// The variable of a job that installs a runtime instead of building an app: a [`RuntimeRequest`] as JSON.
pub const INSTALL_VARIABLE: &str = "INSTALL_RUNTIME";
/// The variable of a build job that lists its mounted [`SharedRuntime`]s as JSON.
pub const SHARED_VARIABLE: &str = "SHARED_RUNTIMES";
/// Artifact metadata of an installation job's result: its [`SharedRuntime`]s as JSON.
pub const META_SHARED: &str = "slugbuilder.shared_runtimes";

/// Files of Ruby and PHP apps, which are detected first and whose default runtimes are preinstalled.
const PREINSTALLED: [&str; 2] = ["Gemfile", "composer.json"];
/// Files of Deno and Hugo projects. Hugo's modules are listed in a `go.mod`.
const OTHER_TOOLS: [&str; 5] = ["deno.json", "deno.jsonc", "hugo.toml", "hugo.yaml", "hugo.json"];
/// Files of version managers, which only buildpacks parse.
const VERSION_MANAGERS: [&str; 3] = ["mise.toml", ".mise.toml", ".tool-versions"];
const MAX_VERSION: usize = 40;

/// A runtime that an installation job has packed. `L` is the image manifest's layer type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedRuntime<L> {
    pub name: String,
    /// The directory below `name`.
    pub version: String,
    pub layer: L,
    /// Whether only builds need it.
    pub is_tool: bool,
    /// The name under which the buildpack records its choice for this request, so that it need not query a source.
    pub record: String,
}

/// All that an app contributes to the installation of a shared runtime.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuntimeRequest {
    pub language: String,
    /// A version or range, without letters other than `x` and `v`. Empty for the buildpack's default.
    pub version: String,
}

impl RuntimeRequest {
    /// Predicts the buildpack's request from the usual files, which `read` returns by name. The buildpack decides
    /// itself, so a wrong prediction only costs time.
    pub fn predict(read: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let has_any = |names: &[&str]| names.iter().any(|name| read(name).is_some());
        let value = |name: &str, prefix: &str| line_after(&read(name)?, prefix);
        let is_other_tool = has_any(&OTHER_TOOLS) && !has_any(&["package.json"]);
        let (language, version) = if has_any(&PREINSTALLED) || is_other_tool {
            return None;
        } else if has_any(&["requirements.txt", "pyproject.toml", "Pipfile"]) {
            let version = value(".python-version", "")
                .or_else(|| value("runtime.txt", "python-"))
                .or_else(|| value("Pipfile", "python_version ="))
                .or_else(|| value("pyproject.toml", "requires-python ="));
            ("python", version)
        } else if has_any(&["pom.xml", "system.properties"]) {
            ("java", value("system.properties", "java.runtime.version="))
        } else if has_any(&["go.mod"]) {
            let version = value("go.mod", "toolchain go").or_else(|| value("go.mod", "go "))?;
            ("go", Some(version.split('.').take(2).collect::<Vec<_>>().join(".")))
        } else if has_any(&["rust-toolchain", "rust-toolchain.toml"]) {
            return None;
        } else if has_any(&["Cargo.toml"]) {
            ("rust", None)
        } else {
            let package: serde_json::Value = serde_json::from_str(&read("package.json")?).ok()?;
            let version = package["engines"]["node"].as_str().map(str::to_owned);
            let version =
                version.or_else(|| value(".nvmrc", "")).or_else(|| value(".node-version", ""));
            if version.is_none() && !package["volta"].is_null() {
                return None;
            }
            // devEngines narrows a range, and rarely a single version.
            let is_single =
                |version: &str| version.starts_with(|first: char| first.is_ascii_alphanumeric());
            let version = match version {
                Some(version) if is_single(&version) => Some(version),
                version => development_node(&package).or(version),
            };
            ("node", version)
        };
        if version.is_none() && has_any(&VERSION_MANAGERS) {
            return None;
        }
        let version = version.unwrap_or_default();
        let is_allowed = |byte: u8| byte.is_ascii_digit() || b".xv*^~<>=|, ".contains(&byte);
        (version.len() <= MAX_VERSION && version.bytes().all(is_allowed))
            .then(|| Self { language: language.to_owned(), version })
    }
}

/// The first range of Node.js in `devEngines.runtime`, which is one entry or a list.
fn development_node(package: &serde_json::Value) -> Option<String> {
    let runtime = &package["devEngines"]["runtime"];
    let entries = runtime.as_array().map_or(std::slice::from_ref(runtime), Vec::as_slice);
    let mut entries = entries.iter().filter(|entry| entry["name"] == "node");
    entries.find_map(|entry| entry["version"].as_str()).map(str::to_owned)
}

/// The rest of the first line with this prefix, without quotes. Comments and empty lines are skipped.
fn line_after(text: &str, prefix: &str) -> Option<String> {
    let lines = text.lines().map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rest = lines.find_map(|line| line.strip_prefix(prefix))?;
    Some(rest.trim().trim_matches(['"', '\'']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn predict(files: &[(&str, &str)]) -> Option<String> {
        let read = |name: &str| Some(files.iter().find(|file| file.0 == name)?.1.to_owned());
        RuntimeRequest::predict(read).map(|found| format!("{} {}", found.language, found.version))
    }

    #[test]
    fn the_usual_files_select_a_runtime() {
        let engines = ("package.json", r#"{"engines": {"node": ">=20 <23"}}"#);
        assert_eq!(predict(&[engines]).unwrap(), "node >=20 <23");
        assert_eq!(
            predict(&[("package.json", "[]"), (".nvmrc", "# c\nv22\n")]).unwrap(),
            "node v22"
        );
        assert_eq!(predict(&[engines, ("go.mod", "module a\n\ngo 1.25.3\n")]).unwrap(), "go 1.25");
        let project = ("pyproject.toml", "[project]\nrequires-python = \">=3.11\"\n");
        assert_eq!(predict(&[project]).unwrap(), "python >=3.11");
        assert_eq!(predict(&[("pom.xml", "")]).unwrap(), "java ");
        assert_eq!(predict(&[engines, ("Gemfile", "")]), None);
        assert_eq!(predict(&[("index.html", "")]), None);
    }

    #[test]
    fn dev_engines_select_node() {
        let node = r#"{"name": "node", "version": "^24"}"#;
        for (engines, runtime, want) in [
            ("null", node, "node ^24"),
            ("null", &format!(r#"[{{"name": "bun", "version": "1"}}, {node}]"#), "node ^24"),
            ("null", r#"{"name": "node"}"#, "node "),
            (r#"">=20""#, node, "node ^24"),
            (r#""24.1.0""#, node, "node 24.1.0"),
        ] {
            let package = format!(
                r#"{{"engines": {{"node": {engines}}}, "devEngines": {{"runtime": {runtime}}}}}"#
            );
            assert_eq!(predict(&[("package.json", &package)]).unwrap(), want, "{package}");
        }
    }

    #[test]
    fn a_version_that_only_the_buildpack_reads_is_not_predicted() {
        let package = ("package.json", "{}");
        let volta = ("package.json", r#"{"volta": {"node": "20.1.0"}}"#);
        for files in [
            &[volta][..],
            &[package, ("mise.toml", "")],
            &[package, (".mise.toml", "")],
            &[("requirements.txt", ""), (".tool-versions", "python 3.11")],
            &[("deno.jsonc", "{}"), ("requirements.txt", "")],
            &[("hugo.toml", ""), ("go.mod", "go 1.25")],
        ] {
            assert_eq!(predict(files), None, "{files:?}");
        }
        assert_eq!(predict(&[volta, ("mise.toml", ""), (".nvmrc", "22")]).unwrap(), "node 22");
        assert_eq!(predict(&[package, ("hugo.toml", "")]).unwrap(), "node ");
    }

    #[test]
    fn only_versions_are_requested() {
        for text in ["../22", "$(id)", "22;", "-1", "https://example.test", &"2".repeat(41)] {
            assert_eq!(predict(&[("package.json", "{}"), (".nvmrc", text)]), None, "{text}");
        }
    }
}
