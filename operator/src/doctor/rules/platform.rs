//! The platform above discoverd: database, controller, schedulers, routers, their jobs, and app domains.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::discovery::{Quorum, quorum};
use super::jobs::{Type, looping};
use crate::doctor::finding::Finding;
use crate::doctor::report::{ClusterReport, DesiredJobs, JobState, Observation, RouteReport};

/// Maximum number of apps listed in one note.
const NAMED: usize = 5;

pub(super) fn findings(report: &ClusterReport) -> Vec<Finding> {
    let mut all = Vec::new();
    if report.is_layer0() {
        return all;
    }
    all.extend(database(report));
    all.extend(controller(report));
    all.extend(scheduler(report));
    all.extend(router(report));
    all.extend(failing(report));
    let looping = looping(report);
    all.extend(short(report, &looping));
    all.extend(report.platform.routes.iter().filter_map(|route| misdirected(report, route)));
    let loops = |route: &&RouteReport| looping.iter().any(|(app, _)| *app == route.app);
    let routes = report.platform.routes.iter().filter(|route| !loops(route));
    all.extend(routes.filter_map(empty));
    all.extend(idle(&report.platform.routes).filter(|_| !report.platform.is_held));
    all
}

/// Adds the log of the app's job as the next step.
fn suggest_log(report: &ClusterReport, app: &str, found: Finding) -> Finding {
    let jobs = report.responding().filter_map(|(host, _)| report.job_of(host.ip, app));
    let jobs: Vec<_> = jobs.collect();
    let active = jobs.iter().find(|job| job.state == JobState::Active);
    let last = jobs.iter().min_by_key(|job| job.state.ended_ago());
    match active.or(last) {
        Some(job) => found.next(format!("flynn-host log {}", job.id)),
        None => found.next("flynn-host ps -a"),
    }
}

fn with_location(report: &ClusterReport, app: &str, seen: &str) -> String {
    let hosts = report.hosts_running(app);
    if !hosts.is_empty() {
        return format!("{seen}; it runs on {}", hosts.join(", "));
    }
    let silent: Vec<_> = report.hosts.iter().filter(|host| host.response.is_err()).collect();
    let silent: Vec<_> = silent.iter().map(|host| host.name()).collect();
    if silent.is_empty() {
        format!("{seen}; it is not running on any host")
    } else {
        format!(
            "{seen}; it is not running on any reachable host (unreachable: {})",
            silent.join(", ")
        )
    }
}

fn database(report: &ClusterReport) -> Option<Finding> {
    let Observation::Unhealthy(reason) = &report.platform.database else { return None };
    let seen = with_location(report, "postgres", &format!("PostgreSQL is unavailable: {reason}"));
    let found = Finding::critical("database-away", seen)
        .why("the controller rejects changes, pushes and deployments; apps keep running");
    let found = suggest_log(report, "postgres", found);
    let gone = report.hosts_running("postgres").is_empty();
    let silent = report.hosts.iter().find(|host| host.response.is_err()).filter(|_| gone);
    Some(silent.iter().fold(found, |found, host| found.next_on(host.name(), "flynn-host start")))
}

fn controller(report: &ClusterReport) -> Option<Finding> {
    let Observation::Unhealthy(reason) = &report.platform.controller else { return None };
    let seen =
        with_location(report, "controller", &format!("the controller is unavailable: {reason}"));
    let found = Finding::critical("controller-away", seen)
        .why("apps cannot be deployed, scaled or inspected, but keep running");
    Some(suggest_log(report, "controller", found))
}

/// Whether a service that the platform needs has no instance, as far as discoverd knows.
fn missing(report: &ClusterReport, service: &str) -> bool {
    let settled = matches!(quorum(report), Quorum::Held { .. });
    let services = report.platform.services.as_ref().filter(|_| settled);
    services.is_some_and(|services| services.get(service).is_none_or(|count| *count == 0))
}

fn scheduler(report: &ClusterReport) -> Option<Finding> {
    missing(report, "controller-scheduler").then(|| {
        let seen = with_location(report, "scheduler", "no scheduler is registered");
        let found = Finding::critical("scheduler-away", seen)
            .why("jobs of lost hosts are not rescheduled, and nothing can be scaled");
        suggest_log(report, "scheduler", found)
    })
}

fn router(report: &ClusterReport) -> Option<Finding> {
    missing(report, "router-api").then(|| {
        let seen = with_location(report, "router", "no router is registered");
        let found =
            Finding::critical("router-away", seen).why("external requests cannot reach any app");
        suggest_log(report, "router", found)
    })
}

/// Without the controller or its database, all components fail, and those two have their own findings.
fn failing(report: &ClusterReport) -> Vec<Finding> {
    let has_other_cause = database(report).is_some() || controller(report).is_some();
    let finding = |(name, address, failure): &(&str, String, String)| {
        let (app, why) = match *name {
            "scheduler" => {
                ("scheduler", "nothing is deployed or scaled, and jobs are not replaced")
            }
            "router" => ("router", "it serves outdated routes, restrictions and certificates"),
            _ => ("controller", "deployments, scheduled jobs or alerts do not run"),
        };
        let seen = format!("the {name} at {address} {}", kit_terminal::printable_line(failure));
        let found = Finding::critical("component-failing", seen).why(why);
        // Clients of the controller do not get the cause of its internal errors.
        let found = found.next("flynn -a controller log -n 100");
        if app == "controller" { found } else { found.next(format!("flynn -a {app} log -n 100")) }
    };
    report.platform.failing.iter().filter(|_| !has_other_cause).map(finding).collect()
}

/// Process types with fewer jobs than desired.
fn short(report: &ClusterReport, looping: &BTreeSet<Type<'_>>) -> Vec<Finding> {
    let loops =
        |desired: &DesiredJobs| looping.contains(&(desired.app.as_str(), desired.process.as_str()));
    let desired = report
        .platform
        .desired
        .iter()
        .flatten()
        .filter(|desired| desired.system || !loops(desired));
    desired.filter_map(|desired| short_of(report, desired)).collect()
}

fn short_of(report: &ClusterReport, desired: &DesiredJobs) -> Option<Finding> {
    // Only the scheduler knows which hosts have the tags.
    if desired.on_every_host && desired.tagged {
        return None;
    }
    let hosts = report.responding().filter(|(host, _)| host.registered).count();
    let count = if desired.on_every_host { desired.count * hosts } else { desired.count };
    let jobs = report.responding().flat_map(|(_, response)| &response.jobs);
    let running = jobs.filter(|job| {
        job.state == JobState::Active && job.app == desired.app && job.process == desired.process
    });
    let running = running.count();
    let waits = |job: &crate::doctor::report::Waiting| {
        job.app == desired.app && job.process == desired.process
    };
    // Pending jobs have a finding with their reason.
    if running >= count || report.platform.waiting.iter().any(waits) {
        return None;
    }
    let seen =
        format!("{running} of {count} jobs of {} {} are running", desired.app, desired.process);
    let found = match (desired.system, running) {
        (true, 0) => Finding::critical("platform-short", seen),
        (true, _) => Finding::warning("platform-short", seen),
        (false, _) => Finding::warning("app-short", seen),
    };
    let why = "the remaining jobs carry the load; with none left, it is unavailable";
    Some(found.why(why).next(format!("flynn -a {} ps", desired.app)))
}

/// The public addresses of hosts behind NAT, as in most clouds. No interface has them, so they are taken from the
/// controller's domain.
fn nat_addresses(report: &ClusterReport) -> Vec<IpAddr> {
    let is_behind_nat = report.hosts.iter().all(|host| host.ip.is_private());
    let routes = report.platform.routes.iter().filter(|it| is_behind_nat && it.app == "controller");
    let addresses = routes.flat_map(|route| route.addresses.iter().flatten().copied());
    addresses
        .filter(|ip| matches!(ip, IpAddr::V4(ip) if !ip.is_private() && !ip.is_loopback()))
        .collect()
}

/// A domain that resolves to none of the hosts.
fn misdirected(report: &ClusterReport, route: &RouteReport) -> Option<Finding> {
    let hosts: Vec<IpAddr> = report.hosts.iter().map(|host| IpAddr::V4(host.ip)).collect();
    let public = nat_addresses(report);
    let ours = |ip: &IpAddr| ip.is_loopback() || hosts.contains(ip) || public.contains(ip);
    let addresses = route.addresses.as_ref()?;
    if addresses.iter().any(ours) {
        return None;
    }
    let expected = if public.is_empty() { &hosts } else { &public };
    let list: Vec<_> = expected.iter().map(ToString::to_string).collect();
    let records = format!("dig +short {}   # should be {}", route.domain, list.join(", "));
    if addresses.is_empty() {
        let seen = format!("{} has a route, but does not resolve", route.domain);
        let why = "clients cannot reach it by name";
        return Some(Finding::warning("name-nowhere", seen).why(why).next(records));
    }
    let there: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    let seen =
        format!("{} resolves to {}, which is not a cluster host", route.domain, there.join(", "));
    let why = "this is correct only if a load balancer or NAT is in front of the hosts";
    Some(Finding::note("name-elsewhere", seen).why(why).next(records))
}

/// A route whose app should have backends but has none.
fn empty(route: &RouteReport) -> Option<Finding> {
    if route.backends != Some(0) {
        return None;
    }
    let seen = format!("{} routes to an app with no healthy jobs", route.domain);
    let why = "requests for it get 503";
    if route.app.is_empty() {
        return Some(Finding::note("route-empty", seen).why(why).next("flynn route"));
    }
    let found = Finding::warning("route-empty", seen).why(why);
    route
        .desired
        .filter(|desired| *desired > 0)
        .map(|_| found.next(format!("flynn -a {} ps", route.app)))
}

/// One note for all apps that have routes and are scaled to zero, which is usually intentional.
fn idle(routes: &[RouteReport]) -> Option<Finding> {
    let is_idle = |route: &&RouteReport| {
        route.backends == Some(0) && route.desired == Some(0) && !route.app.is_empty()
    };
    let apps: BTreeSet<&str> =
        routes.iter().filter(is_idle).map(|route| route.app.as_str()).collect();
    let first = apps.first()?;
    let names: Vec<&str> = apps.iter().take(NAMED).copied().collect();
    let more = apps.len().saturating_sub(NAMED);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let seen = format!("scaled to zero, with routes: {}{more}", names.join(", "));
    let found = Finding::note("route-empty", seen).why("requests for them get 503");
    Some(found.next(format!("flynn -a {first} scale   # lists its process types")))
}
