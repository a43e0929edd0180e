//! `flynn-host discover`: services of discoverd and their instances.

use anyhow::anyhow;
use clap::Args;
use discoverd_api::{Client, Instance, ServiceMeta};
use kit_terminal::Table;
use serde::Serialize;

use crate::stdout;

#[derive(Debug, Args)]
pub struct DiscoverArgs {
    /// Print each service's leader, instances and metadata as JSON.
    #[arg(long)]
    json: bool,
    /// Service names.
    #[arg(required = true)]
    services: Vec<String>,
}

/// A service in the output of `--json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Shown {
    name: String,
    leader: Instance,
    instances: Vec<Instance>,
    meta: Option<Meta>,
}

/// The metadata as in the original, whose two fields are spelled differently.
#[derive(Debug, Serialize)]
struct Meta {
    #[serde(rename = "Data")]
    data: serde_json::Value,
    index: u64,
}

/// A service that does not exist has no row, and is an error with `--json`.
pub(crate) async fn run(args: &DiscoverArgs) -> anyhow::Result<()> {
    let client = Client::from_env()?;
    if args.json {
        let mut all = Vec::new();
        for service in &args.services {
            all.push(shown(&client, service).await?);
        }
        stdout(&format!("{}\n", serde_json::to_string_pretty(&all)?));
        return Ok(());
    }
    let mut table = Table::with_header(&["SERVICE", "ID", "ADDR"]);
    for service in &args.services {
        for instance in client.instances(service).await? {
            table.row([service.as_str(), instance.id.as_str(), instance.addr.as_str()]);
        }
    }
    stdout(&table.render());
    Ok(())
}

async fn shown(client: &Client, service: &str) -> anyhow::Result<Shown> {
    let leader = client.leader(service).await?;
    let leader = leader.ok_or_else(|| anyhow!("object_not_found: no leader found"))?;
    let instances = client.instances(service).await?;
    let meta = client.meta(service).await?.as_ref().map(meta).transpose()?;
    Ok(Shown { name: service.to_owned(), leader, instances, meta })
}

fn meta(meta: &ServiceMeta) -> Result<Meta, serde_json::Error> {
    Ok(Meta { data: meta.parse()?, index: meta.index })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_the_names_of_the_original() {
        let leader = Instance::new("tcp", "192.0.2.1:80");
        let stored = ServiceMeta::replace(7, &serde_json::json!({"a": 1})).unwrap();
        let shown = Shown {
            name: "web".to_owned(),
            instances: vec![leader.clone()],
            leader,
            meta: Some(meta(&stored).unwrap()),
        };
        let json = serde_json::to_value(&shown).unwrap();
        assert_eq!(json["Name"], "web");
        assert_eq!(json["Leader"]["addr"], "192.0.2.1:80");
        assert_eq!(json["Instances"].as_array().map(Vec::len), Some(1));
        assert_eq!(json["Meta"], serde_json::json!({"Data": {"a": 1}, "index": 7}));
    }
}
