//! Converts an image configuration to a Flynn manifest. The command and its environment become the default entrypoint;
//! the other settings become metadata.

use std::collections::BTreeMap;

use kit_artifact::{DEFAULT_ENTRYPOINT, Entrypoint, ImageManifest, Layer, Platform, Rootfs};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::HealthConfig;
use crate::process::health;
use crate::{HealthCheck, ImageConfig, ProcessError};

/// ENTRYPOINT without CMD, as a JSON list.
const META_ENTRYPOINT: &str = "image.entrypoint";
/// TCP ports, a JSON list.
const META_PORTS: &str = "image.ports";
/// HEALTHCHECK in Docker's form.
const META_HEALTH: &str = "image.healthcheck";
/// VOLUME, a JSON list.
const META_VOLUMES: &str = "image.volumes";

/// The image settings that are stored in a manifest's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImageFacts {
    /// ENTRYPOINT without CMD, which Docker prepends to every command.
    pub entrypoint: Vec<String>,
    /// The exposed TCP ports, the HTTP port first.
    pub ports: Vec<u16>,
    pub health: Option<HealthCheck>,
    pub volumes: Vec<String>,
}

/// Flynn's manifest of an image with these layers, the lowest first.
pub fn image_manifest(
    image: &ImageConfig,
    layers: Vec<Layer>,
) -> Result<ImageManifest, ProcessError> {
    let process = image.process()?;
    let facts = ImageFacts {
        entrypoint: image.config.entrypoint.clone(),
        ports: process.tcp_ports(),
        health: process.health,
        volumes: process.volumes,
    };
    let entrypoint = Entrypoint {
        env: process.env,
        cwd: process.cwd,
        args: process.args,
        user: image.config.user.clone(),
        stop_signal: process.stop_signal.map(|signal| signal.to_string()).unwrap_or_default(),
        ..Entrypoint::default()
    };
    let platform = Platform {
        architecture: image.platform.architecture.clone(),
        os: image.platform.os.clone(),
    };
    Ok(ImageManifest {
        meta: facts.to_meta(),
        entrypoints: BTreeMap::from([(DEFAULT_ENTRYPOINT.to_owned(), entrypoint)]),
        rootfs: vec![Rootfs { platform: Some(platform), layers }],
        ..ImageManifest::default()
    })
}

impl ImageFacts {
    /// Reads the metadata written by [`image_manifest`]. Missing or invalid values are ignored.
    pub fn from_manifest(manifest: &ImageManifest) -> Self {
        let meta = &manifest.meta;
        let stated: Option<HealthConfig> = read(meta, META_HEALTH);
        Self {
            entrypoint: read(meta, META_ENTRYPOINT).unwrap_or_default(),
            ports: read(meta, META_PORTS).unwrap_or_default(),
            health: stated.and_then(|stated| health(&stated, &[]).ok().flatten()),
            volumes: read(meta, META_VOLUMES).unwrap_or_default(),
        }
    }

    fn to_meta(&self) -> BTreeMap<String, String> {
        let health = self.health.as_ref().map(HealthConfig::from);
        let texts = |list: &[String]| (!list.is_empty()).then(|| text(&list)).flatten();
        let ports = (!self.ports.is_empty()).then(|| text(&self.ports)).flatten();
        let facts = [
            (META_ENTRYPOINT, texts(&self.entrypoint)),
            (META_PORTS, ports),
            (META_HEALTH, health.and_then(|health| text(&health))),
            (META_VOLUMES, texts(&self.volumes)),
        ];
        let stated = facts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)));
        stated.collect()
    }
}

fn text(value: &impl Serialize) -> Option<String> {
    serde_json::to_string(value).ok()
}

fn read<T: DeserializeOwned>(meta: &BTreeMap<String, String>, key: &str) -> Option<T> {
    serde_json::from_str(meta.get(key)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn manifest_has_entrypoint_and_metadata() {
        let config = json!({"architecture": "arm64", "os": "linux", "config": {
            "Entrypoint": ["/run"], "Cmd": ["x"], "User": "node:1", "StopSignal": "3",
            "ExposedPorts": {"22": {}, "3000/tcp": {}, "53/udp": {}}, "Volumes": {"/data": {}}, "WorkingDir": "/srv",
            "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Timeout": 1_000_000_000},
        }});
        let config = ImageConfig::parse(config.to_string().as_bytes()).unwrap();
        let manifest = image_manifest(&config, Vec::new()).unwrap();
        let start = &manifest.entrypoints[DEFAULT_ENTRYPOINT];
        assert_eq!(
            (start.args.as_slice(), start.cwd.as_str()),
            (&["/run", "x"].map(str::to_owned)[..], "/srv")
        );
        assert_eq!((start.user.as_str(), start.stop_signal.as_str()), ("node:1", "SIGQUIT"));
        assert_eq!(manifest.rootfs[0].platform.as_ref().unwrap().architecture, "arm64");
        let facts = ImageFacts::from_manifest(&manifest);
        assert_eq!((facts.ports, facts.volumes), (vec![3000, 22], vec!["/data".to_owned()]));
        assert_eq!(facts.entrypoint, ["/run"]);
        let health = facts.health.unwrap();
        assert_eq!(health.args, ["/bin/sh", "-c", "true"]);
        assert_eq!(health.timeout, Duration::from_secs(1));
    }

    #[test]
    fn empty_config_has_no_metadata() {
        let manifest = image_manifest(&ImageConfig::default(), Vec::new()).unwrap();
        assert!(manifest.meta.is_empty());
        assert_eq!(ImageFacts::from_manifest(&manifest), ImageFacts::default());
    }
}
