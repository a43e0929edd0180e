//! Reads an app or project from the controller's tables in a backup. A snapshot has only the rows that
//! `store::subject_records` selects.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, Utc};
use controller_api::{
    App, Artifact, Autoscale, Certificate, Consent, HttpSettings, META_SYSTEM_IMAGE,
    ManagedCertificate, Nanoseconds, NewSchedule, ProcessCounts, ProcessTags, Release, Resource,
    RestoreKind, Risk, Route, RouteKind, SavedVolume, ScalingPolicy, Volume,
};
use kit_backup::Backup;
use kit_ids::ArtifactId;

use super::Step;
use super::dump::{Dump, Row, Rows};
use crate::store::compose::{Definition, SavedService, ServiceState};
use crate::store::restores::plan::{Database, Drain, Plan, SavedApp};
use crate::store::subject_records::OF_APPS;
use crate::worker::runner::Failure;

pub(super) struct Records {
    /// It has no volumes yet, and no database has an entry.
    pub(super) plan: Plan,
    /// The name of the team, and when that team was created.
    pub(super) team: (String, Option<DateTime<Utc>>),
    /// The volumes that the apps had when the backup began.
    pub(super) volumes: Vec<SavedVolume>,
    /// False if the version that wrote the backup read the files of running jobs one by one.
    pub(super) has_snapshots: bool,
    /// The name of the project, if the app that is restored was one of its services.
    pub(super) member_of: Option<String>,
    /// The IDs of that project's apps.
    pub(super) project_apps: BTreeSet<String>,
}

/// `id` is that of an app or of a project's group.
pub(super) fn read(backup: &Backup, kind: RestoreKind, id: &str) -> Step<Records> {
    let domain = backup.addresses().map(|it| it.domain).unwrap_or_default();
    read_dump(&Dump::of_controller(backup)?, domain, kind, id)
}

pub(super) fn read_dump(
    dump: &Dump<'_>,
    domain: String,
    kind: RestoreKind,
    id: &str,
) -> Step<Records> {
    let tables = ["app_resources", "apps", "compose_projects", "compose_services", "groups"];
    let key = if kind == RestoreKind::App { "id" } else { "group_id" };
    let roots = dump.select(&tables, |row| match row.table {
        "app_resources" => true,
        "groups" => kind == RestoreKind::App || row.text("id") == id,
        "compose_services" if kind == RestoreKind::App => row.text("app_id") == id,
        _ => row.text(key) == id,
    })?;
    let missing =
        || Failure::Final(format!("the backup does not contain the {kind}: use another one"));
    let table = if kind == RestoreKind::App { "apps" } else { "groups" };
    let root = roots.of(table).next().ok_or_else(missing)?;
    let member = roots.find("compose_services", "app_id", id);
    let member_of = member.and_then(|it| roots.find("groups", "id", it.text("group_id")));
    let member_of = member_of.map(|group| group.text("name").to_owned());
    let mut project_apps = BTreeSet::new();
    if let Some(group) = member.map(|it| it.text("group_id")) {
        let apps = dump.select(&["apps"], |row| row.text("group_id") == group)?;
        let apps = apps.of("apps").filter(|app| app.text("team") == root.text("team"));
        project_apps.extend(apps.map(|app| app.text("id").to_owned()));
    }
    let service = |app: &Row| {
        roots
            .find("compose_services", "app_id", app.text("id"))
            .filter(|_| kind == RestoreKind::Project)
    };
    let mut apps = roots.with("apps", "team", root.text("team"));
    apps.retain(|app| kind == RestoreKind::App || service(app).is_some());
    let ids = values(apps.iter().copied(), "id");
    let releases = values(apps.iter().copied(), "release_id");
    let links =
        Vec::from_iter(roots.of("app_resources").filter(|it| ids.contains(it.text("app_id"))));
    let resources = values(links.iter().copied(), "resource_id");

    let others = [
        "ownerships",
        "providers",
        "release_artifacts",
        "releases",
        "resources",
        "routes",
        "teams",
    ];
    let rows = dump.select(&[&OF_APPS[..], &others[..]].concat(), |row| match row.table {
        "ownerships" => row.text("object_id") == id,
        "providers" | "teams" => true,
        "release_artifacts" => releases.contains(row.text("release_id")),
        "releases" => releases.contains(row.text("id")),
        "resources" => resources.contains(row.text("id")),
        "routes" => ids.iter().any(|id| row.text("parent_ref") == parent(id)),
        _ => ids.contains(row.text("app_id")),
    })?;
    let mut wanted = values(rows.of("release_artifacts"), "artifact_id");
    wanted.extend(values(rows.of("routes"), "certificate_id"));
    let files =
        dump.select(&["artifacts", "certificates"], |row| wanted.contains(row.text("id")))?;

    let mut plan = Plan { domain, ..Plan::default() };
    let mut images = BTreeMap::new();
    for row in files.of("artifacts") {
        let (old, mut image): (ArtifactId, _) = (row.parsed("id")?, image(row)?);
        // The old record may be deleted at any time. A fragment is ignored when the URI is fetched.
        if !image.meta.contains_key(META_SYSTEM_IMAGE) {
            let new = ArtifactId::random();
            image.uri = format!("{}#{new}", image.uri.split('#').next().unwrap_or_default());
            image.id = Some(new.clone());
            images.insert(old, new);
            plan.images.push(image);
        }
    }
    let renumber = |id: &mut ArtifactId| *id = images.get(id).unwrap_or(id).clone();
    let mut services = BTreeMap::new();
    for row in apps {
        let mut app = read_app(row, &rows, &files)?;
        app.release.iter_mut().flat_map(|it| &mut it.artifacts).for_each(renumber);
        if let Some(service) = service(row) {
            let state: Option<ServiceState> = service.json("state")?;
            let mut state = state.ok_or_else(|| service.invalid("state"))?;
            state.deployed.iter_mut().for_each(|it| renumber(&mut it.artifact));
            (state.built, state.restoring) = (None, None);
            let saved =
                SavedService { app: app.app.name.clone(), names: row.list("short_names"), state };
            services.insert(service.text("name").to_owned(), saved);
            app.service = Some(service.text("name").to_owned());
        }
        plan.apps.push(app);
    }
    if kind == RestoreKind::Project {
        let settings = roots.of("compose_projects").next().ok_or_else(missing)?.json("settings")?;
        let (project, domain) = (root.text("name").to_owned(), plan.domain.clone());
        plan.project = Some(Definition { project, domain, settings, services });
    }
    for row in rows.of("resources") {
        plan.databases.push(database(row, &links, &rows)?);
    }
    let team = rows.find("teams", "name", root.text("team"));
    let team = (root.text("team").to_owned(), team.and_then(|row| time(row.text("created_at"))));
    let mut volumes = Vec::new();
    for app in &plan.apps {
        for row in rows.with("volumes", "app_id", app.id.as_str()) {
            volumes.extend(volume(row, app)?);
        }
    }
    // This table was added in the same version as the snapshots.
    let has_snapshots = rows.of("ownerships").next().is_some();
    Ok(Records { plan, team, volumes, has_snapshots, member_of, project_apps })
}

/// `None` unless a backup includes such a volume.
fn volume(row: &Row, app: &SavedApp) -> Step<Option<SavedVolume>> {
    let is_persistent = (row.text("type"), row.text("state")) == ("data", "created")
        && !row.flag("delete_on_stop")
        && row.get("decommissioned_at").is_none();
    let [name, job_type, path] = ["name", "job_type", "path"].map(|it| row.text(it).to_owned());
    let (id, meta) = (row.maybe("id")?, row.json("meta")?);
    let volume =
        Volume { id, name, job_type, path, meta, app: Some(app.id.clone()), ..Volume::default() };
    let saved = SavedVolume { volume, app_name: app.app.name.clone(), ..SavedVolume::default() };
    Ok(is_persistent.then_some(saved))
}

fn values<'a>(rows: impl Iterator<Item = &'a Row>, column: &str) -> BTreeSet<&'a str> {
    rows.filter_map(|row| row.get(column)).collect()
}

fn parent(app: &str) -> String {
    format!("controller/apps/{app}")
}

fn time(text: &str) -> Option<DateTime<Utc>> {
    Some(DateTime::parse_from_str(text, "%Y-%m-%d %H:%M:%S%.f%#z").ok()?.to_utc())
}

fn read_app(row: &Row, rows: &Rows, files: &Rows) -> Step<SavedApp> {
    let (id, current) = (row.text("id"), row.text("release_id"));
    let own = |table| rows.with(table, "app_id", id).into_iter();
    let app = App {
        meta: row.json("meta")?,
        strategy: row.maybe("strategy")?,
        deploy_timeout: row.parsed("deploy_timeout")?,
        former_names: row.list("former_names"),
        private: row.flag("private"),
        ..App::named(row.text("name"))
    };
    let release = rows.find("releases", "id", current).map(|row| release(row, rows)).transpose()?;
    let (mut processes, mut tags): (ProcessCounts, ProcessTags) =
        (row.json("processes")?, row.json("tags")?);
    // As in `store::desired`, the formation has the counts of the current release's process types.
    processes
        .extend(release.iter().flat_map(|it| it.processes.keys()).map(|name| (name.clone(), 0)));
    if let Some(formation) = own("formations").find(|it| it.text("release_id") == current) {
        processes.extend(formation.json::<ProcessCounts>("processes")?);
        tags.extend(formation.json::<ProcessTags>("tags")?);
    }
    let pair = |row: &Row, key, value| (row.text(key).to_owned(), row.text(value).to_owned());
    let routes = rows.with("routes", "parent_ref", &parent(id)).into_iter();
    let routes = routes.filter(|it| !it.flag("shadowed")).map(|row| route(row, files));
    let schedules = own("schedules")
        .filter(|it| !it.flag("from_app_json"))
        .map(|row| Ok(NewSchedule { paused: row.flag("is_paused"), ..row.json("settings")? }));
    let drains = own("drains").map(|row| {
        let [format, url, ca] = ["format", "url", "ca"].map(|it| row.text(it).to_owned());
        Ok(Drain { format, url, ca, headers: row.json("headers")? })
    });
    Ok(SavedApp {
        id: row.parsed("id")?,
        app,
        service: None,
        release,
        processes,
        tags,
        write_only: own("write_only_values").map(|row| pair(row, "id", "value")).collect(),
        shared: own("shared_variable_uses").map(|row| pair(row, "name", "variable_id")).collect(),
        routes: routes.collect::<Step<_>>()?,
        schedules: schedules.collect::<Step<_>>()?,
        drains: drains.collect::<Step<_>>()?,
        policies: own("scaling_policies").map(policy).collect::<Step<_>>()?,
        maintenance_page: own("maintenance").find_map(|row| row.get("page")).map(str::to_owned),
        is_in_maintenance: own("maintenance").any(|row| row.get("since").is_some()),
        router_log: row.flag("router_log"),
        consents: own("consents").filter_map(lasting_consent).collect(),
    })
}

fn lasting_consent(row: &Row) -> Option<Consent> {
    let risk = row.text("risk").parse::<Risk>().ok().filter(|risk| !risk.is_single_use())?;
    let [subject, author] = ["subject", "author"].map(|column| row.text(column).to_owned());
    Some(Consent { risk, subject, author, created_at: None })
}

fn release(row: &Row, rows: &Rows) -> Step<Release> {
    let mut artifacts = BTreeMap::<u32, ArtifactId>::new();
    for link in rows.with("release_artifacts", "release_id", row.text("id")) {
        artifacts.insert(link.parsed("index")?, link.parsed("artifact_id")?);
    }
    Ok(Release {
        artifacts: artifacts.into_values().collect(),
        env: row.json("env")?,
        meta: row.json("meta")?,
        processes: row.json("processes")?,
        ..Release::default()
    })
}

fn image(row: &Row) -> Step<Artifact> {
    Ok(Artifact {
        kind: row.maybe("type")?,
        uri: row.text("uri").to_owned(),
        meta: row.json("meta")?,
        manifest: row.json("manifest")?,
        hashes: row.json("hashes")?,
        size: row.parsed("size")?,
        layer_url_template: row.text("layer_url_template").to_owned(),
        ..Artifact::default()
    })
}

fn database(row: &Row, links: &[&Row], rows: &Rows) -> Step<Database> {
    let apps = links.iter().filter(|link| link.text("resource_id") == row.text("id"));
    let provider = rows.find("providers", "id", row.text("provider_id"));
    let resource = Resource {
        id: row.maybe("id")?,
        provider: row.maybe("provider_id")?,
        external_id: row.text("external_id").to_owned(),
        env: row.json("env")?,
        apps: apps.map(|link| link.parsed("app_id")).collect::<Step<_>>()?,
        created_at: None,
    };
    let provider = provider.map(|it| it.text("name").to_owned()).unwrap_or_default();
    Ok(Database::new(resource, provider, row.maybe("owner_id")?))
}

fn route(row: &Row, files: &Rows) -> Step<Route> {
    let (service, port) = (row.text("service"), row.parsed("port")?);
    let base = match row.parsed::<RouteKind>("type")? {
        RouteKind::Http => Route::http(row.text("domain"), service),
        RouteKind::Tcp => Route::tcp(port, service),
        RouteKind::Udp => Route::udp(port, service),
    };
    let certificate = files.find("certificates", "id", row.text("certificate_id"));
    let when_set = |column| row.flag(column).then_some(true);
    Ok(Route {
        id: row.maybe("id")?,
        created_at: time(row.text("created_at")).unwrap_or(base.created_at),
        certificate: certificate.map(|it| Certificate::new(it.text("cert"), it.text("key"))),
        managed_certificate: row.flag("replaces_upload").then_some(ManagedCertificate {
            issued: false,
            problem: None,
            next_order: base.created_at,
            challenge: None,
        }),
        path: row.text("path").to_owned(),
        leader: row.flag("leader"),
        sticky: row.flag("sticky"),
        drain_backends: row.flag("drain_backends"),
        disable_keep_alives: row.flag("disable_keep_alives"),
        upgrades: Some(row.list("upgrades")).filter(|names| !names.is_empty()),
        log_requests: when_set("log_requests"),
        strip_prefix: when_set("strip_prefix"),
        compress: when_set("compress"),
        settings: Some(row.json::<HttpSettings>("settings")?).filter(|it| !it.is_default()),
        redirect_to: row.maybe("redirect_to")?,
        rate_limit: row.maybe("rate_limit")?,
        ..base
    })
}

fn policy(row: &Row) -> Step<(String, ScalingPolicy)> {
    let (requests, cpu) = (row.maybe("target_requests")?, row.maybe("target_cpu")?);
    let range = row.maybe::<u32>("min_count")?.zip(row.maybe::<u32>("max_count")?);
    let policy = ScalingPolicy {
        sleep_after: row.maybe::<i64>("sleep_after")?.map(Nanoseconds),
        autoscale: range.map(|(min, max)| Autoscale { min, max, requests, cpu }),
    };
    Ok((row.text("type").to_owned(), policy))
}
