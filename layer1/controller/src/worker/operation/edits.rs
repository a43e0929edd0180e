//! How operations change the variables of a release: those of the app, and those of its process types.

use controller_api::resource_variables::{self as variables, DATABASE_URL, Vars};
use controller_api::{DatabaseEngine, Release, Resource, references};

fn environments(release: &mut Release) -> impl Iterator<Item = &mut Vars> {
    let of_processes = release.processes.values_mut().map(|process| &mut process.env);
    std::iter::once(&mut release.env).chain(of_processes)
}

/// Adds a resource's variables without displacing the app's `others`. Returns what users need to know about it, and
/// whether that is a warning.
pub(in crate::worker) fn attach(
    release: &mut Release,
    (provider, resource): (&str, &Resource),
    name: Option<String>,
    others: &[Resource],
) -> Option<(String, bool)> {
    let (name, added) = variables::for_app(&release.env, provider, resource, name, others);
    let keys = || added.keys().map(String::as_str);
    let is_replaced = |key: &&str| release.env.get(*key).is_some_and(|old| *old != added[*key]);
    let replaced: Vec<_> = keys().filter(is_replaced).collect();
    let note = if !replaced.is_empty() {
        let (replaced, label) = (replaced.join(", "), release.label());
        Some((format!("Replaced {replaced}. Release {label} has the previous values."), true))
    } else if let (Some(_), Some(id)) = (name, &resource.id) {
        Some((format!("Set {} for resource {id}.", Vec::from_iter(keys()).join(", ")), false))
    } else if resource.env.contains_key(DATABASE_URL) && !added.contains_key(DATABASE_URL) {
        let urls = variables::url_variables(&added, resource).join(", ");
        Some((format!("Set {urls}; {DATABASE_URL} is unchanged."), false))
    } else {
        None
    };
    release.env.extend(added);
    note
}

/// Returns the names of the variables that were unset because they referred to those of the resource.
pub(in crate::worker) fn detach(
    release: &mut Release,
    resource: &Resource,
    attached: &[Resource],
) -> Vec<String> {
    let staying = Vec::from_iter(attached.iter().filter(|it| it.id != resource.id).cloned());
    environments(release).for_each(|env| variables::remove(env, resource, &staying));
    references::unset_dangling(release)
}

/// Sets again what [`detach`] removed from `before` to get `after`, unless it has a new value.
pub(super) fn revert(release: &mut Release, before: &Release, after: &Release) {
    let restore = |current: &mut Vars, before: &Vars, after: &Vars| {
        for (key, value) in before.iter().filter(|(key, _)| !after.contains_key(*key)) {
            current.entry(key.clone()).or_insert_with(|| value.clone());
        }
    };
    restore(&mut release.env, &before.env, &after.env);
    restore(&mut release.meta, &before.meta, &after.meta);
    for (name, process) in &mut release.processes {
        if let Some((before, after)) = before.processes.get(name).zip(after.processes.get(name)) {
            restore(&mut process.env, &before.env, &after.env);
        }
    }
}

/// The variables of the app's default database of an engine, for one that is no longer a resource.
pub(super) fn unrecorded(env: &Vars, provider: &str, new: &Resource) -> Option<Vars> {
    let engine = DatabaseEngine::find(provider).filter(|engine| env.contains_key(engine.marker))?;
    let id = engine.id(env)?;
    let mut own = env.clone();
    own.retain(|key, value| {
        new.env.contains_key(key) && (!value.contains("://") || value.contains(id))
    });
    Some(own).filter(|own| own.len() == new.env.len())
}
