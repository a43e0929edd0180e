//! This machine's settings for package registries, which builds on the platform need as well: certificates, proxies
//! and mirrors.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Variables that are passed to builds unchanged.
const PASSED_ON: [&str; 17] = [
    "BUNDLE_MIRROR__ALL",
    "GOFLAGS",
    "GOPROXY",
    "GOSUMDB",
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "MAVEN_OPTS",
    "NO_PROXY",
    "NPM_CONFIG_REGISTRY",
    "PIP_EXTRA_INDEX_URL",
    "PIP_INDEX_URL",
    "UV_DEFAULT_INDEX",
    "UV_INDEX_URL",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "npm_config_registry",
];
/// Debian's directory for locally added CA certificates.
const CERTIFICATES: &str = "/usr/local/share/ca-certificates";

/// The bootstrap variables that pass these settings to builds, except those already set.
pub(super) fn environment(present: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut found =
        BTreeMap::from([("BUILD_CA_BUNDLE".to_owned(), bundle(Path::new(CERTIFICATES)))]);
    for name in PASSED_ON {
        if let Some(value) = present.get(name) {
            found.insert(format!("BUILD_ENV_{name}"), value.clone());
        }
    }
    found.retain(|name, value| !value.is_empty() && !present.contains_key(name));
    found
}

/// All certificates of a directory, in the order of their names.
fn bundle(dir: &Path) -> String {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut files: Vec<_> = entries.map(|entry| entry.path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "crt"));
    files.sort();
    files.iter().filter_map(|path| fs::read_to_string(path).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_inherit_the_proxy_unless_overridden() {
        let present = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let found =
            environment(&present(&[("HTTP_PROXY", "http://192.0.2.1:3128"), ("HOME", "/root")]));
        assert_eq!(found["BUILD_ENV_HTTP_PROXY"], "http://192.0.2.1:3128");
        assert!(!found.contains_key("BUILD_ENV_HOME"));
        let set =
            [("HTTP_PROXY", "http://192.0.2.1:3128"), ("BUILD_ENV_HTTP_PROXY", "http://192.0.2.2")];
        assert!(!environment(&present(&set)).contains_key("BUILD_ENV_HTTP_PROXY"));
    }

    #[test]
    fn local_certificates_are_concatenated() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [("b.crt", "two\n"), ("a.crt", "one\n"), ("c.txt", "no\n")] {
            fs::write(dir.path().join(name), text).unwrap();
        }
        assert_eq!(bundle(dir.path()), "one\ntwo\n");
        assert_eq!(bundle(&dir.path().join("missing")), "");
    }
}
