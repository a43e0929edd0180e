//! The form that creates or updates a project, from a template or from a compose file.
//!
//! The first submission returns the form with the plan. The second one has the plan's digest, and starts the operation
//! if the plan is still the same. A new project from a built-in template needs no review, unless it is refused. An update
//! starts from the project's stored source, and keeps what the form does not show.

use std::collections::{BTreeMap, BTreeSet};

use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{
    Client, ComposeChangeKind, ComposePlan, ComposeProject, ComposeRequest, ComposeSource, Role,
    Template,
};
use kit_http::routing::{get, post};
use serde::{Deserialize, Serialize};

use super::{gallery, plan};
use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::ui::{self, Command, Field, Form};
use crate::visitor::Api;

/// The field of a template's variable is this prefix and its name.
const VARIABLE: &str = "variable.";
/// The variable that every template has for its first domain.
const DOMAIN: &str = "domain";
/// How many of the files and variables that an update keeps are named.
const MAX_NAMED: usize = 30;

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/new/compose", get(show_compose).merge(post(create_compose)))
        .route("/new/templates/{template}", get(show_template).merge(post(create_template)))
        .route("/projects/{project}/update", get(show_update).merge(post(update)))
}

/// The visitor's input with its plan. It is the page's draft, and never enters a URL.
#[derive(Default, Serialize, Deserialize)]
struct Review {
    values: BTreeMap<String, String>,
    managed: BTreeSet<String>,
    plan: Option<ComposePlan>,
    /// Whether the visitor has confirmed another plan.
    has_changed: bool,
}

#[derive(askama::Template)]
#[template(path = "projects/editor.html")]
struct EditorPage {
    page: Page,
    /// `None` for a new project.
    project: Option<ComposeProject>,
    template: Option<Template>,
    /// The URL of the template's catalog, unless it is built in.
    catalog: String,
    /// The project's latest source, if it is stored.
    stored: Option<ComposeSource>,
    /// The teams in which the visitor may create a project.
    teams: Vec<String>,
    review: Review,
}

impl EditorPage {
    fn title(&self) -> String {
        match (&self.project, &self.template) {
            (Some(project), _) => format!("Update {}", project.name),
            (None, Some(template)) => gallery::title(template).to_owned(),
            (None, None) => "Deploy a compose file".to_owned(),
        }
    }

    fn field(&self, form: &Form<'_>, name: &str, label: &str, initial: &str) -> Field {
        form.field(name, label).value(self.review.values.get(name).map_or(initial, String::as_str))
    }

    /// The field of the compose file or of the env file.
    fn file_field(&self, form: &Form<'_>, name: &str, label: &str) -> Field {
        let stored = self.stored.as_ref().and_then(|source| source.text(path_of(source, name)));
        self.field(form, name, label, stored.unwrap_or_default())
    }

    /// The stored files and variables that the form does not show.
    fn kept(&self) -> String {
        let Some(source) = &self.stored else { return String::new() };
        let shown = [source.compose_path(), source.env_path()];
        let files = source.files.keys().filter(|path| !shown.contains(&path.as_str())).cloned();
        let variables = source.variables.keys().map(|name| format!("${name} (overrides the .env)"));
        Vec::from_iter(files.chain(variables).take(MAX_NAMED)).join(", ")
    }

    /// The fields of the variables with a default, or else of the generated ones.
    fn variables(&self, form: &Form<'_>, are_generated: bool) -> Vec<Field> {
        let all = self.template.iter().flat_map(|template| &template.variables);
        let chosen = all.filter(|(name, it)| *name != DOMAIN && it.is_none() == are_generated);
        let field = |(name, default): (&String, &Option<String>)| {
            let placeholder = match (&self.project, default) {
                (Some(_), _) => "Unchanged",
                (None, Some(default)) => default,
                (None, None) => "Generated",
            };
            self.field(form, &format!("{VARIABLE}{name}"), name, "").placeholder(placeholder)
        };
        chosen.map(field).collect()
    }

    /// The services that are or can be replaced. One that already runs has data, which would not be moved.
    fn offers(&self) -> BTreeSet<String> {
        let mut offers = self.review.managed.clone();
        if let Some(plan) = &self.review.plan {
            let new = plan.services.iter().filter(|it| it.kind == ComposeChangeKind::Create);
            let new = new.map(|change| change.service.clone());
            offers.extend(new.filter(|name| plan.offers.iter().any(|it| it.service == *name)));
        }
        offers
    }

    /// The digest of a plan that can start.
    fn digest(&self) -> Option<&str> {
        let plan = self.review.plan.as_ref().filter(|plan| plan.refusals.is_empty());
        plan.map(|plan| plan.digest.as_str())
    }

    fn button(&self) -> &'static str {
        let needs_review =
            self.project.is_some() || self.template.is_none() || !self.catalog.is_empty();
        if needs_review && self.digest().is_none() { "Review plan" } else { "Deploy" }
    }

    fn command(&self) -> Command {
        let mut command = match &self.template {
            Some(template) => self.page.command("template deploy").arg(&template.name),
            None => self.page.command("compose up"),
        };
        if !self.catalog.is_empty() {
            command = command.words("--catalog").arg(&self.catalog);
        }
        command = command.field("--no-managed", "no_managed", "");
        command = match &self.project {
            Some(project) => command.words("-p").arg(&project.name).field("--pull", "pull", ""),
            None => command.field("-p ", "name", "NAME").field("--team ", "team", ""),
        };
        for (name, default) in self.template.iter().flat_map(|template| &template.variables) {
            let field = format!("{VARIABLE}{name}");
            if name == DOMAIN {
                command = command.field("--domain ", field, "");
            } else if default.is_some() {
                command = command.field(format!("--set {name}="), field, "");
            }
        }
        let managed = |command: Command, name| command.words("--managed").arg(name);
        self.review.managed.iter().fold(command, managed)
    }
}

fn file_text(file: &controller_api::ComposeFile) -> String {
    kit_text::decode_lossy(&file.data)
}

/// The path of the file in the field `compose` or `env`.
fn path_of<'a>(source: &'a ComposeSource, field: &str) -> &'a str {
    if field == "env" { source.env_path() } else { source.compose_path() }
}

/// What a form deploys.
#[derive(Default)]
struct Basis {
    template: Option<Template>,
    catalog: String,
    stored: Option<ComposeSource>,
}

impl Basis {
    async fn for_template(api: &Client, name: &str, catalog: &str) -> Result<Self> {
        let template = match catalog {
            "" => api.templates().await?.into_iter().find(|it| it.name == name),
            url => Some(api.catalog_template(url, name).await?),
        };
        let template = Some(template.ok_or(Error::NotFound)?);
        Ok(Self { template, catalog: catalog.to_owned(), stored: None })
    }

    async fn for_project(api: &Client, project: &ComposeProject) -> Result<Self> {
        let stored = super::stored_source(api, &project.name, None).await?;
        let from_files = stored.as_ref().is_some_and(|source| !source.template);
        let Some(name) = project.template.as_ref().filter(|_| !from_files) else {
            return Ok(Self { stored, ..Self::default() });
        };
        let catalog = stored.as_ref().map_or("", |source| source.catalog.as_str());
        let found = Self::for_template(api, name, catalog).await;
        if !matches!(found, Err(Error::NotFound)) {
            return found;
        }
        // The command line has read it from a catalog that the cluster does not know.
        let files = stored.map(|source| source.files).ok_or_else(|| {
            Error::invalid(format!(
                "The template {name} is not built in. Update the project with `flynn template deploy --catalog`."
            ))
        })?;
        let template = Some(Template { name: name.clone(), files, ..Template::default() });
        Ok(Self { template, ..Self::default() })
    }
}

async fn show(page: Page, project: Option<ComposeProject>, basis: Basis) -> View {
    let teams = super::administered_teams(&page).await?;
    let review = page.draft().and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let Basis { template, catalog, stored } = basis;
    render(&EditorPage { page, project, template, catalog, stored, teams, review })
}

async fn show_compose(page: Page) -> View {
    show(page, None, Basis::default()).await
}

async fn show_template(
    page: Page,
    Path(name): Path<String>,
    Query(selection): Query<gallery::Selection>,
) -> View {
    let basis = Basis::for_template(&page.api, &name, &selection.catalog).await?;
    show(page, None, basis).await
}

async fn show_update(page: Page, Path(name): Path<String>) -> View {
    let project = super::require(&page, &name, Role::Deployer).await?;
    let basis = Basis::for_project(&page.api, &project).await?;
    show(page, Some(project), basis).await
}

async fn create_compose(Api(api): Api, fields: Fields) -> Result<Done> {
    submit(&api, None, Basis::default(), &fields).await
}

async fn create_template(Api(api): Api, Path(name): Path<String>, fields: Fields) -> Result<Done> {
    let basis = Basis::for_template(&api, &name, fields.text("catalog")).await?;
    submit(&api, None, basis, &fields).await
}

async fn update(Api(api): Api, Path(name): Path<String>, fields: Fields) -> Result<Done> {
    let basis = Basis::for_project(&api, &api.compose_project(&name).await?).await?;
    submit(&api, Some(&name), basis, &fields).await
}

fn source(basis: &Basis, fields: &Fields) -> Result<ComposeSource> {
    let mut source = ComposeSource {
        team: fields.text("team").to_owned(),
        managed: fields.all("managed").map(str::to_owned).collect(),
        pull: fields.has("pull"),
        catalog: basis.catalog.clone(),
        // The project remembers its domains itself.
        domains: Vec::new(),
        origin: String::new(),
        ..basis.stored.clone().unwrap_or_default()
    };
    if let Some(template) = &basis.template {
        for name in template.variables.keys() {
            let value = fields.optional(&format!("{VARIABLE}{name}"));
            source.variables.extend(value.map(|value| (name.clone(), value.to_owned())));
        }
        return Ok(template.source(source));
    }
    fields.required("compose")?;
    for field in ["compose", "env"] {
        // Browsers send every line break of a textarea as CRLF.
        let (path, text) =
            (path_of(&source, field).to_owned(), fields.raw(field).replace("\r\n", "\n"));
        source.files.entry(path).or_default().data = text.into_bytes();
    }
    Ok(source)
}

async fn submit(
    api: &Client,
    existing: Option<&str>,
    basis: Basis,
    fields: &Fields,
) -> Result<Done> {
    let name = existing.map_or_else(|| new_name(fields), Ok)?;
    let mut source = source(&basis, fields)?;
    let (managed, Basis { template, catalog, .. }) = (source.managed.clone(), basis);
    if let Some(template) = &template
        && existing.is_none()
        && !fields.has("no_managed")
    {
        api.accept_template_offers(name, template, &mut source).await?;
    }
    let mut request =
        ComposeRequest { overwrite: fields.has("overwrite"), ..ComposeRequest::up(source) };
    let plan = api.plan_compose_for_review(name, &mut request).await?;
    if existing.is_none() && !plan.is_new {
        let message = "A project has this name. Choose another, or update that one under Projects.";
        return Err(Error::field("name", message));
    }
    let confirmed = fields.optional("digest");
    let is_confirmed =
        existing.is_none() && template.is_some() && catalog.is_empty() && plan.consents.is_empty()
            || confirmed == Some(&plan.digest);
    if is_confirmed && plan.refusals.is_empty() {
        request.digest = Some(plan.digest);
        api.start_compose(name, &request).await?;
        return Ok(Done::notice("The deployment has started.").go_to(super::path(name, "")));
    }
    let variables = template.iter().flat_map(|template| template.variables.keys());
    let names = ["name", "team", "compose", "env", "pull", "overwrite", "no_managed"]
        .map(str::to_owned)
        .into_iter();
    let names = names.chain(variables.map(|name| format!("{VARIABLE}{name}")));
    let values = names.map(|name| (name.clone(), fields.raw(&name).to_owned())).collect();
    let review = Review { values, managed, plan: Some(plan), has_changed: confirmed.is_some() };
    serde_json::to_string(&review).map(Done::draft).map_err(|_| Error::Internal)
}

pub(super) fn new_name(fields: &Fields) -> Result<&str> {
    let name = fields.required("name")?;
    let advice = || {
        Error::field("name", "Use lowercase letters and digits, with single dashes between them.")
    };
    (controller_api::valid_app_name(name) == name).then_some(name).ok_or_else(advice)
}
