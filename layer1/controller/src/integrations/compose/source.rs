//! Turns the files of a request into the project's target: it expands a template, parses the files and plans them.

use std::collections::BTreeMap;

use compose_file::{Diagnostic, File, Snapshot};
use compose_plan::{Database, Desired, Domain, Facts, Finding};
use compose_template::{ROUTE_PASSWORD, TEMPLATE_FILE};
use controller_api::{
    ComposeDomain, ComposeMessage, ComposeOffer, ComposePlan, ComposeServiceKind, ComposeSource,
};
use kit_pg::GenericClient;

use super::MAX_ORIGIN;
use super::project::{Member, Members};
use crate::error::{Error, Result};
use crate::request::check;
use crate::state::Controller;
use crate::store;
use crate::store::compose::{Settings, Target};

/// The cluster's domain in a [`stored_target`].
pub(super) const PLACEHOLDER_DOMAIN: &str = "example.com";
/// The files of one request.
const MAX_FILES: usize = 2000;
/// A project's definition as JSON, in which a file counts for each service that mounts it.
pub(super) const MAX_TARGET_MIB: usize = 8;
/// The options and template variables that a project keeps, as JSON.
const MAX_SETTINGS_KIB: usize = 256;

/// The target, unless the files cannot be read. It is incomplete if the plan has got a refusal.
/// `settings` are updated with the request's. The `named` services need no active profile.
pub(super) async fn target(
    controller: &Controller,
    members: &Members,
    (source, requested): (ComposeSource, compose_plan::Options),
    named: Vec<String>,
    settings: &mut Settings,
    plan: &mut ComposePlan,
) -> Result<Option<Target>> {
    if source.files.len() > MAX_FILES {
        return Err(Error::field("source.files", format!("must have at most {MAX_FILES} entries")));
    }
    let facts = facts(controller, &controller.client().await?, members).await?;
    let (mut stored, mut moved) =
        (stored(members), (std::mem::take(settings), std::mem::take(plan)));
    // The choice of a managed database also holds while the database does not exist, as after a failed operation.
    stored
        .databases
        .extend(members.iter().filter_map(|(name, it)| Some((name.clone(), database(it)?))));
    // Parsing takes as long as its limits allow, which is too long for a thread that serves requests.
    let work = tokio::task::spawn_blocking(move || {
        (evaluate((source, requested), named, &facts, &stored, &mut moved.0, &mut moved.1), moved)
    });
    let (target, moved) = work.await.map_err(|error| Error::internal(&error))?;
    (*settings, *plan) = moved;
    Ok(target)
}

/// The target that a stored source would have in a new project. It is incomplete if the files would be refused.
pub(super) async fn stored_target(
    project: String,
    source: ComposeSource,
    mut settings: Settings,
) -> Result<Option<Target>> {
    let facts = Facts { domain: PLACEHOLDER_DOMAIN.to_owned(), ..Facts::default() };
    let mut plan = ComposePlan { project, ..ComposePlan::default() };
    let work = tokio::task::spawn_blocking(move || {
        let request = (source, compose_plan::Options::default());
        evaluate(request, Vec::new(), &facts, &Desired::default(), &mut settings, &mut plan)
    });
    work.await.map_err(|error| Error::internal(&error))
}

/// What the project has deployed.
pub(super) fn stored(members: &Members) -> Desired {
    let mut stored = Desired::default();
    for (name, member) in members {
        if let Some(database) = database(member) {
            stored.databases.extend(member.database.as_ref().map(|_| (name.clone(), database)));
        } else if let Some(deployed) = &member.state.deployed {
            let mut service = deployed.service.clone();
            service.app.clone_from(&member.app.name);
            stored.services.insert(name.clone(), service);
            stored.order.push(name.clone());
            let volumes = deployed.volumes.clone().into_iter();
            stored.volumes.extend(volumes.filter(|(_, it)| members.contains_key(&it.owner)));
        }
    }
    stored
}

fn database(member: &Member) -> Option<Database> {
    let is_database = member.state.kind == ComposeServiceKind::Database;
    let provider = member.state.provider.clone().filter(|_| is_database)?;
    Some(Database { app: member.app.name.clone(), provider, version: None })
}

async fn facts(
    controller: &Controller,
    db: &impl GenericClient,
    members: &Members,
) -> Result<Facts> {
    let ids = Vec::from_iter(members.values().map(|member| member.id.clone()));
    let mut facts = Facts {
        domain: controller.config().default_route_domain.clone().unwrap_or_default(),
        route_ports: router_api::TCP_PORTS,
        taken_ports: store::compose::taken_ports(db, &ids).await?,
        providers: store::providers::list(db).await?.into_iter().map(|it| it.name).collect(),
        ..Facts::default()
    };
    let volumes = store::volumes::shared_of(db, &ids).await?;
    for (name, member) in members {
        facts.apps.insert(name.clone(), member.app.name.clone());
        if let Some(provider) = member.database.as_ref().and(member.state.provider.clone()) {
            facts.databases.insert(name.clone(), provider);
        }
    }
    // Several apps can have a volume of one name. The one that the project mounts wins, or else the oldest.
    let deployed = Vec::from_iter(members.values().filter_map(|it| it.state.deployed.as_ref()));
    for volume in volumes {
        let owner = members.values().find(|it| volume.app.as_ref() == Some(&it.id));
        let Some(Member { name: owner, .. }) = owner else { continue };
        let mut mounted = deployed.iter().filter_map(|it| it.volumes.get(&volume.name));
        if mounted.any(|it| it.owner == *owner) || !facts.volumes.contains_key(&volume.name) {
            facts.volumes.insert(volume.name, owner.clone());
        }
    }
    // A volume that no job has needed yet keeps its owner too.
    for (name, volume) in deployed.iter().flat_map(|it| &it.volumes) {
        if members.contains_key(&volume.owner) {
            facts.volumes.entry(name.clone()).or_insert_with(|| volume.owner.clone());
        }
    }
    Ok(facts)
}

fn evaluate(
    (source, requested): (ComposeSource, compose_plan::Options),
    named: Vec<String>,
    facts: &Facts,
    stored: &Desired,
    settings: &mut Settings,
    plan: &mut ComposePlan,
) -> Option<Target> {
    if let Err(text) = check_origin(&source, facts, settings, plan) {
        plan.refusals.push(message("", text));
        return None;
    }
    let large = large_directories(&source);
    let mut snapshot = Snapshot { variables: source.variables, ..Snapshot::default() };
    for (path, file) in source.files {
        if file.is_too_large {
            snapshot.too_large.insert(path);
        } else if file.is_directory {
            snapshot.directories.insert(path);
        } else {
            let (bytes, executable, mode) = (file.data, file.is_executable, file.mode);
            snapshot.files.insert(path, File { bytes, executable, mode });
        }
    }
    let mut domains = Vec::new();
    if source.template {
        match expand(&mut snapshot, facts, settings, plan) {
            Ok(of_template) => domains = of_template,
            Err(text) => {
                let file = TEMPLATE_FILE.to_owned();
                plan.refusals.push(ComposeMessage { file, text, ..ComposeMessage::default() });
                return None;
            }
        }
    }
    let options = compose_file::Options {
        files: source.compose_files,
        project_directory: source.project_directory,
        services: named,
        env_files: source.env_files,
        profiles: source.profiles.into_iter().collect(),
        name: Some(plan.project.clone()),
        directory_name: plan.project.clone(),
    };
    let project = match compose_file::load(&snapshot, &options) {
        Ok(project) => project,
        Err(errors) => {
            plan.refusals.extend(errors.0.iter().map(from_diagnostic));
            return None;
        }
    };
    if source.domains.is_empty() {
        let (active, inactive) = (&project.services, &project.disabled_services);
        settings
            .domains
            .retain(|it| active.contains_key(&it.service) || inactive.contains(&it.service));
    } else {
        settings.domains = source.domains;
    }
    domains.extend(settings.domains.iter().cloned());
    let options = compose_plan::Options {
        group: plan.project.clone(),
        managed: source.managed.into_iter().map(|name| (name, true)).collect(),
        domains: domains.iter().map(to_domain).collect(),
        contexts: source.contexts,
        large,
        base_images: source.base_images,
        ..requested
    };
    let planned = compose_plan::plan(&project, &snapshot, &options, facts, stored);
    plan.refusals.extend(planned.refusals.iter().map(from_finding));
    plan.notes.extend(planned.notes.iter().map(from_finding));
    for offer in planned.offers.into_iter().filter(|it| !it.accepted && it.obstacle.is_none()) {
        plan.offers.push(ComposeOffer { service: offer.service, provider: offer.provider });
    }
    let is_known = |name: &String| facts.apps.contains_key(name);
    if !facts.apps.is_empty()
        && !project.services.keys().chain(&project.disabled_services).any(is_known)
    {
        let text = "the files have none of the project's services: if they are of another project with the same \
             name, choose a name with -p";
        plan.notes.push(message("", text));
    }
    let route_password = settings.template_variables.get(ROUTE_PASSWORD);
    let target = Target {
        desired: planned.desired,
        artifacts: BTreeMap::new(),
        inactive: project.disabled_services,
        internal: planned.internal,
        route_password: route_password.filter(|text| source.template && !text.is_empty()).cloned(),
        partial: None,
    };
    if let Some(text) = too_large(&target, settings) {
        plan.refusals.push(message("", text));
        return None;
    }
    Some(target)
}

/// By path: the digest of each directory that is too large for the request, or the reason why it has none.
pub(super) fn large_directories(source: &ComposeSource) -> BTreeMap<String, String> {
    let large = source.files.iter().filter(|(_, file)| file.is_too_large);
    let text = |data: &[u8]| check::single_line(&String::from_utf8_lossy(data), MAX_ORIGIN);
    large.map(|(path, file)| (path.clone(), text(&file.data))).collect()
}

/// A template's name is also the default name of its project, which may be in use. It would replace that project's
/// services and passwords, and mount its volumes.
fn check_origin(
    source: &ComposeSource,
    facts: &Facts,
    settings: &mut Settings,
    plan: &mut ComposePlan,
) -> Result<(), String> {
    let template = source.template.then(|| check::single_line(&source.origin, MAX_ORIGIN));
    if facts.apps.is_empty() {
        settings.template = template;
    } else if template != settings.template {
        let origin = settings.template.as_deref().unwrap_or("compose files");
        let text = format!("the project exists, and was created from {origin}");
        if source.template {
            return Err(format!("{text}: choose another project name with -p"));
        }
        plan.notes.push(message("", format!("{text}: these files replace its services")));
    }
    Ok(())
}

/// Adds a template's files to the snapshot, and returns its domains.
fn expand(
    snapshot: &mut Snapshot,
    facts: &Facts,
    settings: &mut Settings,
    plan: &mut ComposePlan,
) -> Result<Vec<ComposeDomain>, String> {
    let file = snapshot.files.get(TEMPLATE_FILE).ok_or("the file is missing")?;
    let text = &kit_text::decode(&file.bytes).map_err(|error| error.to_string())?;
    let mut overrides = std::mem::take(&mut snapshot.variables);
    overrides.remove(controller_api::REGISTRY_AUTH);
    // A stored value for a variable that a new version lacks must not block the update.
    let names = compose_template::override_names(text).map_err(|error| error.to_string())?;
    for (name, _) in settings.template_overrides.extract_if(.., |name, _| !names.contains(name)) {
        let text = format!("the template no longer has the variable {name}: its value is dropped");
        plan.notes.push(message("", text));
    }
    settings.template_overrides.extend(overrides);
    let default_domain = |service: &str| {
        let app = facts.apps.get(service).cloned();
        let app = app.unwrap_or_else(|| compose_plan::app_name(&plan.project, service));
        format!("{app}.{}", facts.domain)
    };
    let inputs = compose_template::Inputs {
        seed: settings.seed.as_bytes(),
        created_at: settings.seeded_at,
        default_domain: &default_domain,
        overrides: &settings.template_overrides,
    };
    let expansion = compose_template::expand(text, &inputs).map_err(|error| error.to_string())?;
    settings.template_variables = expansion.variables;
    snapshot.files.extend(expansion.files.into_iter().map(|(path, text)| (path, text.into())));
    plan.notes.extend(
        expansion
            .notes
            .into_iter()
            .map(|text| ComposeMessage { file: TEMPLATE_FILE.to_owned(), ..message("", text) }),
    );
    let domains = expansion.domains.into_iter().map(|it| ComposeDomain {
        service: it.service,
        port: Some(it.port),
        domain: it.host + it.path.as_deref().unwrap_or_default(),
        strip_prefix: it.strip_path,
    });
    Ok(domains.collect())
}

fn to_domain(requested: &ComposeDomain) -> Domain {
    let text = requested.domain.trim_end_matches('/');
    let (domain, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let ComposeDomain { service, port, strip_prefix, .. } = requested.clone();
    Domain { service, port, domain: domain.to_owned(), path: path.to_owned(), strip_prefix }
}

fn too_large(target: &Target, settings: &Settings) -> Option<String> {
    if json_size(target) > MAX_TARGET_MIB << 20 {
        return Some(format!(
            "the variables and files of all services are larger than {MAX_TARGET_MIB} MiB: put large files into images"
        ));
    }
    (json_size(settings) > MAX_SETTINGS_KIB << 10).then(|| {
        format!("the domains and template variables are larger than {MAX_SETTINGS_KIB} KiB")
    })
}

fn json_size(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

pub(super) fn message(service: &str, text: impl Into<String>) -> ComposeMessage {
    ComposeMessage { service: service.to_owned(), text: text.into(), ..ComposeMessage::default() }
}

fn from_diagnostic(diagnostic: &Diagnostic) -> ComposeMessage {
    ComposeMessage {
        service: diagnostic.service.clone().unwrap_or_default(),
        file: diagnostic.location.file.to_string(),
        line: diagnostic.location.line,
        text: diagnostic.message.clone(),
    }
}

fn from_finding(finding: &Finding) -> ComposeMessage {
    let Finding { service, file, line, .. } = finding.clone();
    ComposeMessage { service, file, line, text: finding.text() }
}
