//! Shows what a rollback would change, from the same plan that the rollback deploys.

use std::collections::BTreeSet;

use axum::extract::Path;
use controller_api::{
    CodeChange, Release, Role, RollbackPreview, Variable, VariableChange, VariableEffect,
};
use kit_http::Json;

use super::Plan;
use crate::apps::releases::description;
use crate::error::Result;
use crate::identity::auth::Caller;
use crate::request::check::single_line;
use crate::state::Controller;
use crate::store;

/// `GET /apps/A/releases/:id/rollback`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path((app, reference)): Path<(String, String)>,
) -> Result<Json<RollbackPreview>> {
    let mut client = controller.client().await?;
    let db = kit_pg::snapshot(&mut client).await?;
    let app = store::apps::find(&db, &app).await?;
    let target = store::releases::find_own(&db, &store::apps::id(&app)?, &reference).await?;
    let plan = Plan::new(&db, &app, target).await?;
    let failure = store::releases::deployment_failure(&db, &plan.target).await?;
    let shows_values = caller.role_on(&app) >= Some(Role::Deployer);
    Ok(Json(RollbackPreview {
        current: plan.current.number,
        target: plan.target.number,
        code: code(&plan.current, &plan.release),
        variables: variables(&plan, shows_values),
        settings: description::settings(&plan.current, &plan.release),
        warning: failure.map(|reason| warning(&plan.target, &reason)),
        token: if shows_values { plan.token()? } else { String::new() },
    }))
}

fn warning(target: &Release, reason: &str) -> String {
    let mut text = format!("{} was never deployed successfully", target.label());
    if !reason.is_empty() {
        text += &format!(" ({})", single_line(reason, description::MAX_LENGTH));
    }
    text + ". A rollback does not run the release command"
}

fn code(old: &Release, new: &Release) -> Option<CodeChange> {
    let name = |release: &Release| {
        if release.artifacts.is_empty() {
            return "no build".to_owned();
        }
        let build = description::build_name(&Release::default(), release);
        let message = release.commit_message().map_or("", String::as_str);
        single_line(format!("{build} {message}").trim_end(), description::MAX_LENGTH)
    };
    let (before, after) = (name(old), name(new));
    let after = if before == after { format!("another build of {after}") } else { after };
    (old.artifacts != new.artifacts).then_some(CodeChange { before, after })
}

fn variables(plan: &Plan, shows_values: bool) -> Vec<VariableChange> {
    let releases = [&plan.current, &plan.target, &plan.release];
    let all: BTreeSet<_> = releases.into_iter().flat_map(Variable::all).map(|(it, _)| it).collect();
    let change = |variable: Variable| {
        let [before, requested, after] = releases.map(|release| variable.get(release));
        let effect = match (before, after) {
            _ if before == after && after == requested => return None,
            (None, None) => VariableEffect::Omitted,
            _ if before == after => VariableEffect::Kept,
            (None, Some(_)) => VariableEffect::Added,
            (Some(_), None) => VariableEffect::Removed,
            (Some(_), Some(_)) => VariableEffect::Changed,
        };
        let is_shown = shows_values && before != after;
        let [before, after] = [before, after].map(|it| it.filter(|_| is_shown).map(str::to_owned));
        let Variable { process_type, name } = variable;
        Some(VariableChange { name, process_type, effect, before, after })
    };
    let mut changes: Vec<_> = all.into_iter().filter_map(change).collect();
    changes.sort_by_key(|change| change.effect);
    changes
}
