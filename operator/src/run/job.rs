//! Translates the arguments of `flynn-host run` into a job.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use discoverd_api::ServiceName;
use host_api::{HealthCheck, Job, Mountspec, Port, ResourceKind, Resources, Service};
use kit_artifact::{Artifact, DEFAULT_ENTRYPOINT, Layer};
use kit_ids::JobId;
use kit_oci::ImageFacts;

use super::RunArgs;
use super::detached::META_IMAGE;
use crate::hinted;

/// A smaller limit lacks its unit.
const MIN_MEMORY: u64 = 1 << 20;

/// The value of `--service`.
#[derive(Clone, Debug)]
pub(super) struct ServiceArg {
    name: ServiceName,
    port: Option<u16>,
}

pub(super) fn parse_service(text: &str) -> anyhow::Result<ServiceArg> {
    let (name, port) = text.split_once(':').map_or((text, None), |(name, port)| (name, Some(port)));
    let port = port.map(|port| {
        let number = port.parse().ok().filter(|number| *number != 0);
        number.context("expected a port from 1 to 65535")
    });
    ensure!(!host_api::is_platform_service(name), "this name is reserved for the platform");
    Ok(ServiceArg { name: name.parse()?, port: port.transpose()? })
}

/// `NAME=VALUE`, or `NAME` for the value in this process, which keeps a secret out of the command line.
pub(super) fn parse_variable(text: &str) -> anyhow::Result<(String, String)> {
    let (name, value) = match text.split_once('=') {
        Some((name, value)) => (name, value.to_owned()),
        None => (text, std::env::var(text).context("it has no value and is not set")?),
    };
    ensure!(!name.is_empty(), "expected NAME=VALUE");
    Ok((name.to_owned(), value))
}

/// Refuses Docker's `SOURCE:TARGET`, whose user expects the data to outlive the job.
pub(super) fn parse_volume(text: &str) -> anyhow::Result<String> {
    ensure!(
        !text.contains(':'),
        "expected one path in the job: the volume is temporary, and cannot be a directory of the host"
    );
    Ok(text.to_owned())
}

/// The job without its volume. `name` is the image's name or the artifact's file.
pub(super) fn build(
    id: JobId,
    args: &RunArgs,
    (name, artifact): (&str, &Artifact),
) -> anyhow::Result<Job> {
    let manifest = artifact.manifest.as_ref().filter(|manifest| manifest.rootfs.len() == 1);
    let manifest = manifest.ok_or_else(|| anyhow!("image {name:?} has no usable manifest"))?;
    let entrypoint = manifest.entrypoints.get(DEFAULT_ENTRYPOINT).cloned().unwrap_or_default();
    let facts = ImageFacts::from_manifest(manifest);
    let mut job = Job::new(id);
    job.mountspecs = manifest.layers().map(|layer| mountspec(artifact, layer)).collect();
    job.resources = limits(args.limits.as_deref().unwrap_or_default())?;
    job.resurrect = args.restart;
    let config = &mut job.config;
    config.args = match (&args.image, args.command.as_slice()) {
        (Some(_), []) => entrypoint.args,
        (Some(_), command) => [&facts.entrypoint, command].concat(),
        (None, words) => words.iter().skip(1).cloned().collect(),
    };
    if config.args.is_empty() {
        match args.image {
            Some(_) => bail!("missing command: image {name:?} has no default command"),
            None => bail!("missing command after the artifact"),
        }
    }
    if config.args[0].starts_with('-') {
        let message = format!("unknown option {}", config.args[0]);
        return Err(hinted(message, "run `flynn-host help run`"));
    }
    config.env = entrypoint.env;
    config.env.extend(args.env.iter().cloned());
    config.working_dir =
        if args.workdir.is_empty() { entrypoint.cwd } else { args.workdir.clone() };
    (config.uid, config.gid) = (entrypoint.uid, entrypoint.gid);
    (config.user, config.stop_signal) = (entrypoint.user, entrypoint.stop_signal);
    (config.stdin, config.disable_log) = (!args.detach, !args.detach);
    for service in &args.service {
        config.ports.push(port(service, &facts)?);
    }
    if args.hostnet {
        config.host_network = true;
        job.partition = "system".to_owned();
    }
    if args.detach {
        job.metadata.insert(META_IMAGE.to_owned(), name.to_owned());
    }
    Ok(job)
}

/// A port that is registered while it accepts connections.
fn port(ServiceArg { name, port }: &ServiceArg, image: &ImageFacts) -> anyhow::Result<Port> {
    let port = port.or(image.ports.first().copied()).ok_or_else(|| {
        hinted("the image exposes no port", format!("name the port: --service {name}:PORT"))
    })?;
    let check = Some(HealthCheck { kind: "tcp".to_owned(), ..HealthCheck::default() });
    let service = Some(Service { name: name.to_string(), create: true, check });
    Ok(Port { port, proto: "tcp".to_owned(), service })
}

fn mountspec(artifact: &Artifact, layer: &Layer) -> Mountspec {
    Mountspec {
        kind: "squashfs".to_owned(),
        id: layer.id.to_string(),
        url: artifact.layer_url_template.replace("{id}", layer.id.as_str()),
        size: i64::try_from(layer.length).unwrap_or(i64::MAX),
        hashes: layer.hashes.clone().into(),
        meta: BTreeMap::new(),
    }
}

/// `memory=512MB,cpu=500`.
fn limits(text: &str) -> anyhow::Result<Resources> {
    let mut resources = Resources::default();
    for item in text.split(',').filter(|item| !item.is_empty()) {
        let (name, value) = item
            .split_once('=')
            .with_context(|| format!("invalid limit {item:?}: expected RESOURCE=VALUE"))?;
        let (kind, amount) = match name {
            "memory" => (ResourceKind::Memory, value.parse::<kit_units::Bytes>()?.0),
            "temp_disk" => (ResourceKind::TempDisk, value.parse::<kit_units::Bytes>()?.0),
            "cpu" => (ResourceKind::Cpu, value.parse()?),
            "max_fd" => (ResourceKind::MaxFd, value.parse()?),
            other => {
                bail!("unknown resource {other:?}: expected memory, cpu, temp_disk or max_fd")
            }
        };
        if kind == ResourceKind::Memory && (1..MIN_MEMORY).contains(&amount) {
            return Err(hinted(format!("{item} is less than 1 MB"), "add a unit: memory=512MB"));
        }
        let amount = Some(i64::try_from(amount)?);
        resources.set(kind, amount, amount);
    }
    Ok(resources)
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: RunArgs,
    }

    fn job(line: &str) -> anyhow::Result<Job> {
        let Line { args } = Line::try_parse_from(["run"].into_iter().chain(line.split(' ')))?;
        let artifact = serde_json::from_value(json!({"manifest": {
            "meta": {"image.entrypoint": r#"["/run"]"#, "image.ports": "[3000]"},
            "entrypoints": {"_default": {"args": ["/run", "serve"], "env": {"A": "1", "B": "1"}}},
            "rootfs": [{}],
        }}))?;
        build("host1-a".parse()?, &args, ("shop:1", &artifact))
    }

    #[test]
    fn the_command_follows_the_entrypoint_of_an_image_only() {
        for (line, args) in [
            ("--image shop:1", "/run serve"),
            ("--image shop:1 check -d", "/run check -d"),
            ("artifact.json /bin/ls -e", "/bin/ls -e"),
        ] {
            let job = job(line).unwrap();
            assert_eq!(job.config.args.join(" "), args);
            assert!(job.config.stdin && job.config.disable_log && !job.resurrect, "{line}");
        }
    }

    #[test]
    fn a_service_has_ports_variables_and_a_log() {
        let job = job("-d --restart -e B=2=3 --service web --service admin:9 --image shop:1");
        let Job { config, resurrect, .. } = job.unwrap();
        assert!(resurrect && !config.stdin && !config.disable_log);
        assert_eq!((&*config.env["A"], &*config.env["B"]), ("1", "2=3"));
        let ports = config.ports.iter().map(|it| (&*it.service.as_ref().unwrap().name, it.port));
        assert_eq!(ports.collect::<Vec<_>>(), [("web", 3000), ("admin", 9)]);
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (line, message) in [
            ("artifact.json", "missing command after the artifact"),
            ("artifact.json -p 80:80", "unknown option -p"),
            ("--volume /srv:/data --image a", "the volume is temporary"),
            ("--limits memory=512 --image a", "less than 1 MB"),
            ("--restart --image a", "--detach"),
            ("--service web:0 --image a", "expected a port"),
            ("--service Web --image a", "lowercase"),
            ("--service discoverd --hostnet --image a", "reserved"),
            ("-e NEVER_SET_IN_TESTS --image a", "is not set"),
        ] {
            let error = job(line).unwrap_err().to_string();
            assert!(error.contains(message), "{line}: {error}");
        }
    }
}
