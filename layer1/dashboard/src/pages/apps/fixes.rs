//! The action that fixes each kind of failure, and its handler.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use controller_api::{
    AppSetup, Build, BuildKind, Client, ConsentRequired, DatabaseEngine, EnvChange, Failure,
    FailureKind, GitSource, LimitsChange, PROJECT_PATH, ReleaseChange, ResourceKind, Resources,
    parse_limit,
};
use kit_http::routing::post;
use kit_units::format_size;

use super::source::Source;
use super::{app_path, release};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::AppPage;
use crate::ui::{self, Command};
use crate::visitor::Api;

/// The process type whose limits are those of builds.
const BUILD_TYPE: &str = "slugbuilder";
/// How long a build waits for the deployment of its new limit.
const LIMIT_TIMEOUT: Duration = Duration::from_secs(300);
/// Precedes a variable's name in the name of its field.
const VARIABLE: &str = "variable-";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/builds/{id}/again", post(again))
        .route("/apps/{app}/builds/{id}/fix/directory/{index}", post(build_directory))
        .route("/apps/{app}/builds/{id}/fix/{what}", post(fix_build))
        // The overview has a second form for this action, and forms are identified by their path.
        .route("/apps/{app}/fix/redeploy", post(super::deployments::redeploy))
        .route("/apps/{app}/processes/{name}/fix/variables", post(set_variables))
        .route("/apps/{app}/processes/{name}/fix/memory", post(raise_memory))
}

/// A form. Without fields it is submitted by one click, and otherwise it opens as a dialog.
pub(super) struct Fix {
    pub(super) action: String,
    pub(super) label: String,
    /// What the dialog says.
    pub(super) text: &'static str,
    pub(super) fields: Vec<FixField>,
    pub(super) command: Command,
}

pub(super) struct FixField {
    pub(super) name: String,
    pub(super) label: String,
    pub(super) value: String,
}

impl Fix {
    fn new(action: String, label: impl Into<String>, command: Command) -> Self {
        Self { action, label: label.into(), text: "", fields: Vec::new(), command }
    }
}

/// The forms that fix a failure. `build` is absent if jobs have failed without one.
pub(super) fn offer(page: &AppPage, failure: &Failure, build: Option<&Build>) -> Vec<Fix> {
    let build = build.filter(|build| build.artifact.is_none() && !page.app.is_preview());
    let of_build = |what: &str| Some(page.link(format!("/builds/{}/{what}", build?.number)));
    let process = &failure.process_type;
    let of_process = |what| page.link(format!("/processes/{}/fix/{what}", ui::segment(process)));
    let has_source = build.and_then(source_of).is_some();
    let fix = match failure.kind {
        FailureKind::WrongDirectory | FailureKind::ComposeFile => {
            let fix = |(index, directory): (usize, &String)| {
                let verb = if has_source { "Build" } else { "Use" };
                let command = page.command("env set").arg(format!("{PROJECT_PATH}={directory}"));
                let action = of_build(&format!("fix/directory/{index}"))?;
                Some(Fix::new(action, format!("{verb} {}", ui::plain(directory)), command))
            };
            return failure.directories.iter().enumerate().filter_map(fix).collect();
        }
        FailureKind::MissingVariable | FailureKind::WrongPort
            if failure.port.is_some() || !failure.variables.is_empty() =>
        {
            let action = of_build("fix/variables").filter(|_| has_source);
            Some(variables(page, failure, action.unwrap_or_else(|| of_process("variables"))))
        }
        FailureKind::MissingDatabase if page.is_admin() => {
            let provider = &failure.provider;
            let title = DatabaseEngine::find(provider).map_or("a database", |engine| engine.title);
            let alone = || page.link(format!("/data/providers/{}", ui::segment(provider)));
            let action = of_build("fix/database").filter(|_| has_source).unwrap_or_else(alone);
            let command = page.command("resource add").arg(provider);
            Some(Fix::new(action, format!("Add {title}"), command))
        }
        FailureKind::OutOfMemory => {
            Some(limit(page, failure, of_process("memory"), (process, ResourceKind::Memory)))
        }
        FailureKind::BuildOutOfMemory => of_build("fix/memory")
            .map(|action| limit(page, failure, action, (BUILD_TYPE, ResourceKind::Memory))),
        FailureKind::BuildDiskFull => of_build("fix/disk")
            .map(|action| limit(page, failure, action, (BUILD_TYPE, ResourceKind::TempDisk))),
        FailureKind::ConsentRequired => {
            lasting_consent(failure).zip(of_build("fix/consent")).map(|(required, action)| {
                let command = page.command("consent add").arg(required.risk);
                let subject = &required.subject;
                let command = if subject.is_empty() { command } else { command.arg(subject) };
                Fix::new(action, "Accept this risk", command)
            })
        }
        // Another attempt would fail in the same way, so the page links to the source instead.
        FailureKind::RepositoryNotFound
        | FailureKind::BranchNotFound
        | FailureKind::ImageNotPulled
            if failure.step.is_empty() =>
        {
            None
        }
        FailureKind::RepositoryNotFound
        | FailureKind::BranchNotFound
        | FailureKind::ImageNotPulled
        | FailureKind::NotRecognized
        | FailureKind::InvalidSettings
        | FailureKind::DependencyNotFound
        | FailureKind::StaleLockFile
        | FailureKind::BuildError
        | FailureKind::BuildTimeout
        | FailureKind::HostOutOfMemory
        | FailureKind::ReleaseCommand
        | FailureKind::MissingVariable
        | FailureKind::MissingDatabase
        | FailureKind::WrongPort
        | FailureKind::LoopbackOnly
        | FailureKind::CommandNotFound
        | FailureKind::Crash
        | FailureKind::NotStarted
        | FailureKind::Other => build.and_then(|build| retry(page, build)),
    };
    Vec::from_iter(fix)
}

/// The app's code can write a build's report, so the report cannot ask for what other operations rely on.
fn lasting_consent(failure: &Failure) -> Option<&ConsentRequired> {
    failure.consent.as_ref().filter(|required| !required.risk.is_single_use())
}

/// Builds the latest state of the same source.
pub(super) fn retry(page: &AppPage, build: &Build) -> Option<Fix> {
    let option = match source_of(build).filter(|_| !page.app.is_preview())? {
        Source::Git(_) => "--git",
        Source::Image { .. } | Source::Example(_) => "--pull",
    };
    let command = page.command("deploy").words(option).arg(&build.source);
    Some(Fix::new(page.link(format!("/builds/{}/again", build.number)), "Try again", command))
}

pub(super) fn redeploy(page: &AppPage) -> Fix {
    Fix::new(page.link("/fix/redeploy"), "Try again", page.command("redeploy"))
}

fn variables(page: &AppPage, failure: &Failure, action: String) -> Fix {
    let field = |name: &str, value| FixField {
        name: format!("{VARIABLE}{name}"),
        label: ui::plain(name),
        value,
    };
    let mut fields = Vec::from_iter(failure.variables.iter().map(|it| field(it, String::new())));
    fields.extend(failure.port.map(|port| field("PORT", port.to_string())));
    // The values may be secrets, so the command does not follow the fields.
    let command = fields.iter().fold(page.command("env set"), |command, field| {
        let value = if field.value.is_empty() { "VALUE" } else { &field.value };
        command.arg(format!("{}={value}", field.label))
    });
    let label = match (failure.port, fields.as_slice()) {
        (Some(port), _) => format!("Use port {port}"),
        (None, [only]) => format!("Set {}", only.label),
        (None, _) => "Set the variables".to_owned(),
    };
    Fix { text: "The app is then deployed again.", fields, ..Fix::new(action, label, command) }
}

fn limit(
    page: &AppPage,
    failure: &Failure,
    action: String,
    (process, kind): (&str, ResourceKind),
) -> Fix {
    let reached = failure.limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(1 << 30);
    let value = format_size(reached.saturating_mul(2).max(128 << 20));
    let label = match (process == BUILD_TYPE, kind == ResourceKind::Memory) {
        (false, _) => "Memory per job",
        (true, true) => "Memory for builds",
        (true, false) => "Disk space for builds",
    };
    let name = kind.as_str();
    let command = page.command("limit set").arg(process).field(format!("{name}="), name, "SIZE");
    let fields = vec![FixField { name: name.to_owned(), label: label.to_owned(), value }];
    let text = "The app is then deployed with the new limit.";
    Fix { text, fields, ..Fix::new(action, "Raise the limit", command) }
}

/// `None` if the cluster cannot fetch it again.
fn source_of(build: &Build) -> Option<Source> {
    match build.kind {
        _ if build.is_of_push() || build.artifact.is_some() => None,
        BuildKind::Git => Some(Source::Git(GitSource::parse(&build.source))),
        BuildKind::Image => Some(Source::Image { image: build.source.clone(), port: None }),
        BuildKind::Archive => None,
    }
}

/// Applies the setup and builds the same source. Without a source, only the setup is applied.
async fn build_again(api: &Client, app: &str, earlier: &Build, setup: AppSetup) -> Result<Done> {
    let Some(source) = source_of(earlier) else {
        if setup != AppSetup::default() {
            api.set_up_app(app, &setup).await?;
        }
        return Ok(Done::notice("The change is saved. Push or upload the code again to build it."));
    };
    let build = source.deploy(api, app, setup).await?;
    Ok(Done::default().go_to(app_path(app, &format!("/builds/{}", build.number))))
}

async fn again(Api(api): Api, Path((app, id)): Path<(String, String)>) -> Result<Done> {
    let earlier = api.build(&app, &id).await?;
    if earlier.is_of_push() {
        return Err(Error::invalid("Choose Rebuild under Deployments, or push again."));
    }
    if source_of(&earlier).is_none() {
        return Err(Error::invalid("The uploaded source code is not kept. Upload it again."));
    }
    build_again(&api, &app, &earlier, AppSetup::default()).await
}

async fn build_directory(
    Api(api): Api,
    Path((app, id, index)): Path<(String, String, usize)>,
) -> Result<Done> {
    let earlier = api.build(&app, &id).await?;
    let directory = earlier.failure.as_ref().and_then(|failure| failure.directories.get(index));
    let directory = Some(directory.ok_or(Error::NotFound)?.clone());
    build_again(&api, &app, &earlier, AppSetup { directory, ..AppSetup::default() }).await
}

async fn fix_build(
    Api(api): Api,
    Path((app, id, what)): Path<(String, String, String)>,
    fields: Fields,
) -> Result<Done> {
    let (earlier, mut setup) = (api.build(&app, &id).await?, AppSetup::default());
    let failure = earlier.failure.as_ref().ok_or(Error::NotFound)?;
    match what.as_str() {
        "variables" => setup.env = read_variables(&fields)?,
        "database" => setup.databases.push(failure.provider.clone()),
        "consent" => {
            let required = lasting_consent(failure).ok_or(Error::NotFound)?;
            api.add_consent(&app, required.risk, &required.subject).await?;
        }
        "memory" | "disk" => {
            let kind = if what == "disk" { ResourceKind::TempDisk } else { ResourceKind::Memory };
            let limits = read_limit(&fields, kind)?;
            api.change_limits(&app, BUILD_TYPE, &limits).await.map_err(release::refusal)?;
            // A build gets the limits of the release that is current when it starts.
            let deadline = tokio::time::Instant::now() + LIMIT_TIMEOUT;
            api.wait_for_running_deployment(&app, deadline).await?;
        }
        _ => return Err(Error::NotFound),
    }
    build_again(&api, &app, &earlier, setup).await
}

async fn set_variables(
    Api(api): Api,
    Path((app, _)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let change = EnvChange { set: read_variables(&fields)?, ..EnvChange::default() };
    let changed = api.change_env(&app, &change).await.map_err(release::refusal)?;
    Ok(after_change(&api, &app, &changed).await)
}

async fn raise_memory(
    Api(api): Api,
    Path((app, name)): Path<(String, String)>,
    fields: Fields,
) -> Result<Done> {
    let limits = read_limit(&fields, ResourceKind::Memory)?;
    let changed = api.change_limits(&app, &name, &limits).await.map_err(release::refusal)?;
    Ok(after_change(&api, &app, &changed).await)
}

/// An app that has code deploys its kept build only on request.
async fn after_change(api: &Client, app: &str, change: &ReleaseChange) -> Done {
    let is_kept = api.app_source(app).await.ok().flatten().is_some_and(|it| !it.is_deployed);
    let done = release::changed(change);
    if is_kept && change.deployment.next_deployment.is_none() {
        let notice = format!("{} Then choose Redeploy to start the new build.", done.notice);
        return Done::notice(notice).go_to(app_path(app, "/deployments"));
    }
    done.go_to(app_path(app, ""))
}

/// A detected name may be optional, so empty fields are skipped.
fn read_variables(fields: &Fields) -> Result<BTreeMap<String, String>> {
    let names = fields.names().filter_map(|field| Some((field, field.strip_prefix(VARIABLE)?)));
    let values =
        names.filter_map(|(field, name)| Some((name.into(), fields.optional(field)?.into())));
    Some(values.collect::<BTreeMap<_, _>>())
        .filter(|variables| !variables.is_empty())
        .ok_or_else(|| Error::invalid("Enter a value."))
}

fn read_limit(fields: &Fields, kind: ResourceKind) -> Result<LimitsChange> {
    let name = kind.as_str();
    let limit = parse_limit(&format!("{name}={}", fields.required(name)?));
    let limit = limit.map_err(|_| Error::field(name, "Enter a size such as 512MB or 2GB."))?;
    let mut resources = Resources::default();
    resources.set(kind, Some(limit.value), Some(limit.value));
    Ok(LimitsChange::from_resources(&resources))
}
