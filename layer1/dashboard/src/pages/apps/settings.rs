//! An app's settings: commands, limits and health checks, the way it is deployed, maintenance mode, its name, team and deletion.

use std::time::Duration;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use controller_api::{
    AppInfo, AppUpdate, Consent, Deployment, HealthCheck, LimitError, LimitsChange,
    META_DEPLOY_BATCH_SIZE, MaintenanceUpdate, ProcessType, ResourceKind, Resources, Role,
    RunSetting, RunSettingsChange, Strategy, command_text, parse_limit,
};
use kit_http::routing::{get, post};
use kit_units::format_size;

use super::history::{self, Entry, History};
use super::{app_path, create, processes, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui;
use crate::visitor::Api;

const STRATEGIES: [(Strategy, &str); 4] = [
    (Strategy::AllAtOnce, "All at once: start all new jobs, then stop the old"),
    (Strategy::OneByOne, "One by one: start a new job, then stop an old one"),
    (Strategy::InBatches, "In batches: replace several jobs at a time"),
    (Strategy::OneDownOneUp, "One down, one up: stop an old job first"),
];

/// With the label and the hint of each one's field.
const LIMITS: [(ResourceKind, &str, &str); 4] = [
    (ResourceKind::Memory, "Memory", "For example 512MB or 2GB."),
    (ResourceKind::Cpu, "CPU", "0.5 is half a CPU."),
    (ResourceKind::TempDisk, "Scratch disk", "For files outside volumes."),
    (ResourceKind::MaxFd, "Open files", "Includes connections."),
];

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/settings", get(show))
        .route("/apps/{app}/settings/deployment", post(set_deployment))
        .route("/apps/{app}/settings/clear-cache", post(clear_cache))
        .route("/apps/{app}/maintenance/on", post(start_maintenance))
        .route("/apps/{app}/maintenance/off", post(end_maintenance))
        .route("/apps/{app}/processes/{name}/command", post(set_command))
        .route("/apps/{app}/processes/{name}/limits", post(set_limits))
        .route("/apps/{app}/processes/{name}/check", post(set_check))
        .route("/apps/{app}/processes/{name}/restart-after", post(set_restart_after))
        .route("/apps/{app}/processes/{name}/stop-timeout", post(set_stop_timeout))
        .route("/apps/{app}/rename", post(rename))
        .route("/apps/{app}/move", post(move_to_team))
        .route("/apps/{app}/delete", post(delete))
}

struct Limit {
    name: &'static str,
    label: &'static str,
    hint: &'static str,
    value: String,
}

struct Process {
    name: String,
    /// The command that overrides the image's; empty without one.
    command: String,
    /// What the jobs run, if the release says so: the override, or else the process type's own command.
    effective_command: String,
    limits: Vec<Limit>,
    /// `None` without a port to check.
    check: Option<HealthCheck>,
    /// It takes precedence over the check of the port.
    command_check: Option<controller_api::CommandCheck>,
    /// In seconds, where 0 means never. `None` without a health check.
    restart_after: Option<u64>,
    stop_timeout: u64,
}

impl Process {
    fn new(name: &str, process: &ProcessType, release: &controller_api::Release) -> Self {
        let limit = |(kind, label, hint): (ResourceKind, _, _)| {
            let value = process.resources.get(kind).limit.map(|value| limit_text(kind, value));
            Limit { name: kind.as_str(), label, hint, value: value.unwrap_or_default() }
        };
        let has_port = process.ports.iter().any(|port| port.service.is_some());
        let settings = release.run_settings(name);
        // A buildpack's process types all start through the same runner.
        let own =
            Some(&process.args).filter(|_| !release.is_slug() && settings.entrypoint.is_none());
        let words = settings.entrypoint.iter().chain(settings.command.as_ref().or(own)).flatten();
        let words: Vec<_> = words.map(|word| ui::command::quote(&ui::plain(word))).collect();
        Self {
            name: name.to_owned(),
            command: settings.command.as_deref().map(command_text::format).unwrap_or_default(),
            effective_command: words.join(" "),
            limits: LIMITS.map(limit).into(),
            check: has_port.then(|| process.check().cloned().unwrap_or_default()),
            command_check: settings.check,
            restart_after: release
                .has_check(name)
                .then(|| release.restart_after(name).unwrap_or_default().as_secs()),
            stop_timeout: process.effective_stop_timeout().as_secs(),
        }
    }

    fn action(&self, name: &str) -> String {
        format!("/processes/{}/{name}", ui::segment(&self.name))
    }

    fn limits_text(&self) -> String {
        let set = self.limits.iter().filter(|limit| !limit.value.is_empty());
        set.map(|limit| format!("{} {}", limit.label, limit.value)).collect::<Vec<_>>().join(" · ")
    }

    fn restart_text(&self) -> String {
        match self.restart_after {
            None | Some(0) => "They get no requests, and are not restarted".to_owned(),
            Some(seconds) => format!("Restarted after failing the health check for {seconds} s"),
        }
    }

    fn check_text(&self) -> String {
        let is_disabled = self.command_check.as_ref().map(|check| check.disable);
        match &self.check {
            _ if is_disabled == Some(false) => {
                "A command in the job: its own, or else the image's HEALTHCHECK".to_owned()
            }
            None => "None: it has no port, so a job is up as soon as it runs".to_owned(),
            Some(check) if check.kind == "command" && is_disabled.is_none() => {
                "A command from the image".to_owned()
            }
            Some(check) if ["", "tcp", "command"].contains(&check.kind.as_str()) => {
                "The port accepts connections".to_owned()
            }
            Some(check) => {
                let when = if check.startup_only { " at startup" } else { "" };
                let status = if check.status == 0 { 200 } else { check.status };
                format!(
                    "GET {} returns status {status}{when}",
                    if check.path.is_empty() { "/" } else { &check.path }
                )
            }
        }
    }
}

/// The form in which `parse_limit` reads it back.
fn limit_text(kind: ResourceKind, value: i64) -> String {
    match kind {
        ResourceKind::Memory | ResourceKind::TempDisk => format_size(value),
        // Larger integers would be read as millicores.
        ResourceKind::Cpu if value > 32_000 => format!("{value}m"),
        ResourceKind::Cpu => processes::cpus(value),
        ResourceKind::MaxFd | ResourceKind::MaxProcs => value.to_string(),
    }
}

/// Zero stands for the default, which a field shows as empty.
fn unless_zero(number: impl std::fmt::Display) -> String {
    Some(number.to_string()).filter(|text| text != "0").unwrap_or_default()
}

#[derive(Template)]
#[template(path = "apps/settings.html")]
struct SettingsPage {
    page: AppPage,
    info: AppInfo,
    processes: Vec<Process>,
    /// The latest deployment, if it changes process types and has not succeeded.
    unapplied: Option<Entry>,
    /// The other teams that the visitor can move the app to.
    teams: Vec<String>,
}

impl SettingsPage {
    fn strategy(&self) -> Strategy {
        self.page.app.strategy.unwrap_or(Strategy::AllAtOnce)
    }

    fn strategy_text(&self) -> &str {
        let known = STRATEGIES.iter().find(|(strategy, _)| *strategy == self.strategy());
        known.map_or(self.strategy().as_str(), |(_, text)| text)
    }

    fn batch_size(&self) -> &str {
        self.page.app.meta.get(META_DEPLOY_BATCH_SIZE).map_or("", String::as_str)
    }

    /// No group is empty.
    fn consents_by_risk(&self) -> Vec<&[Consent]> {
        self.info.consents.chunk_by(|one, next| one.risk == next.risk).collect()
    }

    /// What a deletion destroys, and what it does to other apps.
    fn losses(&self) -> Vec<String> {
        let mut losses = vec!["Its releases, variables, git repository and images".to_owned()];
        losses.extend(self.info.routes.iter().map(|route| format!("The route {route}")));
        let volumes = self.info.volumes.iter();
        losses.extend(volumes.map(|it| match it.name.as_str() {
            "" => format!("The volume {} of {}, with its files", it.path, it.job_type),
            name => format!("The shared volume {name}, with its files"),
        }));
        for resource in self.info.resources.iter().filter(|it| it.shared_with.is_empty()) {
            losses.push(match resource.referenced_by.join(", ").as_str() {
                "" => format!("Its {} database, with its data", resource.provider),
                apps => format!(
                    "Its {} database, to which the variables of {apps} refer",
                    resource.provider
                ),
            });
        }
        let dependent = self.info.dependent_routes.iter();
        losses.extend(dependent.map(|it| {
            format!("The domain or service that the route {} of {} needs", it.route, it.app)
        }));
        losses
    }
}

async fn show(page: AppPage) -> View {
    let teams = async { if page.is_admin() { page.api.teams().await.ok() } else { None } };
    let (info, history, teams) =
        tokio::join!(page.api.app_info(&page.app.name), History::load(&page), teams);
    let (info, mut history) = (info?, history?);
    let current = history.release(info.app.release.as_ref()).cloned().unwrap_or_default();
    let mut unapplied = history.take_unapplied().filter(|entry| {
        let saved =
            entry.deployment.as_ref().and_then(|it| history.release(it.new_release.as_ref()));
        saved.is_some_and(|saved| saved.processes != current.processes)
    });
    history::add_details(&page, unapplied.as_mut_slice()).await;
    let scalable = current.processes.iter().filter(|(name, _)| info.processes.contains_key(*name));
    let mut processes: Vec<_> =
        scalable.map(|(name, process)| Process::new(name, process, &current)).collect();
    processes.sort_by_key(|process| process.name != "web");
    let teams = teams
        .into_iter()
        .flatten()
        .filter(|it| it.role >= Role::Admin && it.name != page.app.team_name());
    let teams = teams.map(|team| team.name).collect();
    render(&SettingsPage { page, info, processes, unapplied, teams })
}

type ProcessPath = Path<(String, String)>;

/// An empty field returns to the command of the Procfile or the image.
async fn set_command(
    Api(api): Api,
    Path((app, name)): ProcessPath,
    fields: Fields,
) -> Result<Done> {
    let mut change = RunSettingsChange::default();
    match fields.optional("command") {
        Some(text) => change.set.command = Some(command_text::parse(text)),
        None => change.unset.push(RunSetting::Command),
    }
    let started = api.change_run_settings(&app, &name, &change).await;
    Ok(changed(started.map_err(release::refusal)?.as_ref()))
}

/// Changes the limits whose fields are sent and differ from what the page shows, which may be rounded.
async fn set_limits(Api(api): Api, Path((app, name)): ProcessPath, fields: Fields) -> Result<Done> {
    let app = api.app(&app).await?;
    let current = release::current(&api, &app).await?.processes.remove(&name);
    let (current, mut resources) =
        (current.ok_or(Error::NotFound)?.resources, Resources::default());
    for (kind, _, hint) in LIMITS {
        let field = kind.as_str();
        let Some(text) = fields.optional(field) else { continue };
        let shown = fields.optional(&format!("shown_{field}"));
        if shown == Some(text) {
            continue;
        }
        let limit = parse_limit(&format!("{field}={text}")).map_err(|error| match error {
            LimitError::TooLow { .. } => Error::field(field, "This is too low to start a process."),
            LimitError::Syntax(_) | LimitError::Kind(..) | LimitError::Value { .. } => {
                Error::field(field, format!("This is not a valid limit. {hint}"))
            }
        })?;
        resources.set(kind, Some(limit.value), Some(limit.value));
    }
    if resources.0.iter().all(|(kind, resource)| current.0.get(kind) == Some(resource)) {
        return Ok(changed(None));
    }
    let limits = LimitsChange::from_resources(&resources);
    release::change(&api, &app.name, || api.change_limits(&app.name, &name, &limits)).await
}

fn changed(deployment: Option<&Deployment>) -> Done {
    Done::notice(match deployment {
        None => "Nothing differs from the current release.",
        Some(deployment) if deployment.finished_at.is_some() => "The change was saved.",
        Some(_) => "The deployment of the change has started.",
    })
}

/// An empty field is zero.
fn number<T: std::str::FromStr + Default>(fields: &Fields, name: &str) -> Result<T> {
    fields.optional(name).map_or_else(|| Ok(T::default()), |_| fields.parse(name, "a whole number"))
}

async fn set_check(Api(api): Api, Path((app, name)): ProcessPath, fields: Fields) -> Result<Done> {
    let current = api.process_settings(&app).await?.into_iter().find(|it| it.process_type == name);
    let check = edit_check(current.and_then(|it| it.check).unwrap_or_default(), &fields)?;
    let started = api.set_check(&app, &name, check.as_ref()).await;
    Ok(changed(started.map_err(release::refusal)?.as_ref()))
}

/// `None` if the visitor has cleared the path, which removes the check.
pub fn edit_check(current: HealthCheck, fields: &Fields) -> Result<Option<HealthCheck>> {
    let path = fields.text("path").to_owned();
    if path.is_empty() && !current.path.is_empty() {
        return Ok(None);
    }
    // The other fields need a path, and a check that has none, such as an image's command, must not be removed.
    if !path.starts_with('/') {
        return Err(Error::field("path", "Enter a path that begins with a slash, such as /up."));
    }
    // The form has no fields for the other settings of an HTTP check.
    let kept = if current.kind == "http" { current } else { HealthCheck::default() };
    Ok(Some(HealthCheck {
        path,
        host: fields.text("host").to_owned(),
        expect_text: fields.text("match").to_owned(),
        status: number(fields, "status")?,
        threshold: number(fields, "threshold")?,
        interval: Duration::from_secs(number::<u32>(fields, "interval")?.into()).into(),
        timeout: Duration::from_secs(number::<u32>(fields, "timeout")?.into()).into(),
        ..kept
    }))
}

async fn set_restart_after(
    Api(api): Api,
    Path((app, name)): ProcessPath,
    fields: Fields,
) -> Result<Done> {
    let time = Duration::from_secs(fields.parse::<u32>("seconds", "a number of seconds")?.into());
    controller_api::Release::default()
        .set_restart_after(&name, time)
        .map_err(|it| Error::field("seconds", it.to_string()))?;
    let change = RunSettingsChange { restart_after: Some(time.into()), ..Default::default() };
    let started = api.change_run_settings(&app, &name, &change).await;
    Ok(changed(started.map_err(release::refusal)?.as_ref()))
}

async fn set_stop_timeout(
    Api(api): Api,
    Path((app, name)): ProcessPath,
    fields: Fields,
) -> Result<Done> {
    let timeout =
        Duration::from_secs(fields.parse::<u32>("seconds", "a number of seconds")?.into());
    ProcessType::default()
        .set_stop_timeout(Some(timeout))
        .map_err(|it| Error::field("seconds", it.to_string()))?;
    Ok(changed(
        api.set_stop_timeout(&app, &name, Some(timeout)).await.map_err(release::refusal)?.as_ref(),
    ))
}

async fn set_deployment(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let strategy =
        Strategy::for_apps(fields.text("strategy")).map_err(|it| Error::field("strategy", it))?;
    let positive = |name| fields.parse::<std::num::NonZeroU16>(name, "a number from 1 to 65535");
    let timeout = positive("deploy_timeout")?.get();
    let before = api.app(&app).await?.meta;
    let mut meta = before.clone();
    match fields.optional("batch_size") {
        Some(_) => {
            meta.insert(META_DEPLOY_BATCH_SIZE.to_owned(), positive("batch_size")?.to_string())
        }
        None => meta.remove(META_DEPLOY_BATCH_SIZE),
    };
    let meta = Some(meta).filter(|meta| *meta != before);
    api.update_app(
        &app,
        &AppUpdate { meta, strategy: Some(strategy), deploy_timeout: Some(timeout.into()) },
    )
    .await?;
    Ok(Done::notice("The settings were saved. They apply from the next deployment."))
}

async fn clear_cache(Api(api): Api, Path(app): Path<String>) -> Result<Done> {
    Ok(Done::notice(match api.clear_build_cache(&app).await?.existed {
        true => "The build cache was cleared.",
        false => "The app has no build cache.",
    }))
}

async fn start_maintenance(api: Api, Path(app): Path<String>) -> Result<Done> {
    set_maintenance(api, &app, true).await
}

async fn end_maintenance(api: Api, Path(app): Path<String>) -> Result<Done> {
    set_maintenance(api, &app, false).await
}

async fn set_maintenance(Api(api): Api, app: &str, enabled: bool) -> Result<Done> {
    let state = api.set_maintenance(app, &MaintenanceUpdate { enabled, page: None }).await?;
    let rest = if state.unconfirmed.is_empty() {
        ""
    } else {
        ", but not all routers have confirmed it yet"
    };
    Ok(Done::notice(format!("Maintenance mode is {}{rest}.", if enabled { "on" } else { "off" })))
}

fn with_warnings(text: String, warnings: &[String]) -> Done {
    Done::notice(warnings.iter().fold(text, |text, warning| format!("{text} Note: {warning}.")))
}

async fn rename(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let name = fields.required("name")?;
    create::check_name(name)?;
    let renamed = api.rename_app(&app, name).await.map_err(Error::at("name"))?;
    let text = format!("{} is now called {name}.", renamed.old_name);
    Ok(with_warnings(text, &renamed.warnings).go_to(app_path(name, "/settings")))
}

async fn move_to_team(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let moved = api.move_app(&app, fields.required("team")?).await.map_err(Error::at("team"))?;
    let mut text = format!("The app now belongs to the team {}.", moved.app.team_name());
    if moved.restart.is_some() {
        text += " Its jobs are being restarted in that team's network.";
    }
    if !moved.operations.is_empty() {
        text +=
            " Its databases are being moved off the former team's servers, and get new passwords.";
    }
    Ok(with_warnings(text, &moved.warnings))
}

async fn delete(Api(api): Api, Path(app): Path<String>, fields: Fields) -> Result<Done> {
    let name = api.app(&app).await?.name;
    fields.confirm(&name)?;
    api.delete_app(&app).await?;
    Ok(Done::notice(format!("{name} was deleted.")).go_to("/"))
}
