//! The environment of buildpacks and git. The job's own variables are not inherited.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::config::Config;
use crate::layout::Layout;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The variables through which different tools find the CA bundle.
pub(crate) const CA_VARIABLES: [&str; 7] = [
    "SSL_CERT_FILE",
    "PIP_CERT",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "NODE_EXTRA_CA_CERTS",
    "GIT_SSL_CAINFO",
    "CARGO_HTTP_CAINFO",
];
/// The app's variables that apply when fetching a buildpack or submodule.
const PROXIES: [&str; 3] = ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];

pub(crate) type Variables = BTreeMap<String, OsString>;

pub(crate) fn for_buildpacks(config: &Config, layout: &Layout) -> io::Result<Variables> {
    let mut all = Variables::new();
    let mut set = |name: &str, value: &str| {
        all.insert(name.to_owned(), OsString::from(value));
    };
    set("PATH", PATH);
    set("LANG", "C.UTF-8");
    set("TERM", "dumb");
    set("USER", "flynn");
    set("STACK", &config.stack);
    set("CF_STACK", &config.cf_stack);
    set("SOURCE_VERSION", &config.source_version);
    set("REQUEST_ID", "flynn-build");
    set("CURL_CONNECT_TIMEOUT", "30");
    set("CURL_TIMEOUT", "600");
    set("GIT_TERMINAL_PROMPT", "0");
    set("GIT_SSH_COMMAND", "ssh -o BatchMode=yes -o ConnectTimeout=15");
    // An installation job has to check for newer releases.
    if config.install.is_none() && !config.shared_runtimes.is_empty() {
        let choices = config.shared_runtimes.iter();
        let choices = choices.map(|runtime| format!("{} {}", runtime.record, runtime.version));
        set("FLYNN_SHARED_RUNTIMES", &choices.collect::<Vec<_>>().join("\n"));
    }
    if let Some(limit) = crate::memory_budget::go_memory_limit() {
        set("GOMEMLIMIT", &limit);
    }
    // Abort transfers that have stalled.
    set("GIT_HTTP_LOW_SPEED_LIMIT", "1");
    set("GIT_HTTP_LOW_SPEED_TIME", "20");
    for (name, path) in [
        ("HOME", &layout.home),
        ("TMPDIR", &layout.tmp),
        ("FLYNN_RUNTIMES", &layout.runtimes),
        ("FLYNN_DOWNLOADS", &layout.downloads),
    ] {
        all.insert(name.to_owned(), path.into());
    }
    if let Some(bundle) = ca_bundle(config)? {
        // wget has no variable for certificates, only one for its settings.
        let settings = config.directories.tmp.join("wgetrc");
        fs::write(&settings, format!("ca_certificate = {}\n", bundle.display()))?;
        all.insert("WGETRC".to_owned(), settings.into());
        all.extend(CA_VARIABLES.map(|name| (name.to_owned(), bundle.clone().into())));
    }
    all.extend(config.build_env.iter().map(|(name, value)| (name.clone(), value.into())));
    // apt and curl read only the lowercase names of some proxy variables.
    for name in PROXIES {
        if let Some(value) = config.build_env.get(name) {
            all.entry(name.to_ascii_lowercase()).or_insert_with(|| value.into());
        }
    }
    Ok(all)
}

/// The environment of git while it fetches a buildpack or submodule.
pub(crate) fn for_fetches(buildpacks: &Variables, layout: &Layout) -> Variables {
    let mut all = buildpacks.clone();
    for name in PROXIES {
        if let Some(value) = layout.variable(name) {
            all.insert(name.to_ascii_lowercase(), value.clone().into());
            all.insert(name.to_owned(), value.into());
        }
    }
    all
}

/// Returns the system's CA bundle, or a copy with the operator's and the cluster's certificates appended.
pub(crate) fn ca_bundle(config: &Config) -> io::Result<Option<PathBuf>> {
    let system: &Path = &config.directories.ca_bundle;
    let extra: Vec<&str> =
        config.extra_ca.iter().chain(&config.cluster_ca).map(|pem| &pem[..]).collect();
    if extra.is_empty() {
        return Ok(system.exists().then(|| system.to_owned()));
    }
    let own = config.directories.tmp.join("ca-bundle.crt");
    let known = fs::read_to_string(system).unwrap_or_default();
    fs::write(&own, format!("{known}\n{}\n", extra.join("\n")))?;
    Ok(Some(own))
}
