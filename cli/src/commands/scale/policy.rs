//! The options of `flynn scale` that let a process type sleep or autoscale, and the output of `--status`.

use std::time::Duration;

use controller_api::{
    Autoscale, ProcessCounts, ProcessScaling, ScalingPolicy, format_duration, parse_duration,
};
use kit_terminal::Table;

use crate::connection::Controller;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::job::policies;
use crate::render::age;

/// The decisions that `--status` shows without `--json`.
const DECISIONS: usize = 20;

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[group(multiple = true, conflicts_with_all = ["all", "release", "no_wait", "status", "json"])]
pub(super) struct Options {
    /// Stop the type's jobs after this time without a request, such as 15m or 2h, and start them at the next request;
    /// or `off`
    #[arg(long, value_name = "duration", value_parser = parse_sleep_after)]
    sleep_after: Option<Setting>,
    /// Autoscale to no fewer jobs than this [default: 1]
    #[arg(long, value_name = "count")]
    min: Option<u32>,
    /// Autoscale to no more jobs than this
    #[arg(long, value_name = "count")]
    max: Option<u32>,
    /// Autoscale so that each job has this many concurrent requests; or `off`
    #[arg(long, value_name = "count", value_parser = parse_target)]
    target_requests: Option<Setting>,
    /// Autoscale so that each job uses this percentage of one CPU; or `off`
    #[arg(long, value_name = "percent", value_parser = parse_percent)]
    target_cpu: Option<Setting>,
    /// Turn autoscaling off, and keep the current number of jobs
    #[arg(long, conflicts_with_all = ["min", "max", "target_requests", "target_cpu"])]
    disable_autoscale: bool,
}

/// An option's value; `None` for `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Setting(Option<u32>);

impl Setting {
    fn parse(text: &str, value: Option<u32>) -> Option<Self> {
        (text == "off" || value.is_some()).then_some(Self(value))
    }
}

fn parse_sleep_after(text: &str) -> Result<Setting, &'static str> {
    Setting::parse(text, parse_duration(text))
        .ok_or("expected a duration such as 15m or 2h, or off")
}

fn parse_target(text: &str) -> Result<Setting, &'static str> {
    Setting::parse(text, text.parse().ok()).ok_or("expected a whole number, or off")
}

fn parse_percent(text: &str) -> Result<Setting, &'static str> {
    parse_target(text.strip_suffix('%').unwrap_or(text))
}

impl Options {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Settings that no option names keep their values.
    fn apply(&self, name: &str, mut policy: ScalingPolicy) -> Result<ScalingPolicy> {
        if let Some(Setting(seconds)) = self.sleep_after {
            policy.sleep_after = seconds.map(|seconds| Duration::from_secs(seconds.into()).into());
        }
        if self.disable_autoscale {
            policy.autoscale = None;
        } else if self.min.or(self.max).is_some()
            || self.target_requests.or(self.target_cpu).is_some()
        {
            policy.autoscale = Some(self.autoscale(name, policy.autoscale)?);
        }
        Ok(policy)
    }

    fn autoscale(&self, name: &str, old: Option<Autoscale>) -> Result<Autoscale> {
        let requests = self.target_requests.map_or(old.and_then(|old| old.requests), |new| new.0);
        let cpu = self.target_cpu.map_or(old.and_then(|old| old.cpu), |new| new.0);
        let max = self.max.or(old.map(|old| old.max)).filter(|_| requests.or(cpu).is_some());
        let Some(max) = max else {
            let hint = match old {
                Some(_) => format!("to turn it off, run `flynn scale {name} --disable-autoscale`"),
                None => format!("for example `flynn scale {name} --max 5 --target-requests 50`"),
            };
            let message = "autoscaling needs --max, and --target-requests or --target-cpu";
            return Err(Error::msg(message).hint(hint));
        };
        Ok(Autoscale { min: self.min.or(old.map(|old| old.min)).unwrap_or(1), max, requests, cpu })
    }
}

pub(super) async fn change(
    options: &Options,
    specs: &[String],
    context: &mut Context<'_>,
) -> Result<()> {
    let name = match specs {
        [name] if !name.contains('=') => name,
        _ => {
            return Err(Error::msg("these options need one process type, without a count")
                .hint("for example `flynn scale web --sleep-after 15m`; set counts separately"));
        }
    };
    let (controller, app) = context.controller_and_app()?;
    let all = controller.scaling(&app).await?.processes;
    let old = all.iter().find(|process| process.process_type == *name);
    let policy = options.apply(name, old.map(|old| old.policy).unwrap_or_default())?;
    let changed = controller.set_scaling_policy(&app, name, &policy).await?;
    context.stderr(match policy.sleep_after {
        Some(after) => {
            format!("{name} sleeps after {} without a request.", format_duration(after.duration()))
        }
        None => format!("{name} does not sleep."),
    })?;
    context.stderr(match policy.autoscale {
        Some(autoscale) => format!("{name} autoscales: {autoscale}."),
        None => format!("{name} does not autoscale."),
    })?;
    context.warn(&changed.warnings)
}

pub(super) async fn status(json: bool, context: &mut Context<'_>) -> Result<()> {
    let (controller, app) = context.controller_and_app()?;
    let scaling = controller.scaling(&app).await?;
    if json {
        return context.json(&scaling);
    }
    let mut table = Table::with_header(&["TYPE", "STATE", "COUNT", "SLEEP AFTER", "AUTOSCALING"]);
    for ProcessScaling { process_type, policy, count, sleeping, .. } in &scaling.processes {
        let state = match (count, sleeping) {
            (0, _) => "stopped",
            (_, true) => "sleeping",
            (_, false) => "awake",
        };
        let off = || "off".to_owned();
        table.row([
            process_type.clone(),
            state.to_owned(),
            count.to_string(),
            policy.sleep_after.map_or_else(off, |after| format_duration(after.duration())),
            policy.autoscale.map_or_else(off, |autoscale| autoscale.to_string()),
        ]);
    }
    context.table(&table)?;
    if !scaling.decisions.is_empty() {
        let mut table = Table::with_header(&["TIME", "DECISION"]);
        for decision in scaling.decisions.iter().take(DECISIONS) {
            table.row([age(decision.created_at), decision.to_string()]);
        }
        context.print(&format!("\n{}", table.render()))?;
    }
    scaling.processes.iter().try_for_each(|process| context.warn(&process.warnings))
}

/// Warns that autoscaling will replace counts that were set manually.
pub(super) async fn warn_if_autoscaled(
    controller: &Controller,
    app: &str,
    counts: &ProcessCounts,
    context: &mut Context<'_>,
) -> Result<()> {
    for ProcessScaling { process_type: name, policy, .. } in policies(controller, app).await {
        let is_scaled = counts.get(&name).is_some_and(|count| *count > 0);
        if let Some(autoscale) = policy.autoscale.filter(|_| is_scaled) {
            context.stderr(format!(
                "warning: autoscaling will change this count ({name}: {autoscale})\n\
                 hint: to keep a count, run `flynn scale {name} --disable-autoscale`"
            ))?;
        }
    }
    Ok(())
}
