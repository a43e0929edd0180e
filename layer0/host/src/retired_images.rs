//! Starts the data of a stopped host with this version's programs, if its own may be too old to run beside them.
//!
//! Stored jobs and the controller's releases name the system images of the version that created them, and an update can
//! only replace those once the platform runs. So the first daemon that finds such data without running jobs records the
//! host's system images as retired, and every job that names a retired image gets the current image of that name. The
//! record is one file, which is written before any job starts. The layer store does not change.
//!
//! The record also has the version of the last daemon, so a later release only has to raise `OLDEST_SUPPORTED`. Releases
//! up to 0.6.0 wrote no record, and all count as too old.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use host_api::{Credential, Job, Mountspec};
use host_image::{Image, ImageError, Images, Layer};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::host::Host;
use crate::supervisor::Supervisor;
use crate::{credential, members};

const FILE: &str = "retired-images.json";
/// The images with components or database drivers. An image must keep its engine's major version in all releases,
/// because it gets the data directories of its predecessors.
const SYSTEM_IMAGES: [&str; 12] = [
    "component",
    "core",
    "dashboard",
    "dockerfile",
    "gitreceive",
    "mariadb",
    "mongodb",
    "postgres",
    "postgres15",
    "redis",
    "registry",
    "stack-build",
];
/// Slugs link to its libraries, so they keep the version that they were built for, unless its layers are lost.
const RUN_IMAGE: &str = "stack-run";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The oldest `MAJOR.MINOR` that may run beside this version, as in `packaging/preinst`.
const OLDEST_SUPPORTED: (u32, u32) = (0, 6);
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a job waits for the import of its image.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Why the data of an earlier version cannot be started.
#[derive(Debug, thiserror::Error)]
pub enum RetireError {
    #[error("cannot access {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("host {ip} still runs version {version}: stop every host before you start one")]
    OldPeer { ip: Ipv4Addr, version: String },
    #[error(
        "this host lacks the current version of the image {0}: run `flynn-host update --this-host`"
    )]
    NotImported(String),
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Record {
    /// The version of the last daemon that ran with this data.
    version: Option<String>,
    retired: Vec<Retired>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Retired {
    /// The IDs of the layers, lowest first. It applies to the jobs whose layers begin with these.
    layers: Vec<String>,
    /// The name of the image that those jobs get.
    image: String,
    method: Method,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Method {
    /// The image takes the place of the layers.
    Replace,
    /// The image has only a program, and goes on top of the layers.
    Overlay,
}

/// Updates the record after a change of version. Must be called before the daemon adopts its jobs.
pub(crate) async fn record(host: &Host) -> Result<(), RetireError> {
    let data_dir = &host.config.data_dir;
    let Record { version, mut retired } = read(data_dir)?;
    if version.as_deref() == Some(VERSION) {
        return Ok(());
    }

    let records = host.jobs.list().await;
    let jobs = Vec::from_iter(records.iter().map(|record| &record.active.job));
    let is_running = |job: &&Job| Supervisor::connect(&host.job_dir(&job.id)).is_ok();
    let is_supported = version.is_some_and(|version| !is_too_old(&version));
    if is_supported || jobs.is_empty() || jobs.iter().any(is_running) {
        // A supported version, a new host, or a rolling update, which must be able to roll back. All work on a full disk.
        if let Err(error) = write(data_dir, &retired) {
            tracing::warn!(%error, "cannot record the daemon's version");
        }
        return Ok(());
    }

    refuse_old_peers(host).await?;
    let is_stored = |layer: &Layer| layer.key().is_ok_and(|key| host.layers.has(&key));
    retired.extend(select(&host.images.all()?, &jobs, is_stored)?);
    tracing::info!(count = retired.len(), "retiring the system images of an earlier version");
    write(data_dir, &retired)
}

fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    let major = numbers.next().flatten();
    let minor = numbers.next().flatten();
    major.zip(minor).is_some_and(|version| version < OLDEST_SUPPORTED)
}

async fn refuse_old_peers(host: &Host) -> Result<(), RetireError> {
    let own = host.settings.now().credential;
    let key = own.as_ref().map_or("", Credential::sent);
    let queries = members::with_subnets(host).into_iter().map(|ip| async move {
        let client = credential::client(&members::url(host, ip), key).ok()?;
        let version = tokio::time::timeout(PEER_TIMEOUT, client.status()).await.ok()?.ok()?.version;
        is_too_old(&version).then_some(RetireError::OldPeer { ip, version })
    });
    let errors = futures_util::future::join_all(queries).await;
    errors.into_iter().flatten().next().map_or(Ok(()), Err)
}

fn select(
    images: &[Image],
    jobs: &[&Job],
    is_stored: impl Fn(&Layer) -> bool,
) -> Result<Vec<Retired>, ImageError> {
    let mut retired = Vec::new();
    for image in images {
        let name = image.name.strip_suffix("-previous").unwrap_or(&image.name);
        if !SYSTEM_IMAGES.contains(&name) && name != RUN_IMAGE {
            continue;
        }
        let layers = image.layers()?;
        if name != RUN_IMAGE || !layers.iter().all(&is_stored) {
            let image = name.to_owned();
            retired.push(Retired { layers: ids(&layers), image, method: Method::Replace });
        }
    }

    // A database server that was not restarted during two updates has an image without a name. So do all jobs of a host
    // that only fetched its layers from other hosts.
    for job in
        jobs.iter().filter(|job| job.partition == "system" || job.database_server().is_some())
    {
        let image = match job.config.args.first().map(String::as_str) {
            Some("/bin/flynn-core") => "core",
            Some("/bin/flynn-component") => "component",
            _ => continue,
        };
        if !job.mountspecs.is_empty() && find(&retired, &job.mountspecs).is_none() {
            let layers = job.mountspecs.iter().map(|spec| spec.id.clone()).collect();
            retired.push(Retired { layers, image: image.to_owned(), method: Method::Overlay });
        }
    }
    Ok(retired)
}

/// The longest match, because the dashboard's image begins with the layer of `component`.
fn find<'a>(retired: &'a [Retired], specs: &[Mountspec]) -> Option<&'a Retired> {
    let matches = |entry: &&Retired| {
        specs.iter().map(|spec| &spec.id).take(entry.layers.len()).eq(&entry.layers)
    };
    retired.iter().filter(matches).max_by_key(|entry| entry.layers.len())
}

/// Gives a job the current image if it names a retired one. Waits for the import of that image.
pub(crate) async fn replace(host: &Host, job: &mut Job) -> Result<(), RetireError> {
    let deadline = Instant::now() + IMPORT_TIMEOUT;
    loop {
        let retired = read(&host.config.data_dir)?.retired;
        let Some(entry) = find(&retired, &job.mountspecs) else { return Ok(()) };
        match current_layers(&retired, &entry.image, &host.images) {
            Ok(layers) => {
                job.mountspecs = apply(entry, &layers, &job.mountspecs);
                return Ok(());
            }
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn current_layers(
    retired: &[Retired],
    name: &str,
    images: &Images,
) -> Result<Vec<Layer>, RetireError> {
    let missing = || RetireError::NotImported(name.to_owned());
    let layers = images.get(name)?.ok_or_else(missing)?.layers()?;
    let current = ids(&layers);
    if retired.iter().any(|entry| entry.layers == current) { Err(missing()) } else { Ok(layers) }
}

fn apply(entry: &Retired, current: &[Layer], specs: &[Mountspec]) -> Vec<Mountspec> {
    let new = current.iter().map(|layer| Mountspec {
        kind: "squashfs".to_owned(),
        id: layer.id.clone(),
        url: layer.url.clone(),
        size: i64::try_from(layer.size).unwrap_or(i64::MAX),
        hashes: layer.hashes.clone(),
        ..Mountspec::default()
    });
    match entry.method {
        Method::Replace => new.chain(specs.iter().skip(entry.layers.len()).cloned()).collect(),
        Method::Overlay => {
            // A restarted job has the program already.
            let below = specs.iter().filter(|spec| current.iter().all(|layer| layer.id != spec.id));
            below.cloned().chain(new).collect()
        }
    }
}

/// Whether a retired image has no replacement yet.
pub fn awaits_import(data_dir: &Path) -> Result<bool, RetireError> {
    let retired = read(data_dir)?.retired;
    let images = Images::open(data_dir.join("images.json"));
    let names = BTreeSet::from_iter(retired.iter().map(|entry| entry.image.as_str()));
    Ok(names.into_iter().any(|name| current_layers(&retired, name, &images).is_err()))
}

/// Takes the images that were just imported from `dir` off the record. They are on it if they were first imported before
/// the daemon's start.
pub fn keep_imported(data_dir: &Path, dir: &Path) -> Result<(), RetireError> {
    let mut retired = read(data_dir)?.retired;
    let count = retired.len();
    for image in Images::open(data_dir.join("images.json")).all()? {
        if dir.join(format!("{}.json", image.name)).exists() {
            let current = ids(&image.layers()?);
            retired.retain(|entry| entry.layers != current);
        }
    }
    if retired.len() == count { Ok(()) } else { write(data_dir, &retired) }
}

fn ids(layers: &[Layer]) -> Vec<String> {
    layers.iter().map(|layer| layer.id.clone()).collect()
}

fn read(data_dir: &Path) -> Result<Record, RetireError> {
    let path = data_dir.join(FILE);
    let parsed = match std::fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(io::Error::from),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Record::default()),
        Err(error) => Err(error),
    };
    parsed.map_err(|source| RetireError::File { path, source })
}

fn write(data_dir: &Path, retired: &[Retired]) -> Result<(), RetireError> {
    let path = data_dir.join(FILE);
    let record = Record { version: Some(VERSION.to_owned()), retired: retired.to_vec() };
    let json = serde_json::to_vec(&record).map_err(io::Error::from);
    let written = json.and_then(|json| kit_atomic_file::replace(&path, &json, 0o644));
    written.map_err(|source| RetireError::File { path, source })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// One layer for each character, which is its content.
    fn layers(contents: &str) -> Vec<Layer> {
        contents.bytes().map(|byte| Layer::of_file(&mut &[byte][..]).unwrap()).collect()
    }

    fn image(name: &str, contents: &str) -> Image {
        Image::of_layers(name, &layers(contents), "http://127.0.0.1:1113")
    }

    fn specs(contents: &str) -> Vec<Mountspec> {
        let spec = |id| Mountspec { id, ..Mountspec::default() };
        ids(&layers(contents)).into_iter().map(spec).collect()
    }

    fn assert_replaced(
        retired: &[Retired],
        job: &str,
        (name, current): (&str, &str),
        expected: &str,
    ) {
        let entry = find(retired, &specs(job)).unwrap();
        assert_eq!(entry.image, name);
        let replaced = apply(entry, &layers(current), &specs(job));
        assert_eq!(
            Vec::from_iter(replaced.into_iter().map(|spec| spec.id)),
            ids(&layers(expected))
        );
    }

    #[test]
    fn every_image_of_the_platform_is_listed() {
        let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../images");
        let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
        for file in files {
            let Some(name) = file.to_str().unwrap().strip_suffix(".toml") else { continue };
            let is_kept = [RUN_IMAGE, "test-apps"].contains(&name);
            assert!(is_kept || SYSTEM_IMAGES.contains(&name), "add {name} to SYSTEM_IMAGES");
        }
    }

    #[test]
    fn the_package_refuses_the_same_versions() {
        let (major, minor) = OLDEST_SUPPORTED;
        let preinst = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/preinst");
        let preinst = std::fs::read_to_string(preinst).unwrap();
        assert!(preinst.contains(&format!("\"$version\" lt '{major}.{minor}.0~'")));

        assert!(is_too_old("0.5.0+20270101"));
        for version in [VERSION, "0.100.0", "1.0.0", "dev"] {
            assert!(!is_too_old(version), "{version}");
        }
    }

    #[test]
    fn system_images_are_replaced_and_other_layers_stay() {
        let old = [
            image("component", "c"),
            image("dashboard", "cd"),
            image("mongodb-previous", "mk"),
            image("stack-run", "sr"),
            image("own", "o"),
        ];
        let retired = select(&old, &[], |_| true).unwrap();

        assert_replaced(&retired, "c", ("component", "C"), "C");
        assert_replaced(&retired, "cd", ("dashboard", "CD"), "CD");
        assert_replaced(&retired, "mkx", ("mongodb", "mNK"), "mNKx");
        for kept in ["srx", "o", "m", "mNK"] {
            assert_eq!(find(&retired, &specs(kept)), None, "{kept}");
        }
    }

    #[test]
    fn the_run_image_is_replaced_if_its_layers_are_lost() {
        let retired = select(&[image("stack-run", "sr")], &[], |_| false).unwrap();
        assert_replaced(&retired, "srx", ("stack-run", "SR"), "SRx");
    }

    #[test]
    fn a_driver_with_an_unnamed_image_gets_the_current_program_once() {
        let job = json!({
            "id": "host1-8c3b1f3e-8d4b-4d7e-9a5c-0c8d5a1e2f30", "partition": "system",
            "config": {"args": ["/bin/flynn-core"]}, "mountspecs": specs("pk"),
        });
        let job: Job = serde_json::from_value(job).unwrap();
        let retired = select(&[], &[&job], |_| true).unwrap();

        assert_replaced(&retired, "pk", ("core", "K"), "pkK");
        assert_replaced(&retired, "pkK", ("core", "K"), "pkK");
    }

    #[test]
    fn an_import_ends_the_wait_even_if_the_image_was_already_current() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = dir.path();
        let images = Images::open(data_dir.join("images.json"));
        images.put(image("core", "k")).unwrap();
        images.put(image("component", "C")).unwrap();
        write(data_dir, &select(&images.all().unwrap(), &[], |_| true).unwrap()).unwrap();
        assert!(awaits_import(data_dir).unwrap());

        images.put(image("core", "K")).unwrap();
        std::fs::write(data_dir.join("component.json"), "").unwrap();
        keep_imported(data_dir, data_dir).unwrap();

        assert!(!awaits_import(data_dir).unwrap());
        assert_replaced(&read(data_dir).unwrap().retired, "k", ("core", "K"), "K");
    }
}
