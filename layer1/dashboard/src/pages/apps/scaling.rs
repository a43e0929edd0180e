//! When an app's process types sleep and how they autoscale, and the decisions that followed.

use std::time::Duration;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    Autoscale, Client, ProcessScaling, ScalingDecision, ScalingPolicy, format_duration,
    parse_duration,
};
use kit_http::routing::{get, post};

use super::processes;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Tone};
use crate::visitor::Api;

/// What the form offers to a process type that does not autoscale yet.
const SUGGESTED: Autoscale = Autoscale { min: 1, max: 5, requests: None, cpu: None };

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/scaling", get(show))
        .route("/apps/{app}/scaling/{name}/sleep", post(sleep))
        .route("/apps/{app}/scaling/{name}/sleep/off", post(sleep_off))
        .route("/apps/{app}/scaling/{name}/autoscale", post(autoscale))
        .route("/apps/{app}/scaling/{name}/autoscale/off", post(autoscale_off))
}

struct Row {
    name: String,
    badge: Badge,
    policy: ScalingPolicy,
    warnings: Vec<String>,
}

impl Row {
    fn new(scaling: ProcessScaling, badge: Badge) -> Self {
        let ProcessScaling { process_type: name, policy, warnings, .. } = scaling;
        Self { name, badge, policy, warnings }
    }

    /// The path of an action, below the app's.
    fn action(&self, name: &str) -> String {
        format!("/scaling/{}/{name}", ui::segment(&self.name))
    }

    fn sleep_after(&self) -> String {
        self.policy.sleep_after.map_or("15m".to_owned(), |after| format_duration(after.duration()))
    }

    fn limits(&self) -> Autoscale {
        self.policy.autoscale.unwrap_or(SUGGESTED)
    }

    fn target_requests(&self) -> String {
        self.limits().requests.map(|count| count.to_string()).unwrap_or_default()
    }

    fn target_cpu(&self) -> String {
        self.limits().cpu.map(|percent| percent.to_string()).unwrap_or_default()
    }
}

#[derive(Template)]
#[template(path = "apps/scaling.html")]
struct ScalingPage {
    page: AppPage,
    rows: Vec<Row>,
    decisions: Vec<ScalingDecision>,
}

async fn show(page: AppPage) -> View {
    let (api, app) = (&page.api, &page.app.name);
    let (info, scaling) = tokio::join!(api.app_info(app), api.scaling(app));
    let (info, mut scaling) = (info?, scaling?);
    let mut rows = Vec::new();
    for (name, counts) in info.processes {
        let found = scaling.processes.iter().position(|process| process.process_type == name);
        let process = match found {
            Some(index) => scaling.processes.remove(index),
            None => ProcessScaling { process_type: name, ..ProcessScaling::default() },
        };
        rows.push(Row::new(process, processes::badge(counts)));
    }
    // A policy outlives its process type, and can still be turned off.
    let orphan = |process| Row::new(process, Tone::Neutral.badge("Not in the release"));
    rows.extend(scaling.processes.into_iter().map(orphan));
    rows.sort_by_key(|row| row.name != "web");
    render(&ScalingPage { page, rows, decisions: scaling.decisions })
}

type Target = Path<(String, String)>;

async fn sleep(Api(api): Api, Path((app, name)): Target, fields: Fields) -> Result<Done> {
    let text = fields.required("sleep_after")?;
    // A number without a unit would be seconds, where most visitors mean minutes.
    let seconds = parse_duration(text).filter(|_| text.ends_with(char::is_alphabetic));
    let invalid =
        || Error::field("sleep_after", "Enter a duration with its unit, such as 15m or 2h.");
    let seconds = seconds.ok_or_else(invalid)?;
    let after = Duration::from_secs(seconds.into());
    let policy =
        ScalingPolicy { sleep_after: Some(after.into()), ..policy(&api, &app, &name).await? };
    api.set_scaling_policy(&app, &name, &policy).await.map_err(Error::at("sleep_after"))?;
    Ok(Done::notice(format!("{name} sleeps after {} without a request.", format_duration(after))))
}

async fn sleep_off(Api(api): Api, Path((app, name)): Target) -> Result<Done> {
    let policy = ScalingPolicy { sleep_after: None, ..policy(&api, &app, &name).await? };
    api.set_scaling_policy(&app, &name, &policy).await?;
    Ok(Done::notice(format!("{name} no longer sleeps.")))
}

async fn autoscale(Api(api): Api, Path((app, name)): Target, fields: Fields) -> Result<Done> {
    let number = |field: &str| fields.parse::<u32>(field, "a whole number");
    let target = |field: &str| fields.optional(field).map(|_| number(field)).transpose();
    let autoscale = Autoscale {
        min: number("min")?,
        max: number("max")?,
        requests: target("requests")?,
        cpu: target("cpu")?,
    };
    if autoscale.requests.or(autoscale.cpu).is_none() {
        return Err(Error::field("requests", "Enter a target for requests, for CPU, or for both."));
    }
    let policy = ScalingPolicy { autoscale: Some(autoscale), ..policy(&api, &app, &name).await? };
    api.set_scaling_policy(&app, &name, &policy).await?;
    Ok(Done::notice(format!("{name} autoscales: {autoscale}.")))
}

async fn autoscale_off(Api(api): Api, Path((app, name)): Target) -> Result<Done> {
    let policy = ScalingPolicy { autoscale: None, ..policy(&api, &app, &name).await? };
    api.set_scaling_policy(&app, &name, &policy).await?;
    Ok(Done::notice(format!("{name} no longer autoscales.")))
}

async fn policy(api: &Client, app: &str, name: &str) -> Result<ScalingPolicy> {
    let all = api.scaling(app).await?.processes;
    let found = all.iter().find(|process| process.process_type == name);
    Ok(found.map(|process| process.policy).unwrap_or_default())
}
