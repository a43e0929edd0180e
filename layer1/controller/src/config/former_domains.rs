//! Reads the variables that keep a cluster's former domains working.
//!
//! Each former domain has a number N. `FORMER_DOMAIN_N` is its name, and `FORMER_X_N` the value that `X` had with it.

use controller_api::MAX_FORMER_DOMAINS;

/// The values that a variable had with each of the former domains.
pub fn former(get: impl Fn(&str) -> Option<String>, name: &str) -> Vec<String> {
    let used = (1..=MAX_FORMER_DOMAINS).filter(|n| get(&former_name("DOMAIN", *n)).is_some());
    used.filter_map(|n| get(&former_name(name, n))).collect()
}

/// The certificates of the cluster's CA and of the former ones.
pub(crate) fn ca_bundle(get: impl Fn(&str) -> Option<String>) -> String {
    let all = get("CA_CERT").into_iter().chain(former(&get, "CA_CERT"));
    all.reduce(|bundle, next| format!("{}\n{next}", bundle.trim_end())).unwrap_or_default()
}

pub(crate) fn former_name(name: &str, number: usize) -> String {
    format!("FORMER_{name}_{number}")
}
