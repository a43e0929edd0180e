//! Which services run once, and the order in which services are deployed.

use std::collections::BTreeSet;

use compose_file::Condition as Written;

use crate::{Condition, Context, Dependency, Desired, managed, names};

/// Words in the names of services that exit when their work is done.
const TASK_WORDS: [&str; 14] = [
    "bootstrap",
    "createbucket",
    "createbuckets",
    "init",
    "initdb",
    "initializer",
    "migrate",
    "migration",
    "migrations",
    "migrator",
    "permissions",
    "seed",
    "seeder",
    "setup",
];
/// Words in the names of services that keep running without a port.
const DAEMON_WORDS: [&str; 9] =
    ["beat", "celery", "consumer", "cron", "queue", "scheduler", "server", "sidekiq", "worker"];
/// Words in the names and images of proxies, which usually resolve their upstreams only when they start.
const PROXY_WORDS: [&str; 5] = ["haproxy", "nginx", "openresty", "proxy", "varnish"];

pub(crate) fn assign(context: &Context<'_>, desired: &mut Desired) {
    let services = &context.project.services;
    for (name, planned) in &mut desired.services {
        let service = &services[name];
        planned.once = planned.replicas > 0 && runs_once(context, service);
        if planned.once && planned.replicas > 1 {
            planned.replicas = 1;
            let message = "a service that runs once has one job";
            context.findings.key(service, "deploy.replicas").note(message);
        }
    }
    for (name, service) in services {
        for (target, written) in &service.depends_on {
            let Some(other) = desired.services.get(target) else { continue };
            let place = context.findings.at(name, &written.location, "depends_on");
            let is_unchecked =
                services[target].healthcheck.as_ref().is_some_and(|check| check.disabled);
            let condition = match written.condition {
                _ if other.replicas == 0 => {
                    place.note(format!("does not wait for {target}, which has no replicas"));
                    continue;
                }
                _ if other.once => Condition::Completed,
                Written::Started => Condition::Started,
                Written::Healthy if !is_unchecked => Condition::Healthy,
                Written::Healthy => {
                    let message = format!("{target} never becomes healthy: its check is disabled");
                    place.refuse(message, "use the condition service_started");
                    continue;
                }
                Written::CompletedSuccessfully => {
                    let message = format!("{target} never completes: it has `once: false`");
                    place.refuse(message, "remove that, or use another condition");
                    continue;
                }
            };
            // Every job has a new address, unlike most containers that Docker creates again.
            let restart = written.restart || (!other.once && is_proxy(service));
            let dependency = Dependency { condition, required: written.required, restart };
            if let Some(planned) = desired.services.get_mut(name) {
                planned.depends_on.insert(target.clone(), dependency);
            }
        }
    }
    desired.order = sort(context);
}

fn is_proxy(service: &compose_file::Service) -> bool {
    let texts = [Some(&service.name), service.image.as_ref()].into_iter().flatten();
    texts.map(|text| text.to_ascii_lowercase()).any(|text| {
        text.split(|letter: char| !letter.is_ascii_alphanumeric())
            .any(|word| PROXY_WORDS.contains(&word))
    })
}

/// Sorts the services by their dependencies, and otherwise by name.
fn sort(context: &Context<'_>) -> Vec<String> {
    let services = &context.project.services;
    let mut pending: BTreeSet<&String> = services.keys().collect();
    let mut order = Vec::new();
    while let Some(&first) = pending.first() {
        let is_ready =
            |name: &&String| services[*name].depends_on.keys().all(|it| !pending.contains(it));
        let next = pending.iter().copied().find(is_ready).unwrap_or_else(|| {
            let place = context.findings.key(&services[first], "depends_on");
            place.refuse("the dependencies form a cycle", "remove one of them");
            first
        });
        pending.remove(next);
        order.push(next.clone());
    }
    order
}

/// Compose has no key for this. A wrong guess fails the operation either way: a task that is run as a service exits,
/// and a service that is run as a task never does. So a guess needs several signs, and is reported.
fn runs_once(context: &Context<'_>, service: &compose_file::Service) -> bool {
    let (extension, place) =
        (&context.extensions[service.name.as_str()], context.findings.key(service, "restart"));
    let is_awaited = |condition| {
        let mut others = context.project.services.values();
        others
            .any(|it| it.depends_on.get(&service.name).is_some_and(|it| it.condition == condition))
    };
    let policy = service.restart_condition.as_deref().or(service.restart.as_deref());
    let restarts_always = matches!(policy, Some("always" | "unless-stopped" | "any"));
    let never_restarts = matches!(policy, Some("no" | "none"));
    let stated = extension.once.or(is_awaited(Written::CompletedSuccessfully).then_some(true));
    let once = stated.unwrap_or_else(|| {
        let name = service.name.to_ascii_lowercase();
        let has_word = |list: &[&str]| names::words(&name).any(|word| list.contains(&word));
        let has_command = service.command.is_some() || service.entrypoint.is_some();
        let is_script = never_restarts && has_command && !managed::is_database_image(service);
        let is_task = (has_word(&TASK_WORDS) || is_script) && !has_word(&DAEMON_WORDS);
        let serves = !service.ports.is_empty()
            || !service.expose.is_empty()
            || !extension.domains.is_empty()
            || !extension.ports.is_empty()
            || context.options.domains.iter().any(|domain| domain.service == service.name)
            || is_awaited(Written::Healthy);
        is_task && !serves && !restarts_always
    });
    if once && stated.is_none() {
        place.note("it runs once and must exit; if it keeps running, add `x-flynn: {once: false}`");
    } else if once && policy.is_some() && !never_restarts {
        place.note("it runs once and is not restarted; if it fails, deploy the project again");
    } else if stated.is_none() && policy.is_some() && !restarts_always {
        place
            .note("it is restarted whenever it exits; to run it once, add `x-flynn: {once: true}`");
    }
    once
}
