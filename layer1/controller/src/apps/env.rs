//! Changes an app's variables. Each request creates a release and starts its deployment.

use std::collections::BTreeSet;

use axum::extract::Path;
use controller_api::{
    EnvChange, ProcessEnvChange, Release, ReleaseChange, Variable, managed_variables, references,
};
use kit_http::Json;

use crate::apps::deployments;
use crate::apps::releases::changes::deploy;
use crate::apps::releases::edit::Edit;
use crate::apps::releases::{self, Author, variable_names};
use crate::apps::resources::foreign;
use crate::apps::variables::{self, uses};
use crate::error::{Error, Result};
use crate::identity::auth::Caller;
use crate::request::JsonBody;
use crate::state::Controller;
use crate::store;
use crate::store::change::Change;

/// `PATCH /apps/A/env`
pub(crate) async fn patch(
    controller: Controller,
    caller: Caller,
    Path(app): Path<String>,
    author: Author,
    JsonBody(request): JsonBody<EnvChange>,
) -> Result<Json<ReleaseChange>> {
    let EnvChange { set, references, write_only, mut shared, unset, processes, base } = request;
    let mut scopes = vec![(None, ProcessEnvChange { set, references, write_only, unset })];
    scopes.extend(processes.into_iter().map(|(name, change)| (Some(name), change)));
    if shared.is_empty() && scopes.iter().all(|(_, change)| *change == ProcessEnvChange::default())
    {
        return Err(Error::invalid("the request names no variable: use set, references or unset"));
    }
    let mut client = controller.client().await?;
    let change = Change::begin(&mut client).await?;
    let id = store::apps::find_id(change.tx(), &app).await?;
    let mut edit = Edit::propose(&change, &id).await?;
    deployments::refuse_outdated_base(&edit.app, base.as_deref())?;
    let mut named = Vec::from_iter(shared.keys().map(|name| Variable::new("", name)));
    for (process_type, ProcessEnvChange { set, references, write_only, unset }) in &scopes {
        let names = set.keys().chain(references.keys()).chain(write_only.keys()).chain(unset);
        let process_type = process_type.as_deref().unwrap_or_default();
        named.extend(names.map(|name| Variable::new(process_type, name)));
    }
    let (mut warnings, referred) = (Vec::new(), shared.clone());
    for (process_type, mut scope) in scopes {
        let (app, name) = (&edit.app, process_type.as_deref().unwrap_or_default());
        warnings.extend(Box::pin(foreign::warnings(change.tx(), &caller, &id, &scope)).await?);
        let concealed = variables::write_only::conceal(&change, app, &edit.base, name, &mut scope);
        warnings.extend(concealed.await?);
        if process_type.is_none() {
            let wanted = std::mem::take(&mut shared);
            warnings.extend(uses::apply(&change, &caller, app, wanted, &mut scope).await?);
        }
        warnings.extend(change_variables(&mut edit.release, process_type.as_deref(), scope)?);
    }
    variable_names::check(change.tx(), &id, &edit.release, &edit.base).await?;
    releases::resolve_references(&mut edit.release)?;
    releases::port::reapply(&mut edit, &named);
    warnings.extend(releases::port::warning(&edit.base, &edit.release));
    let attached = store::resources::of_app(change.tx(), &id).await?;
    warnings.extend(managed_variables::warning(&edit.base, &edit.release, &attached));
    let releases = (&edit.base, &edit.release);
    for variable in Box::pin(foreign::find_dead(change.tx(), &caller, &id, releases)).await? {
        // `flynn env shared deploy` would otherwise break an app that the rotation has updated.
        if let Some(name) = referred.get(&variable.name) {
            return Err(Error::invalid(format!(
                "the shared variable {name} has a former password of its database: first set the current URL with \
                 `flynn env shared --team {} set {name}=URL`",
                edit.app.team_name()
            )));
        }
        warnings.push(format!(
            "{variable} does not have its database's current password, so the app cannot log in with it"
        ));
    }
    let part = |release: &Release| Vec::from_iter(named.iter().map(|it| definition(release, it)));
    deploy(change, edit, part, (&caller, &author), warnings).await
}

/// A variable's value, and its template if it is a reference.
fn definition(release: &Release, variable: &Variable) -> [Option<String>; 2] {
    [variable.get(release), references::template(release, variable)].map(|it| it.map(str::to_owned))
}

/// Changes the variables of a process type, or those of the app. Write-only values are already in `set`, as
/// placeholders. Returns warnings.
fn change_variables(
    release: &mut Release,
    process_type: Option<&str>,
    ProcessEnvChange { set, references: templates, unset, .. }: ProcessEnvChange,
) -> Result<Vec<String>> {
    if let Some(name) =
        process_type.filter(|it| it.is_empty() || !release.processes.contains_key(*it))
    {
        let id = release.id.as_ref().map_or("", |id| id.as_str());
        return Err(Error::field("process", format!("{name:?} in release {id} not found")));
    }
    let variable = |name: &str| Variable::new(process_type.unwrap_or_default(), name);
    let is_set = |name: &String| set.contains_key(name) || templates.contains_key(name);
    let mut twice = unset.iter().filter(|name| is_set(name));
    if let Some(name) = twice.next().or_else(|| templates.keys().find(|it| set.contains_key(*it))) {
        return Err(Error::invalid(format!(
            "{} is in more than one of set, references and unset",
            variable(name)
        )));
    }
    if let Some((name, _)) = set.iter().chain(&templates).find(|(_, value)| value.contains('\0')) {
        return Err(Error::invalid(format!("the value of {name:?} contains a NUL character")));
    }
    let (mut warnings, mut seen) = (Vec::new(), BTreeSet::new());
    for variable in unset.iter().filter(|name| seen.insert(*name)).map(|name| variable(name)) {
        if variable.get(release).is_none() {
            warnings.push(not_set(&variable, release));
        }
        variable.set(release, None);
    }
    for (name, value) in set {
        let variable = variable(&name);
        if references::remove(release, &variable).is_some() {
            warnings.push(format!("{variable} was a reference, and now has a fixed value"));
        }
        variable.set(release, Some(value));
    }
    for (name, template) in templates {
        // The name becomes a part of a metadata key, so an old invalid one is not accepted.
        controller_api::check_variable_name(&name).map_err(Error::invalid)?;
        references::set(release, &variable(&name), template);
    }
    Ok(warnings)
}

/// The warning for a variable that cannot be unset, with the place where it is set, if there is one.
fn not_set(Variable { process_type, name }: &Variable, release: &Release) -> String {
    let other = release.processes.iter().find(|(_, process)| process.env.contains_key(name));
    let scope =
        if process_type.is_empty() { String::new() } else { format!(" for {process_type}") };
    let elsewhere = match other {
        _ if release.env.contains_key(name) => {
            "; it is set for the whole app, so omit -t".to_owned()
        }
        Some((kind, _)) => format!("; it is set for {kind}, so use -t {kind}"),
        None => String::new(),
    };
    format!("{name} is not set{scope}{elsewhere}")
}
