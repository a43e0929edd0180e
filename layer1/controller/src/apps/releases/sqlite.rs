//! Keeps the SQLite databases that a build has found on a shared volume, and refuses a build for which that is impossible.

use std::path::Path;

use controller_api::{App, BuildFinding, Release, Risk, UnsafeApp, VolumeReq};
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
/// What builds of version 0.6.0 printed instead.
const WARNING: &str = "without a volume, so each deployment and restart loses its data";

/// Returns a note if the release gets a new volume.
pub(super) async fn keep(
    db: &impl GenericClient,
    app: &App,
    finding: &BuildFinding,
    release: &mut Release,
) -> Result<Option<String>> {
    if is_on_own_volume(finding, release) {
        return Ok(None);
    }
    let is_accepted =
        store::consents::has(db, &store::apps::id(app)?, Risk::TemporarySqlite, "").await?;
    let evidence = &finding.evidence;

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
    for (name, process) in &mut release.processes {
        let has_path = process.volumes.iter().any(|other| other.path == *path);
        if !has_path && !WITHOUT_VOLUMES.contains(&name.as_str()) {
            process.volumes.push(volume.clone());
        }
    }
    let name = &volume.name;
    Ok(is_new.then(|| format!("Keeping the SQLite database ({evidence}) on the volume {name}")))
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

/// Whether the app has chosen a volume for the database. If its path is unknown, any volume may hold it.
fn is_on_own_volume(finding: &BuildFinding, release: &Release) -> bool {
    let mut own = persistent_volumes(release).filter(|volume| !volume.name.starts_with(NAME));
    own.any(|volume| {
        finding.paths.is_empty()
            || finding.paths.iter().any(|path| Path::new(path).starts_with(&volume.path))
    })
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
            "save the database with `flynn -a {name} cp`, push again to get a volume, and copy it back. If its data \
             is temporary, run `flynn -a {name} consent add {risk}`"
        ),
    };
    Ok(unchanged.map(|app| describe(&app.name)).collect())
}
