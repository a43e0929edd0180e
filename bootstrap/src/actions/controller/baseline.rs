//! What a version planned for a component, without an operator's changes. It is stored in the metadata of the
//! component's release, so it is deployed, rolled back and backed up with that release.

use std::collections::BTreeMap;

use controller_api::{ProcessType, Release};
use serde::{Deserialize, Serialize};

use crate::actions::ActionError;
use crate::steps::AppSpec;
use crate::values::Value;

const META: &str = "flynn-system-plan";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(in crate::actions) struct Baseline {
    /// Secrets and settings of the installation are listed with an empty value.
    pub(super) env: BTreeMap<String, String>,
    pub(in crate::actions) processes: BTreeMap<String, ProcessType>,
}

impl Baseline {
    /// The baseline of a release that is exactly as planned.
    pub(in crate::actions) fn new(spec: &AppSpec, planned: &Release) -> Self {
        let env = spec.env.iter().filter_map(|(name, value)| {
            let text = planned.env.get(*name)?;
            let text = if depends_on_version(value) { text.clone() } else { String::new() };
            Some(((*name).to_owned(), text))
        });
        Self { env: env.collect(), processes: planned.processes.clone() }
    }

    pub(in crate::actions) fn read(release: &Release) -> Result<Option<Self>, ActionError> {
        let parsed = release.meta.get(META).map(|text| serde_json::from_str(text));
        parsed.transpose().map_err(ActionError::UpdateState)
    }

    pub(in crate::actions) fn write(&self, release: &mut Release) -> Result<(), ActionError> {
        let text = serde_json::to_string(self).map_err(ActionError::UpdateState)?;
        release.meta.insert(META.to_owned(), text);
        Ok(())
    }
}

/// Whether the version determines a value. The others (secrets, domain, ports, hosts) are set once.
pub(in crate::actions) fn depends_on_version(value: &Value) -> bool {
    match value {
        Value::Text(_) | Value::OptionalArtifact(_) => true,
        Value::Made { field, .. } => *field == "ID",
        Value::Joined(parts) => parts.iter().all(depends_on_version),
        Value::Env(_)
        | Value::EnvOr(..)
        | Value::Peers(_)
        | Value::Singleton
        | Value::Domain
        | Value::HttpsOrigin(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_baseline_is_stored_without_secrets() {
        let mut spec = crate::platform::blobstore();
        spec.env.push(("MODE", Value::text("fast")));
        let env = [("CONTROLLER_KEY", "secret"), ("PGPASSWORD", "secret"), ("MODE", "fast")];
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mut release = Release { env, ..Release::default() };
        assert_eq!(Baseline::read(&release).unwrap(), None);
        Baseline::new(&spec, &release).write(&mut release).unwrap();
        assert!(!release.meta[META].contains("secret"));
        let env = Baseline::read(&release).unwrap().unwrap().env;
        assert_eq!((&*env["CONTROLLER_KEY"], &*env["MODE"]), ("", "fast"));
    }
}
