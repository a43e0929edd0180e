//! `sdutil services`: lists instances, optionally by their metadata.

use std::collections::BTreeMap;
use std::io::Write as _;

use anyhow::Context as _;
use clap::Args;
use discoverd_api::{Client, Instance, ServiceName};
use kit_terminal::Table;

#[derive(Debug, Args)]
pub(crate) struct ServicesArgs {
    /// List only instances with this metadata. May be repeated; all must match.
    #[arg(long, value_name = "KEY=VALUE", value_parser = crate::parse_pair)]
    meta: Vec<(String, String)>,
    /// Print only addresses.
    #[arg(short, long, conflicts_with = "json")]
    quiet: bool,
    /// Print an object with the instances of each service.
    #[arg(long)]
    json: bool,
    /// Service names.
    #[arg(required = true)]
    services: Vec<ServiceName>,
}

pub(crate) async fn run(args: &ServicesArgs, client: &Client) -> anyhow::Result<()> {
    let mut found = BTreeMap::new();
    for service in args.services.iter().map(ServiceName::as_str) {
        let instances = client.instances(service).await;
        let mut instances = instances.with_context(|| format!("cannot list service {service}"))?;
        instances.retain(|instance| matches(instance, &args.meta));
        found.insert(service, instances);
    }
    let all = found.iter().flat_map(|(service, all)| all.iter().map(move |it| (*service, it)));
    // Other programs chose these texts, which must not control the terminal or add lines.
    let escaped = |text: &str| text.escape_debug().to_string();
    let text = if args.json {
        format!("{}\n", serde_json::to_string_pretty(&found)?)
    } else if args.quiet {
        all.map(|(_, instance)| format!("{}\n", escaped(&instance.addr))).collect()
    } else {
        let mut table = Table::with_header(&["SERVICE", "ADDR", "META"]);
        for (service, Instance { addr, meta, .. }) in all {
            let pairs: Vec<_> = meta.iter().map(|(key, value)| format!("{key}={value}")).collect();
            table.row([service, addr, &pairs.join(" ")].map(escaped));
        }
        table.render()
    };
    match std::io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot write the list"),
    }
}

pub(crate) fn matches(instance: &Instance, meta: &[(String, String)]) -> bool {
    meta.iter().all(|(key, value)| instance.meta.get(key) == Some(value))
}
