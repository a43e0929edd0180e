//! An app's variables. Stored values enter the page only on request, and edits are deployed together after a review.

pub(crate) mod draft;
mod immediate;
pub(crate) mod notes;

use std::collections::BTreeSet;

use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Response};
use controller_api::{
    BuildVariables, Client, EnvChange, Release, Role, SharedVariableUse, SourceKind,
    check_variable_name, env_file, managed_variables, references, write_only,
};
use http::header::CONTENT_DISPOSITION;
use kit_http::routing::{get, post};

use self::draft::{Draft, Edits, Key};
use self::notes::Note;
pub(super) use self::notes::visible;
use super::history::{self, Entry, History};
use super::release;
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{AppPage, View, render};
use crate::ui::{self, Badge, Command, Tone};

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/apps/{app}/environment", get(show))
        .route("/apps/{app}/environment/value", get(value))
        .route("/apps/{app}/environment/export", post(export))
        .route("/apps/{app}/environment/set", post(set))
        .route("/apps/{app}/environment/import", post(import))
        .route("/apps/{app}/environment/edit", post(edit))
        .route("/apps/{app}/environment/deploy", post(deploy))
        .merge(immediate::routes())
}

struct Row {
    key: Key,
    /// The key as a query, which identifies the row in requests.
    query: String,
    /// The value in the draft.
    new_value: Option<String>,
    is_stored: bool,
    is_edited: bool,
    /// Whether it belongs to an attached database.
    is_managed: bool,
    /// Whether it gets its value from other variables.
    is_reference: bool,
    /// Whether its stored value is or includes a write-only one.
    is_write_only: bool,
    /// The shared variable that it refers to.
    shared: Option<String>,
    badge: Option<Badge>,
    notes: Vec<Note>,
}

/// Variables that are probably used at build time, and have changed since the current build.
struct Outdated {
    names: Vec<String>,
    source: SourceKind,
}

#[derive(Template)]
#[template(path = "apps/environment.html")]
struct EnvironmentPage {
    page: AppPage,
    current: Release,
    rows: Vec<Row>,
    draft: Draft,
    conflicts: BTreeSet<Key>,
    /// About the managed variables that the draft changes.
    warning: Option<String>,
    /// The latest deployment, if it changes variables and has not succeeded.
    unapplied: Option<Entry>,
    /// `None` if it is unknown.
    jobs_up: Option<u32>,
    build_variables: BuildVariables,
    outdated: Option<Outdated>,
    /// The variables that lack the current value of their shared variable.
    stale: Vec<SharedVariableUse>,
}

impl EnvironmentPage {
    fn current_id(&self) -> String {
        id(&self.current)
    }

    fn edited(&self) -> Vec<&Row> {
        self.rows.iter().filter(|row| row.is_edited).collect()
    }

    fn group(&self, is_managed: bool) -> Vec<&Row> {
        self.rows.iter().filter(|row| row.is_managed == is_managed).collect()
    }

    fn edits_build_variables(&self) -> bool {
        let is_for_builds =
            |key: &Key| key.process.is_empty() && self.build_variables.contains(&key.name);
        !self.current.artifacts.is_empty() && self.draft.edits.keys().any(is_for_builds)
    }

    /// Identifies the draft in the browser's storage.
    fn storage_key(&self) -> String {
        let app = self.page.app.id.as_ref().map_or("", |id| id.as_str());
        format!("draft {app} {}", self.page.who.name)
    }

    /// Whether the page follows an action, after which a missing draft was deployed or discarded, not lost.
    fn is_settled(&self) -> bool {
        self.page.draft().is_some() || self.page.notice.is_some()
    }

    fn summary(&self) -> String {
        let label = self.current.label();
        match self.jobs_up {
            _ if self.current.id.is_none() => {
                "The first release will get these variables.".to_owned()
            }
            Some(0) => {
                format!("Saved in {label}. No job is running; jobs get them when they start.")
            }
            Some(_) | None => format!("From the current release, {label}."),
        }
    }

    fn stale_command(&self) -> Command {
        let start = self.page.command("env set --shared");
        self.stale
            .iter()
            .fold(start, |command, it| command.arg(format!("{}={}", it.name, it.shared)))
    }

    fn command(&self) -> Command {
        let mut edits: Vec<_> = self
            .draft
            .edits
            .iter()
            .map(|(key, value)| {
                let words = match value {
                    None => "env unset",
                    Some(_) if self.draft.references.contains(key) => "env set --reference",
                    Some(_) => "env set",
                };
                ((&key.process, value.is_none(), words), &key.name)
            })
            .collect();
        edits.sort();
        let mut command = Command::new("flynn");
        for (at, group) in edits.chunk_by(|a, b| a.0 == b.0).enumerate() {
            let (process, is_removal, words) = group[0].0;
            command =
                command.words(if at == 0 { "-a" } else { "&& flynn -a" }).arg(&self.page.app.name);
            command = command.words(words);
            if !process.is_empty() {
                command = command.words("-t").arg(process);
            }
            let suffix = if is_removal { "" } else { "=VALUE" };
            command = group
                .iter()
                .fold(command, |command, (_, name)| command.arg(format!("{name}{suffix}")));
        }
        command
    }
}

fn id(release: &Release) -> String {
    release.id.as_ref().map(ToString::to_string).unwrap_or_default()
}

async fn show(page: AppPage) -> View {
    let (api, app) = (&page.api, &page.app);
    let (current, history, status, attached, source, uses) = tokio::join!(
        release::current(api, app),
        History::load(&page),
        api.app_status(&app.name),
        api.app_resources(&app.name),
        api.app_source(&app.name),
        api.shared_env_uses(&app.name)
    );
    let (current, mut history, attached, uses) = (current?, history?, attached?, uses?);
    let posted = page.draft().or_else(|| Some(page.failure()?.fields.raw("draft")));
    let posted = posted.filter(|_| page.can_deploy());
    let draft =
        posted.and_then(|text| Draft::decode(text).ok()).filter(|draft| !draft.edits.is_empty());
    let mut draft = draft.unwrap_or_else(|| Draft { base: id(&current), ..Draft::default() });
    let conflicts = conflicts(api, &app.name, &draft, &current).await?;
    if conflicts.is_empty() {
        // Further edits are made in view of this release.
        draft.base = id(&current);
    }

    let build_variables = BuildVariables::load(api, &current).await;
    let names = built_release(&history, &current).map(|it| build_variables.changed(it, &current));
    let names = names.filter(|it| !it.is_empty() && !history.entries.iter().any(Entry::is_busy));
    let outdated = names.zip(source.ok().flatten());
    let outdated = outdated.map(|(names, source)| Outdated { names, source: source.kind });
    let mut unapplied = history.take_unapplied();
    let deployment = unapplied.as_ref().and_then(|entry| entry.deployment.as_ref());
    let saved = deployment.and_then(|it| history.release(it.new_release.as_ref()));
    let pending = saved.map(|saved| draft::difference(&current, saved)).unwrap_or_default();
    // Viewers get no values, so they cannot tell whether a deployment changes one.
    unapplied.take_if(|entry| pending.is_empty() && (page.can_deploy() || entry.build.is_some()));
    history::add_details(&page, unapplied.as_mut_slice()).await;

    let mut keys: BTreeSet<_> = draft::variables(&current).into_keys().collect();
    keys.extend(draft.edits.keys().cloned());
    keys.extend(pending.keys().filter(|_| unapplied.as_ref().is_some_and(Entry::is_busy)).cloned());
    let managed = managed_variables::managed(&current, &attached);
    let preview = draft.preview(&current);
    let warning = managed_variables::warning(&current, &preview, &attached);
    let row = |key: Key| {
        let (edit, is_stored) = (draft.get(&key), key.value_in(&current).is_some());
        let badge = match (edit, unapplied.as_ref().filter(|_| pending.contains_key(&key))) {
            _ if conflicts.contains(&key) => Some(Tone::Danger.badge("Conflict")),
            (Some(None), _) => Some(Tone::Danger.badge("Removed")),
            (Some(Some(_)), _) if is_stored => Some(Tone::Warning.badge("Changed")),
            (Some(Some(_)), _) => Some(Tone::Success.badge("New")),
            (None, Some(entry)) if entry.is_busy() => Some(Tone::Busy.badge("Deploying")),
            (None, Some(entry)) => Some(Tone::Warning.badge(format!("Differs in {}", entry.label))),
            (None, None) => None,
        };
        let query =
            format!("name={}&process={}", ui::segment(&key.name), ui::segment(&key.process));
        let literal = edit.flatten().filter(|_| !draft.references.contains(&key));
        let mut notes = literal.map(|it| notes::of_value(&key, it, &preview)).unwrap_or_default();
        notes.extend(notes::of_port(&key, &preview, edit.is_some()));
        Row {
            notes,
            query,
            new_value: edit.flatten().map(str::to_owned),
            is_stored,
            is_edited: edit.is_some(),
            is_managed: managed.contains(&key.variable()),
            is_reference: references::template(&current, &key.variable()).is_some(),
            is_write_only: key.value_in(&current).is_some_and(write_only::has_placeholder),
            shared: uses
                .iter()
                .find(|it| key.process.is_empty() && it.name == key.name)
                .map(|it| it.shared.clone()),
            badge,
            key,
        }
    };
    let rows = keys.into_iter().map(row).collect();
    let jobs_up = status.ok().map(|status| status.jobs.up);
    let is_deploying = unapplied.as_ref().is_some_and(Entry::is_busy);
    let stale = uses.into_iter().filter(|it| it.outdated && !is_deploying).collect();
    render(&EnvironmentPage {
        page,
        current,
        rows,
        draft,
        conflicts,
        warning,
        unapplied,
        jobs_up,
        build_variables,
        outdated,
        stale,
    })
}

/// The release whose variables the current code was built with. Building again can yield the same image.
fn built_release<'a>(history: &'a History, current: &Release) -> Option<&'a Release> {
    let has_same_code = |release: &&Release| {
        !current.artifacts.is_empty()
            && release.artifacts == current.artifacts
            && release.number <= current.number
    };
    let builds = history.entries.iter().filter_map(|entry| entry.build.as_ref());
    let mut built = builds.filter_map(|build| history.release(build.release.as_ref()));
    let first = history.releases.values().filter(has_same_code).min_by_key(|it| it.number);
    built.find(has_same_code).or(first)
}

async fn conflicts(
    api: &Client,
    app: &str,
    draft: &Draft,
    current: &Release,
) -> Result<BTreeSet<Key>> {
    let base = match draft.base.as_str() {
        base if base == id(current) => return Ok(BTreeSet::new()),
        "" => Some(Release::default()),
        base => match api.app_release_by(app, base).await {
            Err(error) if error.is_not_found() => None,
            found => Some(found?),
        },
    };
    Ok(draft.conflicts(base.as_ref(), current))
}

/// One value as plain text. The controller would give a viewer an empty one.
async fn value(page: AppPage, Query(key): Query<Key>) -> Result<String> {
    page.require(Role::Deployer)?;
    let current = release::current(&page.api, &page.app).await?;
    key.value_in(&current).map(str::to_owned).ok_or(Error::NotFound)
}

/// The variables that a process type gets, or those of all types, as `flynn env` prints them.
async fn export(page: AppPage, fields: Fields) -> Result<Response> {
    page.require(Role::Deployer)?;
    let Release { mut env, mut processes, .. } = release::current(&page.api, &page.app).await?;
    if let Some(name) = fields.optional("process") {
        let missing = || Error::field("process", "The app no longer has this process type.");
        env.extend(processes.remove(name).ok_or_else(missing)?.env);
    }
    let lines = env.iter().map(|(name, value)| env_file::line(&ui::plain(name), value));
    let disposition = format!("attachment; filename=\"{}.env\"", ui::segment(&page.app.name));
    Ok(([(CONTENT_DISPOSITION, disposition)], lines.collect::<String>()).into_response())
}

/// Adds edits to the form's draft, and shows the page with it.
async fn stage(page: &AppPage, fields: &Fields, edits: Edits) -> Result<Done> {
    draft::check_count(edits.len())?;
    let mut draft = Draft::decode(fields.raw("draft"))?;
    let current = release::current(&page.api, &page.app).await?;
    if let Some((key, _)) =
        edits.iter().find(|(_, value)| value.as_ref().is_some_and(|it| it.contains('\0')))
    {
        return Err(Error::invalid(format!("The value of {} contains a NUL character.", key.name)));
    }
    let had_edits = !draft.edits.is_empty();
    edits.into_iter().for_each(|(key, value)| draft.edit(&current, key, value));
    if draft.edits.is_empty() && !had_edits {
        return Ok(Done::notice("Nothing differs from the current release."));
    }
    let text = draft.encode();
    draft::check_count(draft.edits.len())?;
    draft::check_size(&text)?;
    Ok(Done::draft(text))
}

async fn set(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    let key = Key {
        name: fields.required("name")?.to_owned(),
        process: fields.raw("process").to_owned(),
    };
    check_variable_name(&key.name).map_err(|reason| Error::field("name", reason))?;
    stage(&page, &fields, [(key, Some(draft::unix_lines(fields.raw("value"))))].into()).await
}

async fn import(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    draft::check_size(fields.raw("file"))?;
    let pairs = env_file::parse(fields.raw("file"))
        .map_err(|error| Error::field("file", error.to_string()))?;
    if pairs.is_empty() {
        return Err(Error::field("file", "Enter at least one line of the form NAME=VALUE."));
    }
    let edits =
        pairs.into_iter().map(|(name, value)| (Key { name, process: String::new() }, Some(value)));
    stage(&page, &fields, edits.collect()).await
}

/// The buttons that change only the draft: `remove`, `undo`, `trim`, `reference`, `restore` and `discard`. With
/// `resume`, the browser brings back a draft that it has kept.
async fn edit(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    let key = |query: &str| serde_urlencoded::from_str::<Key>(query).map_err(|_| Error::NotFound);
    if let Some(query) = fields.optional("remove") {
        stage(&page, &fields, [(key(query)?, None)].into()).await
    } else if let Some(query) = fields.optional("undo") {
        let mut draft = Draft::decode(fields.raw("draft"))?;
        draft.undo(&key(query)?);
        Ok(Done::draft(draft.encode()))
    } else if let Some(query) = fields.optional("trim") {
        let (draft, key) = (Draft::decode(fields.raw("draft"))?, key(query)?);
        let value = draft.get(&key).flatten().ok_or(Error::NotFound)?.trim().to_owned();
        stage(&page, &fields, [(key, Some(value))].into()).await
    } else if let Some(query) = fields.optional("reference") {
        let mut draft = Draft::decode(fields.raw("draft"))?;
        draft.references.insert(key(query)?);
        Ok(Done::draft(draft.encode()))
    } else if fields.has("resume") {
        let mut draft = Draft::decode(fields.raw("draft"))?;
        let current = release::current(&page.api, &page.app).await?;
        draft.edits.retain(|key, value| key.value_in(&current) != value.as_deref());
        Ok(Done::draft(draft.encode()))
    } else if let Some(label) = fields.optional("restore") {
        let failed = page.api.app_release_by(&page.app.name, label).await?;
        let current = release::current(&page.api, &page.app).await?;
        let mut edits = draft::difference(&current, &failed);
        // The value of a reference follows the variables that it refers to.
        edits.retain(|key, _| {
            [&current, &failed].iter().any(|it| references::template(it, &key.variable()).is_none())
        });
        stage(&page, &fields, edits).await
    } else {
        Ok(Done::notice("The changes were discarded."))
    }
}

async fn deploy(page: AppPage, fields: Fields) -> Result<Done> {
    page.require(Role::Deployer)?;
    let (draft, api, app) = (Draft::decode(fields.raw("draft"))?, &page.api, &page.app);
    let current = release::current(api, app).await?;
    // The consent names the release whose values the visitor has agreed to overwrite.
    let may_overwrite = fields.optional("overwrite").is_some_and(|release| release == id(&current));
    if !may_overwrite && !conflicts(api, &app.name, &draft, &current).await?.is_empty() {
        return Err(Error::invalid(
            "Nothing was deployed, because somebody else has changed some of these variables.",
        ));
    }
    let change = draft.into_change(&current)?;
    if change == EnvChange::default() {
        return Ok(Done::notice("The current release already has these values."));
    }
    // The check for conflicts holds only while this release is current.
    let change = EnvChange { base: Some(id(&current)), ..change };
    release::change(api, &app.name, || api.change_env(&app.name, &change)).await
}
