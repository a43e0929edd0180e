//! Values that are resolved when a step runs: from the environment, the hosts or earlier steps.

use std::collections::BTreeMap;

use crate::record::Record;

/// A string that is resolved when its step runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Text(String),
    /// A variable of the bootstrap's environment; empty where it is not set.
    Env(&'static str),
    /// A variable of the bootstrap's environment, with a default.
    EnvOr(&'static str, &'static str),
    /// A field of an earlier step's result.
    Made {
        step: &'static str,
        field: &'static str,
    },
    /// The ID of the artifact that an earlier step registered; empty if that step was skipped.
    OptionalArtifact(&'static str),
    /// The discoverd voters as `ip:port,`, sorted, at most five. The number is odd, because an even number tolerates no
    /// more failures.
    Peers(u16),
    /// `true` on a single host, else `false`.
    Singleton,
    /// `CLUSTER_DOMAIN` without the port it may carry.
    Domain,
    /// The origin of a subdomain, which is given with its dot. Like in browsers, it has no port if that is 443.
    HttpsOrigin(&'static str),
    /// The concatenation of several values.
    Joined(Vec<Value>),
}

/// A value that cannot be resolved.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("requires {field} from step {step}, which has not run yet")]
    NotMade { step: &'static str, field: &'static str },
}

/// The sources from which values are resolved.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Inputs<'a> {
    pub(crate) env: &'a BTreeMap<String, String>,
    pub(crate) host_ips: &'a [String],
    pub(crate) singleton: bool,
    pub(crate) record: &'a Record,
}

impl Value {
    pub fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    pub(crate) fn resolve(&self, inputs: Inputs<'_>) -> Result<String, ValueError> {
        match self {
            Self::Text(text) => Ok(text.clone()),
            Self::Env(name) => Ok(inputs.env.get(*name).cloned().unwrap_or_default()),
            Self::EnvOr(name, default) => {
                let given = inputs.env.get(*name).filter(|value| !value.is_empty());
                Ok(given.map_or(*default, String::as_str).to_owned())
            }
            Self::Made { step, field } => {
                let made = inputs.record.field(step, field).map(str::to_owned);
                made.ok_or(ValueError::NotMade { step, field })
            }
            Self::OptionalArtifact(step) => {
                Ok(inputs.record.field(step, "ID").unwrap_or_default().to_owned())
            }
            Self::Peers(port) => {
                let voters = voters(inputs.host_ips.len());
                let first = inputs.host_ips.iter().take(voters);
                Ok(first.map(|ip| format!("{ip}:{port},")).collect())
            }
            Self::Singleton => Ok(inputs.singleton.to_string()),
            Self::Domain => {
                let domain =
                    inputs.env.get("CLUSTER_DOMAIN").map(String::as_str).unwrap_or_default();
                Ok(domain.split(':').next().unwrap_or_default().to_owned())
            }
            Self::HttpsOrigin(subdomain) => {
                let domain = Self::Domain.resolve(inputs)?.to_ascii_lowercase();
                Ok(match crate::steps::https_port().resolve(inputs)?.as_str() {
                    "443" => format!("https://{subdomain}{domain}"),
                    port => format!("https://{subdomain}{domain}:{port}"),
                })
            }
            Self::Joined(parts) => parts.iter().map(|part| part.resolve(inputs)).collect(),
        }
    }
}

/// The number of voters in a cluster of this size.
fn voters(hosts: usize) -> usize {
    match hosts.min(5) {
        4 => 3,
        count => count,
    }
}

/// Resolves an environment, omitting empty variables.
pub(crate) fn resolve_env(
    env: &[(&'static str, Value)],
    inputs: Inputs<'_>,
) -> Result<BTreeMap<String, String>, ValueError> {
    let mut resolved = BTreeMap::new();
    for (name, value) in env {
        let value = value.resolve(inputs)?;
        if !value.is_empty() {
            resolved.insert((*name).to_owned(), value);
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_from_environment_hosts_and_steps() {
        let dir = tempfile::tempdir().unwrap();
        let mut record = Record::open(dir.path()).unwrap();
        record.store("key", &serde_json::json!({ "Data": "secret" })).unwrap();
        let env = BTreeMap::from([("CLUSTER_DOMAIN".to_owned(), "x.test".to_owned())]);
        let host_ips = [1, 2, 3, 4].map(|n| format!("192.0.2.{n}"));
        let inputs = Inputs { env: &env, host_ips: &host_ips, singleton: false, record: &record };
        let made = |step| Value::Made { step, field: "Data" };
        let joined = Value::Joined(vec![Value::text("*."), Value::Env("CLUSTER_DOMAIN")]);
        let resolved = resolve_env(
            &[
                ("DISCOVERD_PEERS", Value::Peers(1111)),
                ("KEY", made("key")),
                ("NOTHING", Value::Env("NOT_SET")),
                ("SINGLETON", Value::Singleton),
                ("NAMES", joined),
            ],
            inputs,
        );
        let expected = [
            ("DISCOVERD_PEERS", "192.0.2.1:1111,192.0.2.2:1111,192.0.2.3:1111,"),
            ("KEY", "secret"),
            ("NAMES", "*.x.test"),
            ("SINGLETON", "false"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(resolved, Ok(BTreeMap::from(expected)));
        let origin = Value::HttpsOrigin("web.");
        assert_eq!(origin.resolve(inputs).unwrap(), "https://web.x.test");
        let mut env = env.clone();
        env.insert("HTTPS_PORT".to_owned(), "8443".to_owned());
        let with_port = origin.resolve(Inputs { env: &env, ..inputs });
        assert_eq!(with_port.unwrap(), "https://web.x.test:8443");
        let missing = made("later").resolve(inputs).unwrap_err();
        assert_eq!(missing.to_string(), "requires Data from step later, which has not run yet");
    }
}
