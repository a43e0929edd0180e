//! `flynn quota`: shows and sets the quotas of teams.

use controller_api::{ClientError, QuotaLimits, TeamQuota};
use kit_terminal::Table;
use kit_units::{Bytes, parse_binary_size};

use crate::context::Context;
use crate::error::{Error, Result};

/// Show or set how many apps and databases and how much memory a team may use
#[derive(Debug, clap::Parser)]
pub(crate) struct Args {
    /// The team [default: the current app's team]
    #[arg(long, global = true, value_name = "team")]
    team: Option<String>,
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Set limits: apps=10, memory=16GB, databases=5, disk=100GB (of database servers). Requires the role cluster-admin
    Set {
        /// NAME=LIMIT
        #[arg(required = true)]
        limits: Vec<String>,
    },
    /// Remove limits. Requires the role cluster-admin
    Unset {
        /// apps, memory, databases or disk
        #[arg(required = true)]
        names: Vec<String>,
    },
}

pub(crate) async fn run(args: Args, context: &mut Context<'_>) -> Result<()> {
    let changes: Vec<(&str, Option<u64>)> = match &args.action {
        None => Vec::new(),
        Some(Action::Set { limits }) => {
            limits.iter().map(|text| parse(text)).collect::<Result<_>>()?
        }
        Some(Action::Unset { names }) => names.iter().map(|name| (name.as_str(), None)).collect(),
    };
    let controller = context.controller()?;
    let is_apps_team = args.team.is_none();
    let team = context.team(args.team).await?;
    let failed = |error: ClientError| match Error::from(error) {
        error if error.is_missing() && is_apps_team => {
            Error::msg(format!("the quota of team {team:?} requires a role on the team"))
                .hint("a role on one of its apps is not enough: ask an admin of the team")
        }
        error if error.is_missing() => Error::msg(format!("team {team:?} not found"))
            .hint("`flynn team` lists the teams in which you have a role"),
        error => error,
    };
    let mut quota = controller.quota(&team).await.map_err(failed)?;
    if !changes.is_empty() {
        for (name, limit) in changes {
            *field(&mut quota.limits, name)? = limit;
        }
        quota = controller.set_quota(&team, &quota.limits).await.map_err(failed)?;
    }
    if args.json { context.json(&quota) } else { print(&quota, context) }
}

fn field<'a>(limits: &'a mut QuotaLimits, name: &str) -> Result<&'a mut Option<u64>> {
    match name {
        "apps" => Ok(&mut limits.apps),
        "memory" => Ok(&mut limits.memory),
        "databases" => Ok(&mut limits.databases),
        "disk" => Ok(&mut limits.database_disk),
        _ => Err(Error::msg(format!(
            "unknown quota {name:?}: expected apps, memory, databases or disk"
        ))),
    }
}

/// Reads `NAME=LIMIT`. A size other than 0 needs a unit.
pub fn parse(text: &str) -> Result<(&str, Option<u64>)> {
    let invalid = || {
        Error::msg(format!("invalid quota {text:?}"))
            .hint("for example apps=10, memory=16GB or databases=5")
    };
    let (name, value) = text.split_once('=').ok_or_else(invalid)?;
    field(&mut QuotaLimits::default(), name)?;
    let limit = match (name, value.parse::<u64>().ok()) {
        ("memory" | "disk", Some(1..)) => None,
        ("memory" | "disk", None) => {
            parse_binary_size(value).and_then(|bytes| u64::try_from(bytes).ok())
        }
        (_, number) => number,
    };
    Ok((name, Some(limit.ok_or_else(invalid)?)))
}

fn print(quota: &TeamQuota, context: &mut Context<'_>) -> Result<()> {
    let TeamQuota { team, limits, usage } = quota;
    let (mut table, mut exceeded) = (Table::with_header(&["QUOTA", "USED", "LIMIT"]), Vec::new());
    for (name, used, limit) in [
        ("apps", usage.apps, limits.apps),
        ("memory", usage.memory, limits.memory),
        ("databases", usage.databases, limits.databases),
        ("disk", usage.database_disk, limits.database_disk),
    ] {
        if name == "disk" && used == 0 && limit.is_none() {
            continue;
        }
        let format = |amount: u64| match name {
            "memory" | "disk" if amount > 0 => Bytes(amount).to_string(),
            _ => amount.to_string(),
        };
        table.row([name.to_owned(), format(used), limit.map_or("unlimited".to_owned(), format)]);
        exceeded.extend(limit.filter(|limit| used > *limit).map(|_| name));
    }
    context.table(&table)?;
    if exceeded.is_empty() {
        return Ok(());
    }
    let exceeded = exceeded.join(" and ");
    context.stderr(format!(
        "Warning: team {team} exceeds its quota for {exceeded}. Nothing is stopped, but its usage cannot grow."
    ))
}
