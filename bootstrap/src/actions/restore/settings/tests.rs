//! Settings of system apps on other numbers and kinds of hosts.

use host_api::ResourceKind;
use serde_json::{Value, json};

use super::*;

const GIB: i64 = 1 << 30;

fn spec(app: &str, process: &str) -> ProcessSpec {
    let steps = crate::steps::all().into_iter();
    let mut apps = steps.filter_map(|step| {
        let (Action::RunApp(spec) | Action::DeployApp(spec)) = step.action else { return None };
        Some(spec)
    });
    let processes = apps.find(|spec| spec.name == app).unwrap().processes;
    processes.into_iter().find(|spec| spec.name == process).unwrap()
}

fn old(name: &str, mut fields: Value) -> OldApp {
    fields["id"] = json!(kit_ids::AppId::random());
    fields["env"] = json!({});
    fields["app"]["name"] = json!(name);
    fields["app"]["meta"]["flynn-system-app"] = json!("true");
    serde_json::from_value(fields).unwrap()
}

/// `disks` has the tag of each new host, which has 8 GiB of memory.
fn settings<'a>(old: &'a OldApp, was_singleton: bool, disks: &str) -> Settings<'a> {
    let host = |(number, disk): (usize, &str)| {
        let memory = json!({"total": 8 * GIB, "reserved": 0});
        let resources = json!({"memory": memory, "cpu": memory, "generation": 0});
        let status = json!({
            "id": format!("host{number}"), "tags": {"disk": disk}, "pid": 1, "url": "", "version": "",
            "resources": resources,
        });
        serde_json::from_value(status).unwrap()
    };
    let hosts: Vec<HostStatus> = disks.split(' ').enumerate().map(host).collect();
    let (is_singleton, baseline, warnings) = (hosts.len() == 1, BTreeMap::new(), Vec::new());
    Settings { old, baseline, hosts, was_singleton, is_singleton, warnings }
}

#[test]
fn chosen_counts_are_kept_and_default_ones_follow_the_hosts() {
    for (app, process, count, was_singleton, disks, expected, warnings) in [
        ("controller", "web", 1, true, "a a a", 2, 0),
        ("controller", "web", 2, false, "a", 1, 0),
        ("controller", "web", 2, true, "a", 2, 0),
        ("controller", "web", 4, false, "a a a", 4, 0),
        ("controller", "web", 0, false, "a a a", 2, 0),
        ("controller", "web", 5000, false, "a", 1, 1),
        ("dashboard", "web", 0, true, "a", 0, 0),
        ("postgres", "postgres", 3, false, "a", 1, 0),
        ("postgres", "postgres", 4, false, "a a a a", 4, 0),
        ("postgres", "postgres", 4, false, "a a a", 3, 1),
        ("postgres", "postgres", 2, false, "a a a", 3, 1),
        ("postgres-backup", "backup", 1, true, "a", 0, 0),
        ("mariadb", "mariadb", 1, true, "a", 0, 0),
    ] {
        let meta = json!({controller_api::META_SYSTEM_CONFINED: (app == "dashboard").to_string()});
        let old = old(app, json!({"counts": {process: count}, "app": {"meta": meta}}));
        let (spec, mut settings) = (spec(app, process), settings(&old, was_singleton, disks));
        let fitted = settings.fit(&spec, &mut spec.process.clone());
        let found = (fitted.count.per_formation(settings.is_singleton), settings.warnings.len());
        assert_eq!(found, (expected, warnings), "{app} {process}={count} on {disks}");
    }
}

#[test]
fn tags_are_kept_if_enough_hosts_have_them() {
    for (app, process, disks, hosts) in [
        ("postgres", "postgres", "ssd hdd ssd ssd", Some(3)),
        ("postgres", "postgres", "ssd hdd ssd", None),
        ("mariadb", "mariadb", "ssd hdd ssd", None),
        ("router", "app", "hdd ssd hdd", Some(1)),
        ("controller", "web", "hdd", None),
    ] {
        let meta = json!({controller_api::META_DATABASE: "mariadb"});
        let old = old(app, json!({"tags": {process: {"disk": "ssd"}}, "app": {"meta": meta}}));
        let (spec, mut settings) = (spec(app, process), settings(&old, false, disks));
        let fitted = settings.fit(&spec, &mut spec.process.clone());
        assert_eq!(fitted.hosts.len(), hosts.unwrap_or(settings.hosts.len()), "{app} on {disks}");
        assert_eq!(fitted.tags.is_empty(), hosts.is_none());
        let command = format!("flynn -a {app} scale {process}=COUNT,disk=ssd");
        assert_eq!(settings.warnings.concat().contains(&command), hosts.is_none());
    }
}

#[test]
fn only_changed_limits_replace_the_plan() {
    let spec = spec("postgres", "web");
    // The backup's version planned less scratch space than this one.
    let mut planned = spec.process.clone();
    planned.resources.set(ResourceKind::TempDisk, Some(GIB), Some(GIB));
    for (request, is_kept) in [(2 * GIB, true), (9 * GIB, false)] {
        let mut had =
            ProcessType { resources: with_defaults(planned.resources.clone()), ..planned.clone() };
        had.resources.set(ResourceKind::Memory, Some(request), Some(10 * GIB));
        had.env.insert("DEBUG".to_owned(), "1".to_owned());
        let old = old("postgres", json!({"release": {"processes": {"web": had}}}));
        let (mut settings, mut process) = (settings(&old, true, "a"), spec.process.clone());
        settings.baseline.insert("web".to_owned(), planned.clone());
        settings.fit(&spec, &mut process);
        let mut expected = spec.process.clone();
        expected.env = had.env;
        if is_kept {
            expected.resources.set(ResourceKind::Memory, Some(request), Some(10 * GIB));
        }
        assert_eq!((process, settings.warnings.is_empty()), (expected, is_kept));
    }
}

#[test]
fn everything_that_is_left_out_is_named() {
    let running = |name: &str, mut fields: Value| {
        fields["counts"] = json!({"web": 1});
        (name.to_owned(), old(name, fields))
    };
    let apps = BTreeMap::from([
        running("controller", json!({"tags": {}})),
        running("own", json!({"tags": {}})),
        running("postgres-backup", json!({"tags": {}})),
        running("redis-1", json!({"tags": {}, "app": {"meta": {META_DATABASE_OF: "redis"}}})),
        running("registry", json!({})),
    ]);
    let ssd = json!({"web": {"disk": "ssd"}});
    let tags = json!({"controller": ssd, "redis-1": ssd, "registry": ssd});
    let found = omissions(&apps, &serde_json::from_value(tags).unwrap(), true);
    let expected = [
        "system app own was not started",
        "flynn pg backups enable",
        "flynn -a redis-1 scale",
        "flynn -a registry scale",
        "flynn cluster blobs move",
    ];
    assert_eq!(found.len(), expected.len(), "{found:?}");
    assert!(found.iter().zip(expected).all(|(line, text)| line.contains(text)), "{found:?}");
}

#[test]
fn engines_get_their_added_jobs_back() {
    let meta = json!({controller_api::META_DATABASE: "mariadb"});
    for (had, now, hosts, expected, warns) in [
        (json!({"mariadb": 4, "web": 2}), 3, 4, json!({"mariadb": 4, "web": 2}), false),
        (json!({"mariadb": 4, "web": 1}), 3, 3, json!({}), true),
        (json!({"mariadb": 3, "web": 1}), 1, 1, json!({}), false),
        (json!({"mariadb": 3}), 0, 3, json!({}), false),
    ] {
        let old = old("mariadb", json!({"counts": had, "app": {"meta": meta}}));
        let current = serde_json::from_value(json!({"mariadb": now, "web": 1})).unwrap();
        let mut warnings = Vec::new();
        assert_eq!(json!(engine_counts(&old, &current, hosts, &mut warnings)), expected);
        assert_eq!(!warnings.is_empty(), warns);
    }
}
