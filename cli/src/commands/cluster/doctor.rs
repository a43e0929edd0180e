//! `flynn cluster hosts` and `flynn cluster doctor`: the state of the cluster, without logging in to a host.

use controller_api::{Capacity, ClientError, ClusterHost};

use crate::arguments::options::Json;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::render::size;

pub(super) async fn hosts(args: Json, context: &mut Context<'_>) -> Result<()> {
    let hosts = context.controller()?.hosts().await.map_err(failed)?;
    let header =
        ["ID", "ADDRESS", "STATE", "VERSION", "JOBS", "MEMORY RESERVED", "CPUS RESERVED", "TAGS"];
    context.list(args.json, &hosts, header, cells)
}

fn cells(host: &ClusterHost) -> [String; 8] {
    let memory = |it: Capacity| format!("{} of {}", size(it.reserved), size(it.total));
    let cpus =
        |it: Capacity| format!("{} of {}", it.reserved as f64 / 1000.0, it.total as f64 / 1000.0);
    let tags: Vec<_> = host.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    [
        host.id.clone().unwrap_or_default(),
        host.address.to_string(),
        host.state.to_string(),
        host.version.clone().unwrap_or_default(),
        host.jobs.map(|jobs| jobs.to_string()).unwrap_or_default(),
        host.memory.map(memory).unwrap_or_default(),
        host.cpu.map(cpus).unwrap_or_default(),
        tags.join(" "),
    ]
}

pub(super) async fn diagnose(args: Json, context: &mut Context<'_>) -> Result<()> {
    let diagnosis = context.controller()?.diagnose().await.map_err(failed)?;
    if args.json {
        context.json(&diagnosis)?;
    } else {
        let findings: String = diagnosis.findings.iter().map(ToString::to_string).collect();
        for line in findings.lines().chain([diagnosis.summary.as_str()]) {
            context.stdout(line)?;
        }
    }
    if diagnosis.healthy { Ok(()) } else { Err(Error::Status(1)) }
}

fn failed(error: ClientError) -> Error {
    let hint = "run `flynn-host doctor` or `flynn-host list` on a host";
    let error = Error::from(error);
    if error.is_connect() { error.hint(hint) } else { error }
}
