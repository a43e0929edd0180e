//! `flynn port`: lists, adds and removes the ports of process types.

use crate::arguments::options::Listing;
use crate::context::Context;
use crate::deploy::{self, requested};
use crate::error::Result;

pub(crate) type Args = Listing<Action>;

/// List or change the ports of process types. Each port has a service, to which a route can point
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Action {
    /// Add a port and deploy a release with it
    Add(Target),
    /// Remove a port and deploy a release without it
    Remove(Target),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Target {
    process_type: String,
    /// The port that the process listens on, such as 22 or 53/udp
    #[arg(value_parser = parse_port)]
    port: (u16, &'static str),
}

#[derive(serde::Serialize)]
struct Row<'a> {
    #[serde(rename = "type")]
    process_type: &'a str,
    port: u16,
    proto: &'a str,
    service: &'a str,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let (Target { process_type: name, port: (port, proto) }, is_added) = match args.action {
        None => return list(args.json, context).await,
        Some(Action::Add(target)) => (target, true),
        Some(Action::Remove(target)) => (target, false),
    };
    let (controller, app) = context.controller_and_app()?;
    let request = || async {
        match is_added {
            true => controller.add_port(&app, &name, port, proto).await,
            false => controller.remove_port(&app, &name, port, proto).await,
        }
    };
    let deployment = deploy::send_when_idle(&controller, &app, context, request).await?;
    let state = format!("{name} has {} port {port}/{proto}", if is_added { "the" } else { "no" });
    requested::finish_change(&controller, &app, deployment, &state, context).await?;
    let release = deploy::current(&controller, &app).await?.unwrap_or_default();
    let mut ports = release.processes.get(&name).into_iter().flat_map(|process| &process.ports);
    match ports.find(|it| it.is(port, proto)).and_then(|it| it.service_name()) {
        Some(service) => context.stderr(format!(
            "hint: to publish the port: flynn -a {app} route add {proto} -s {service}"
        )),
        None => Ok(()),
    }
}

fn parse_port(text: &str) -> Result<(u16, &'static str), &'static str> {
    let (number, proto) = text.split_once('/').unwrap_or((text, "tcp"));
    let proto = ["tcp", "udp"].into_iter().find(|known| known.eq_ignore_ascii_case(proto));
    let number = number.parse().ok().filter(|number| *number != 0);
    number.zip(proto).ok_or("expected 1 to 65535, with /udp for UDP, for example 22 or 53/udp")
}

async fn list(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let release = deploy::current(&controller, &app).await?.unwrap_or_default();
    let rows = release.processes.iter().flat_map(|(name, process)| {
        process.ports.iter().map(move |port| Row {
            process_type: name,
            port: port.port,
            proto: port.protocol(),
            service: port.service_name().unwrap_or_default(),
        })
    });
    context.list(json, Vec::from_iter(rows), ["TYPE", "PORT", "SERVICE"], |row| {
        let Row { process_type, port, proto, service } = row;
        [process_type.to_owned(), format!("{port}/{proto}"), service.to_owned()]
    })
}
