//! Plans and URLs as lines of text.

use controller_api::{ComposeChangeKind, ComposePlan, ComposeProject};

/// Files and builds can contain escape sequences, which must not reach a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control() || *c == '\t').collect()
}

/// The changes, notes and offers. Refusals are left to [`render_refusals`].
pub fn render_plan(plan: &ComposePlan) -> Vec<String> {
    let new = if plan.is_new { "new " } else { "" };
    let mut lines =
        vec![format!("Plan for the {new}project {} (team {}):", plan.project, plan.team)];
    for change in &plan.services {
        lines.push(format!("  {:9} {}", change.kind.as_str(), change.service));
        lines.extend(change.details.iter().map(|detail| format!("              {detail}")));
    }
    lines.extend(plan.notes.iter().map(|note| format!("note: {note}")));
    for offer in &plan.offers {
        let (service, provider) = (&offer.service, &offer.provider);
        lines.push(format!(
            "note: service {service} can be a managed {provider} database: use --managed {service}"
        ));
    }
    for deletion in plan.deletable.iter().filter(|deletion| !deletion.data.is_empty()) {
        let (service, data) = (&deletion.service, deletion.data.join(", "));
        let mut changes = plan.services.iter().filter(|change| change.service == *service);
        lines.push(if changes.any(|change| change.kind == ComposeChangeKind::Delete) {
            format!("warning: the data of service {service} is deleted: {data}")
        } else {
            format!("note: the data of service {service} is kept: {data}")
        });
    }
    lines.extend(plan.detached.iter().map(|it| format!("warning: {it}")));
    lines.extend(plan.internal_apps().into_iter().map(|app| {
        format!("warning: {app} has only internal networks, but its jobs can reach the internet")
    }));
    lines.iter().map(|line| printable(line)).collect()
}

/// One message with a line for each refusal. None if the operation can start.
pub fn render_refusals(plan: &ComposePlan) -> Option<String> {
    let lines =
        plan.refusals.iter().map(|refusal| format!("\n  {}", printable(&refusal.to_string())));
    let lines: String = lines.collect();
    (!lines.is_empty()).then(|| format!("the project was refused, and nothing was changed:{lines}"))
}

pub fn render_urls(project: &ComposeProject) -> Vec<String> {
    let urls = project.services.iter().flat_map(|it| it.urls.iter().map(|url| (&it.name, url)));
    urls.map(|(service, url)| printable(&format!("{service}: {url}"))).collect()
}
