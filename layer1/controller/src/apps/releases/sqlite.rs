//! Keeps the SQLite databases that a build has found on a shared volume, and refuses a build for which that is impossible.

use std::path::Path;

use controller_api::{
    App, Artifact, BuildFinding, META_FINDINGS, Release, Risk, UnsafeApp, VolumeReq,
};
use kit_pg::GenericClient;

use crate::apps::consent;
use crate::error::Result;
use crate::store;

/// The start of the names of the volumes that are added here.
const NAME: &str = "flynn-sqlite";
/// Where slugs expect their volume. `buildpacks/lib/keep_sqlite.py` links their databases to files in it.
const DIRECTORY: &str = "/var/lib/sqlite";
/// The process types of one-off jobs and builds. One-off jobs get the shared volumes of all other types.
const WITHOUT_VOLUMES: [&str; 2] = ["release", "slugbuilder"];
/// The variables and URL schemes with which an app has a database server.
const SERVER_VARIABLES: [&str; 6] =
    ["DATABASE_HOST", "DB_HOST", "MYSQL_HOST", "PGHOST", "POSTGRES_HOST", "TURSO_DATABASE_URL"];
const SERVER_SCHEMES: [&str; 10] = [
    "postgres",
    "postgresql",
    "mysql",
    "mysql2",
    "mariadb",
    "trilogy",
    "mssql",
    "sqlserver",
    "libsql",
    "mongodb",
];
/// What builds of version 0.6.0 printed instead.
const WARNING: &str = "without a volume, so each deployment and restart loses its data";

/// Returns a note if the release gets a new volume.
pub(super) async fn keep(
    db: &impl GenericClient,
    app: &App,
    finding: &BuildFinding,
    release: &mut Release,
) -> Result<Option<String>> {
    let is_accepted =
        store::consents::has(db, &store::apps::id(app)?, Risk::TemporarySqlite, "").await?;
    let evidence = &finding.evidence;

    let own = own_volumes(finding, release);
    if let Some(first) = own.first() {
        // Any process type may open the database. Among volumes at several paths, an unknown one cannot be located.
        let is_located =
            !finding.paths.is_empty() || own.iter().all(|volume| volume.path == first.path);
        let shared = own.iter().find(|volume| volume.is_shared() && !volume.read_only);
        if let Some(volume) = shared.filter(|_| is_located && !is_accepted) {
            let path = Path::new(&volume.path);
            mount_where_missing(release, volume, |other| {
                other.starts_with(path) || path.starts_with(other)
            });
        }
        return Ok(None);
    }

    let Some(path) = &finding.volume else {
        // A preview is temporary itself, and does not get the volumes that commands have added to its parent.
        if is_accepted || app.is_preview() {
            return Ok(None);
        }
        let text = format!(
            "the app uses SQLite ({evidence}), and every deployment and restart would delete its data. Add a volume \
             with `flynn -a {} volume add web:/data` and keep the database in that directory, or use PostgreSQL",
            app.name
        );
        return Err(consent::refusal(app, Risk::TemporarySqlite, "", &text));
    };

    // Consent does not take away a volume that has data, and a new process type must see the same files.
    let mounted = persistent_volumes(release).find(|volume| volume.path == *path).cloned();
    let is_new = mounted.is_none();
    let volume = mounted.unwrap_or_else(|| new_volume(path));
    if (is_new && is_accepted) || !volume.is_shared() {
        return Ok(None);
    }
    mount_where_missing(release, &volume, |other| other == Path::new(path));
    let name = &volume.name;
    Ok(is_new.then(|| format!("Keeping the SQLite database ({evidence}) on the volume {name}")))
}

/// Refuses a build that would leave the kept databases behind, and open empty ones in their place.
pub(super) async fn check_links(
    db: &impl GenericClient,
    app: &App,
    findings: &[BuildFinding],
    release: &Release,
) -> Result<()> {
    let risk = Risk::TemporarySqlite;
    let is_mounted = persistent_volumes(release).any(|volume| volume.name == NAME);
    let is_linked = findings.iter().any(|finding| finding.volume.as_deref() == Some(DIRECTORY));
    if !is_mounted || is_linked || has_server(release) || app.is_preview() {
        return Ok(());
    }
    if store::consents::has(db, &store::apps::id(app)?, risk, "").await? {
        return Ok(());
    }
    let text = format!(
        "the volume {NAME} has the app's SQLite database, but this build does not find its path, so the app would \
         start without its data. Open the database at a constant path again, unless the app no longer needs that file"
    );
    Err(consent::refusal(app, risk, "", &text))
}

/// Refuses a release of the current build in which a process type has lost the volume that keeps a database.
pub(super) async fn check_removal(
    db: &impl GenericClient,
    app: &App,
    current: &Release,
    release: &Release,
) -> Result<()> {
    let risk = Risk::TemporarySqlite;
    let has_same_volumes = current.volume_names().eq(release.volume_names());
    if has_same_volumes || has_server(release) || app.is_preview() {
        return Ok(());
    }
    let Some(artifact) = last_artifact(db, current).await? else { return Ok(()) };

    let findings = BuildFinding::from_build(current, &artifact);
    let lost = findings.iter().filter(|finding| finding.risk == risk).find_map(|finding| {
        lost_volume(finding, current, release).map(|name| (name, &finding.evidence))
    });
    let Some((name, evidence)) = lost else { return Ok(()) };
    if store::consents::has(db, &store::apps::id(app)?, risk, "").await? {
        return Ok(());
    }
    let text = format!(
        "the volume {name} keeps the app's SQLite database ({evidence}), and without it every deployment and restart \
         would delete the data. Keep the volume, or move the app to PostgreSQL first"
    );
    Err(consent::refusal(app, risk, "", &text))
}

/// Refuses a rollback to a release that would open a temporary database in place of the kept one. Mounting the volume
/// would not help, because the links to it are part of a slug.
pub(super) async fn check_rollback(
    db: &impl GenericClient,
    app: &App,
    current: &Release,
    target: &Release,
) -> Result<()> {
    let risk = Risk::TemporarySqlite;
    let returns_to_server = has_server(target) && !has_server(current);
    if returns_to_server || app.is_preview() {
        return Ok(());
    }
    let Some(running) = last_artifact(db, current).await? else { return Ok(()) };
    let findings = BuildFinding::from_build(current, &running);
    let lost = findings.iter().filter(|finding| finding.risk == risk).find_map(|finding| {
        lost_volume(finding, current, target).map(|name| (name, &finding.evidence))
    });
    let Some((name, evidence)) = lost else { return Ok(()) };

    let Some(earlier) = last_artifact(db, target).await? else { return Ok(()) };
    // Builds of 0.6.0 and earlier have recorded no findings.
    let is_unchecked = target.is_slug() && !earlier.meta.contains_key(META_FINDINGS);
    let uses_sqlite =
        BuildFinding::from_build(target, &earlier).iter().any(|finding| finding.risk == risk);
    if !(is_unchecked || uses_sqlite)
        || store::consents::has(db, &store::apps::id(app)?, risk, "").await?
    {
        return Ok(());
    }
    let text = format!(
        "the volume {name} keeps the app's SQLite database ({evidence}), but {} does not use it, so the app would start \
         without its data, and every restart would delete what it writes. Push that release's code again instead",
        target.label()
    );
    Err(consent::refusal(app, risk, "", &text))
}

/// Whether a push has added the volume for the links in a slug.
pub(super) fn is_linked(volume: &VolumeReq) -> bool {
    volume.name.starts_with(NAME) && volume.path == DIRECTORY
}

/// The slug or the image that a release's build has created.
async fn last_artifact(db: &impl GenericClient, release: &Release) -> Result<Option<Artifact>> {
    let Some(id) = &release.id else { return Ok(None) };
    Ok(store::artifacts::of_release(db, id.as_str()).await?.pop())
}

/// A volume that keeps the database in `current`, if its process type has none that does in `release`.
fn lost_volume(finding: &BuildFinding, current: &Release, release: &Release) -> Option<String> {
    let keeps = |volume: &VolumeReq| {
        let is_linked = finding.volume.as_ref() == Some(&volume.path);
        !volume.delete_on_stop && (is_linked || is_own_volume(finding, volume))
    };
    current.processes.iter().find_map(|(name, process)| {
        let volume = process.volumes.iter().find(|volume| keeps(volume))?;
        let is_kept = release.processes.get(name)?.volumes.iter().any(keeps);
        (!is_kept).then(|| format!("{name}:{}", volume.path))
    })
}

/// Agrees with `has_server` in `buildpacks/lib/find_sqlite.py`.
fn has_server(release: &Release) -> bool {
    release.env.iter().any(|(name, value)| {
        let scheme = value.trim_start_matches("jdbc:").split_once("://").map_or("", |url| url.0);
        let engine = scheme.split_once('+').map_or(scheme, |parts| parts.0);
        SERVER_VARIABLES.contains(&name.as_str()) || SERVER_SCHEMES.contains(&engine)
    })
}

/// Adds the volume to each process type that has none at a path that `conflicts`.
fn mount_where_missing(
    release: &mut Release,
    volume: &VolumeReq,
    conflicts: impl Fn(&Path) -> bool,
) {
    for (name, process) in &mut release.processes {
        let has_path = process.volumes.iter().any(|other| conflicts(Path::new(&other.path)));
        if !has_path && !WITHOUT_VOLUMES.contains(&name.as_str()) {
            process.volumes.push(volume.clone());
        }
    }
}

fn new_volume(path: &str) -> VolumeReq {
    let suffix = if path == DIRECTORY { "" } else { path };
    let suffix = suffix.replace(|char: char| !char.is_ascii_alphanumeric(), "-");
    VolumeReq {
        path: path.to_owned(),
        name: format!("{NAME}{suffix:.100}"),
        ..VolumeReq::default()
    }
}

fn persistent_volumes(release: &Release) -> impl Iterator<Item = &VolumeReq> {
    let volumes = release.processes.values().flat_map(|process| &process.volumes);
    volumes.filter(|volume| !volume.delete_on_stop)
}

fn own_volumes(finding: &BuildFinding, release: &Release) -> Vec<VolumeReq> {
    persistent_volumes(release).filter(|volume| is_own_volume(finding, volume)).cloned().collect()
}

/// Whether the app has chosen the volume for the database. If its path is unknown, any volume may hold it.
fn is_own_volume(finding: &BuildFinding, volume: &VolumeReq) -> bool {
    let has_path = finding.paths.iter().any(|path| Path::new(path).starts_with(&volume.path));
    !volume.name.starts_with(NAME) && (has_path || finding.paths.is_empty())
}

/// The apps whose build has warned that they lose their data, and that have got no volume or consent since.
pub(crate) async fn unsafe_apps(db: &impl GenericClient) -> Result<Vec<UnsafeApp>> {
    let risk = Risk::TemporarySqlite;
    let mut warned = store::build_warnings::running_with(db, &[WARNING], risk).await?;
    warned.retain(|app| !app.is_accepted);
    let ids = warned.iter().flat_map(|app| [app.built.as_str(), app.current.as_str()]);
    let releases = store::releases::find_all(db, &Vec::from_iter(ids)).await?;
    let count_volumes =
        |id: &String| releases.get(id).map_or(0, |release| persistent_volumes(release).count());

    let unchanged =
        warned.iter().filter(|app| count_volumes(&app.current) <= count_volumes(&app.built));
    let describe = |name: &str| UnsafeApp {
        app: name.to_owned(),
        problem: "every deployment and restart deletes its SQLite database".to_owned(),
        fix: format!(
            "save the database with `flynn -a {name} cp web:/app/NAME saved.db`, and NAME-wal as saved.db-wal if it exists. \
             Push again to get a volume, and copy the files to web:{DIRECTORY}/. Load them into web:{DIRECTORY}/NAME with \
             `flynn -a {name} exec web /usr/bin/python3 -c \"from sqlite3 import connect; \
             connect('{DIRECTORY}/saved.db').backup(connect('{DIRECTORY}/NAME'))\"`. If its data \
             is temporary, run `flynn -a {name} consent add {risk}`"
        ),
    };
    Ok(unchanged.map(|app| describe(&app.name)).collect())
}
