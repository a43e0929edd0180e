//! `flynn audit`: lists and verifies the audit log.

use controller_api::{AuditEntry, AuditFilter};
use serde_json::Value;

use crate::context::Context;
use crate::error::{Error, Result};

/// The most entries in one response.
const PAGE: usize = 1000;

/// Show who changed what and when, newest first
#[derive(Debug, clap::Parser)]
#[command(override_usage = "flynn audit [--all] [--actor <name>] [-n <count>] [--json]\n\
    flynn audit --verify [--checkpoint <id:hash>] [--json]")]
pub(crate) struct Args {
    /// Show all entries that you may read, even if an app is selected
    #[arg(long)]
    all: bool,
    /// Show only this token, or this user and that user's tokens
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Number of entries
    #[arg(short = 'n', long = "number", alias = "count", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    count: u32,
    /// Verify the whole log's hash chain, and print a checkpoint
    #[arg(long, conflicts_with_all = ["all", "actor", "count"])]
    verify: bool,
    /// Also verify that the log up to an earlier checkpoint is unchanged
    #[arg(long, requires = "verify", value_name = "ID:HASH")]
    checkpoint: Option<String>,
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    if args.verify {
        return verify(&args, context).await;
    }
    let target = context.target()?;
    let controller = context.connect(&target.cluster)?;
    let app = target.app.ok().filter(|_| !args.all);
    let mut filter = AuditFilter { app, actor: args.actor, ..AuditFilter::default() };
    let (wanted, mut entries) = (args.count as usize, Vec::new());
    while entries.len() < wanted {
        let count = PAGE.min(wanted - entries.len());
        filter.count = i64::try_from(count).ok();
        let page = controller.audit_entries(&filter).await?;
        let is_last = page.len() < count;
        filter.before_id = page.last().map(|entry| entry.id);
        entries.extend(page);
        if is_last {
            break;
        }
    }
    let header = ["ID", "TIME", "ACTOR", "APP", "ACTION", "OUTCOME", "DETAIL"];
    context.list(args.json, entries, header, |entry| {
        let (id, detail) = (entry.id.to_string(), detail(&entry));
        let time = entry.created_at.0.format("%Y-%m-%dT%H:%M:%SZ").to_string();
        // Other users choose these texts, which must not reach the terminal as control sequences.
        [id, time, entry.actor, entry.app, entry.action, entry.outcome, detail]
    })
}

/// The notes of an entry, or its request if it has none.
fn detail(entry: &AuditEntry) -> String {
    if entry.detail.is_empty() {
        return entry.request.clone();
    }
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let notes = entry.detail.iter().map(|(key, value)| format!("{key}={}", text(value)));
    notes.collect::<Vec<_>>().join(" ")
}

async fn verify(args: &Args, context: &mut Context<'_>) -> Result<()> {
    let result = context.controller()?.verify_audit_log(args.checkpoint.as_deref()).await?;
    if args.json {
        context.json(&result)?;
    }
    if let Some(problem) = result.problem {
        return Err(Error::msg(format!("the audit log failed verification: {problem}")).hint(
            "unless a backup was restored or the checkpoint has expired, somebody has modified the controller's database",
        ));
    }
    if args.json {
        return Ok(());
    }
    context.stderr(format!(
        "Verified {} entries. Store this checkpoint outside the cluster:",
        result.entries
    ))?;
    context.stdout(result.checkpoint)
}
