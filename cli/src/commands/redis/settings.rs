//! `flynn redis settings`: shows or changes the eviction policy, the keyspace events and the memory limit.

use std::time::Duration;

use controller_api::{RedisSettings, RedisSettingsChange};
use kit_units::{Bytes, parse_size_with_unit};

use crate::context::Context;
use crate::database::{Attached, Selection};
use crate::error::{Error, Result};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Which keys to evict when the memory is full, such as noeviction or allkeys-lru
    #[arg(long, value_name = "policy")]
    policy: Option<String>,
    /// The keyspace notifications to send, such as Egx; '' for none
    #[arg(long, value_name = "classes")]
    keyspace_events: Option<String>,
    /// The memory limit of each server, such as 2GB. Data can use 45% of it
    #[arg(long, value_name = "size", value_parser = parse_size_with_unit)]
    memory: Option<u64>,
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: Args, db: Selection<'_>, context: &mut Context<'_>) -> Result<()> {
    let Attached { controller, app, id, .. } = Attached::find(db, context).await?;
    let change = RedisSettingsChange {
        maxmemory_policy: args.policy,
        keyspace_events: args.keyspace_events,
        memory_limit: args.memory,
    };
    let read = async || controller.redis_settings(&app, &id).await;
    let mut settings = read().await?;
    if change != RedisSettingsChange::default() {
        let settled = async |mut settings: RedisSettings| {
            while settings.is_restarting {
                tokio::time::sleep(POLL_INTERVAL).await;
                settings = read().await?;
            }
            Ok::<_, Error>(settings)
        };
        if settings.is_restarting {
            context.stderr("Waiting for a running restart of the servers...")?;
            settled(settings).await?;
        }
        let wanted = controller.change_redis_settings(&app, &id, &change).await?;
        if wanted.is_restarting {
            context.stderr("Restarting the servers one at a time...")?;
        }
        settings = settled(wanted.clone()).await?;
        if settings != (RedisSettings { is_restarting: false, ..wanted }) {
            return Err(Error::msg("the servers could not be restarted with the new settings")
                .hint("they keep their data and settings; `flynn redis info` shows their state"));
        }
    }
    if args.json {
        return context.json(&settings);
    }
    let events = Some(settings.keyspace_events.as_str()).filter(|events| !events.is_empty());
    context.stdout(format!("Eviction policy:  {}", settings.maxmemory_policy))?;
    context.stdout(format!("Keyspace events:  {}", events.unwrap_or("none")))?;
    context.stdout(format!("Memory limit:     {}", Bytes(settings.memory_limit).rounded()))
}
