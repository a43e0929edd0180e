//! The options that choose the server of a new or a moved database.

use controller_api::ServerOptions;
use kit_units::parse_size_with_unit;

use super::server_names;
use crate::context::Context;
use crate::error::Result;

#[derive(Debug, clap::Args)]
pub(crate) struct Placement {
    /// Give the database a server of its own instead of using the team's
    #[arg(long)]
    dedicated: bool,
    /// Use this server of the team, as listed by `flynn resource servers`
    #[arg(long, value_name = "name")]
    server: Option<String>,
    /// Major version of the engine, such as 17
    #[arg(long, value_name = "version")]
    version: Option<String>,
    #[command(flatten)]
    size: Size,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Size {
    /// Memory limit of each replica of the server, such as 2GB
    #[arg(long, value_name = "size", value_parser = parse_size_with_unit)]
    pub(crate) memory: Option<u64>,
    /// Size of each replica's volume, such as 20GB
    #[arg(long, value_name = "size", value_parser = parse_size_with_unit)]
    pub(crate) disk: Option<u64>,
    /// Grow the volumes before they fill, which a new server does unless --disk is given
    #[arg(long, conflicts_with = "no_grow")]
    grow: bool,
    /// Keep the size of the volumes
    #[arg(long)]
    no_grow: bool,
    /// Number of replicas including the primary: 1 or 3
    #[arg(long, value_name = "count")]
    pub(crate) replicas: Option<u32>,
}

impl Size {
    pub(crate) fn grow(&self) -> Option<bool> {
        (self.grow || self.no_grow).then_some(self.grow)
    }
}

impl Placement {
    pub(crate) async fn resolve(self, context: &Context<'_>) -> Result<ServerOptions> {
        let Self { dedicated, mut server, version, size } = self;
        let grow = size.grow();
        let Size { memory, disk, replicas, .. } = size;
        if let Some(name) = &mut server {
            *name = server_names::resolve(&context.controller()?, name).await?;
        }
        Ok(ServerOptions { dedicated, server, version, memory, disk, grow, replicas, locale: None })
    }
}
