//! Describes what a former team keeps after an app has left it.

use access::Scope;
use controller_api::{App, ExposedDatabase};
use kit_pg::GenericClient;

use crate::error::Result;
use crate::store;

pub(super) fn of_databases(app: &App, exposed: &[ExposedDatabase]) -> Vec<String> {
    let command = format!("flynn -a {} team move {}", app.name, app.team_name());
    let mut warnings = Vec::new();
    for database in exposed {
        let label = database.label();
        if let Some(team) = &database.server_team {
            warnings.push(format!(
                "the {label} stays on a server of team {team:?}, which can read its log: to move it, run `{command}`"
            ));
        }
        for team in &database.password_teams {
            warnings.push(format!(
                "team {team:?} still knows the passwords of the {label}, including that of any read-only login: to \
                 rotate them, run `{command}`"
            ));
        }
    }
    warnings
}

pub(super) async fn of_app(
    db: &impl GenericClient,
    app: &App,
    old_team: &str,
) -> Result<Vec<String>> {
    let id = store::apps::id(app)?;
    let name = &app.name;
    let mut warnings = Vec::new();
    let has_tokens =
        store::tokens::reaching(db, app).await?.iter().any(|token| token.app.is_some());
    if has_tokens || !store::grants::of_scope(db, &Scope::App(id.clone())).await?.is_empty() {
        warnings.push(format!(
            "roles and tokens on the app itself still apply: review them with `flynn -a {name} access`"
        ));
    }
    let settings = [
        ("cron", !store::schedules::of_app(db, &id).await?.is_empty()),
        ("forge", store::forges::of_app(db, &id).await?.is_some()),
        ("deploy-hook", store::deploy_hooks::of_app(db, &id).await?.is_some()),
        ("build key", store::ssh_keys::deploy_key(db, &id).await?.is_some()),
    ];
    let present = settings.iter().filter(|(_, is_present)| *is_present);
    let commands = Vec::from_iter(present.map(|(noun, _)| format!("`flynn -a {name} {noun}`")));
    if !commands.is_empty() {
        warnings.push(format!(
            "the app keeps what team {old_team:?} has set up: review {}",
            commands.join(", ")
        ));
    }
    if app.release.is_some() {
        warnings.push(format!(
            "team {old_team:?} can still restore the app's earlier backups, and may know the secrets in its variables, \
             files and volumes: change those secrets"
        ));
    }
    Ok(warnings)
}
