//! The databases of an export: one dump for each, and a list with the variables that they had.
//!
//! The default database of an engine is `PROVIDER.dump`, as in the original's archives, which have no list.

use controller_api::Resource;
use controller_api::export::{Database as Entry, RESOURCES, default_dump};
use controller_api::resource_variables::Vars;

use super::Parts;
use crate::connection::{Controller, optional};
use crate::context::Context;
use crate::database::postgres::{Database, run_dump};
use crate::database::resource::{provider_id, required_id};
use crate::database::{ENGINES, Engine, POSTGRES, transfer};
use crate::error::Result;

fn engine_of(provider: &str) -> Option<&'static Engine> {
    ENGINES.into_iter().find(|engine| engine.provider == provider)
}

/// Adds all resources of an app whose variables are `env`. `known` has the variables of the resources whose data is in
/// the archive of another app of the project.
pub(crate) async fn export(
    (controller, app): (&Controller, &str),
    env: &Vars,
    known: &mut Vec<Vars>,
    parts: &mut Parts,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result<()> {
    let mut found = Vec::new();
    for resource in controller.app_resources(app).await? {
        found.push((controller.provider(provider_id(&resource)).await?.name, resource));
    }
    // A default database may be another app's, with copied variables.
    for engine in ENGINES.into_iter().filter(|engine| env.contains_key(engine.marker)) {
        if found.iter().any(|(_, resource)| engine.is_selected(resource, env, None)) {
            continue;
        }
        let all = optional(controller.provider_resources(engine.provider).await)?;
        let shared = all.into_iter().flatten().find(|it| engine.is_selected(it, env, None));
        // PostgreSQL's tools need only the variables.
        let by_variables = (engine.provider == POSTGRES.provider)
            .then(|| Resource { env: engine.own_variables(env), ..Resource::default() });
        found.extend(shared.or(by_variables).map(|it| (engine.provider.to_owned(), it)));
    }
    let mut dumped = Vec::new();
    for (number, (provider, resource)) in found.into_iter().enumerate() {
        if !has_dumps(controller, &provider, &resource).await {
            context.stderr(format!(
                "warning: the data of resource {} is not exported: the {provider} provider offers no dumps. \
                 An imported app uses the same resource",
                required_id(&resource)?
            ))?;
            continue;
        }
        let is_default =
            engine_of(&provider).is_some_and(|it| it.is_selected(&resource, env, None));
        let dump =
            if is_default { default_dump(&provider) } else { format!("resource-{number}.dump") };
        let dump = Some(dump).filter(|_| !known.contains(&resource.env));
        dumped.push((Entry { provider, env: resource.env.clone(), dump }, resource));
    }
    if dumped.is_empty() {
        return Ok(());
    }
    // The list comes first, so that an archive that is cut off between two dumps is detected.
    parts.add_json(RESOURCES, &dumped.iter().map(|(entry, _)| entry).collect::<Vec<_>>())?;
    for (Entry { provider, env, dump }, resource) in dumped {
        let Some(dump) = dump else { continue };
        let file = parts.add(&dump);
        known.push(env.clone());
        if provider == POSTGRES.provider {
            let database = Database::from_vars(controller, app, &env).await?;
            run_dump((controller, app), &database, "custom", Some(file), quiet, context).await?;
        } else {
            let database = (provider.as_str(), required_id(&resource)?);
            transfer::dump(controller, database, Some(&file), quiet, context).await?;
        }
    }
    Ok(())
}

/// The platform's own engines always do, so that their outage fails the export instead of leaving their data out.
async fn has_dumps(controller: &Controller, provider: &str, resource: &Resource) -> bool {
    if engine_of(provider).is_some_and(|engine| resource.env.contains_key(engine.marker)) {
        return true;
    }
    let status = controller.provider_status(provider).await.ok();
    status.and_then(|status| status.description).is_some_and(|description| description.dumps)
}
