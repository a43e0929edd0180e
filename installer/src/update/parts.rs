//! Decides which packages of layers a host needs, and adds them to the installed version (docs/adr/0080-packages.md).

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use host_api::Architecture;
use operator::{OPTIONAL_PARTS, OtherHosts, format_error, hinted, stdout};

use super::dpkg::{self, Package};
use super::plan::Pending;
use super::release::{DOWNLOADS, is_continuation, lock_downloads};
use super::source::{Download, Source};
use crate::start;

/// The part that every cluster has.
const REQUIRED: &str = "build";

fn package_of(part: &str) -> String {
    format!("flynn-{part}")
}

/// The packages of `parts` that have some of these layers, which `lacks` selects. A layer's directory is its package.
fn select<'a>(
    layers: &'a str,
    parts: &BTreeSet<&str>,
    lacks: impl Fn(&Path) -> bool,
) -> Vec<&'a str> {
    let layers = layers.lines().map(Path::new).filter(|layer| lacks(layer));
    let packages = layers.filter_map(|layer| layer.parent()?.file_name()?.to_str());
    let mut packages: BTreeSet<_> = packages.collect();
    packages.retain(|package| parts.iter().any(|part| package_of(part) == *package));
    packages.into_iter().collect()
}

/// The parts of a cluster, from the names of this host's images and of the other hosts'.
fn cluster_parts(
    own: &BTreeSet<String>,
    others: &BTreeSet<String>,
    is_installed: impl Fn(&str) -> bool,
) -> BTreeSet<&'static str> {
    let mut parts = BTreeSet::from(OPTIONAL_PARTS);
    // Up to 0.5.0, `flynn` and `flynn-build` had all parts, and the clients had no image of their own.
    if !parts.iter().any(|part| own.contains(*part) && !is_installed(part)) {
        parts.retain(|part| own.contains(*part) || others.contains(*part) || is_installed(part));
    }
    parts.insert(REQUIRED);
    parts
}

/// Those optional parts among `parts` whose image one of the hosts lacks.
fn lacked_by<'a>(hosts: &[BTreeSet<String>], parts: &BTreeSet<&'a str>) -> BTreeSet<&'a str> {
    let optional = parts.iter().copied().filter(|part| *part != REQUIRED);
    optional.filter(|part| hosts.iter().any(|images| !images.contains(*part))).collect()
}

/// The packages with those of `layers` that the cluster uses and this host lacks; with `all`, also those that it has.
/// Without `is_local`, also the parts that another host lacks; with it, the other hosts may be unavailable.
pub(super) async fn needed(layers: &str, all: bool, is_local: bool) -> anyhow::Result<Vec<&str>> {
    let client = start::client()?;
    let own = client.images().await.context("cannot list this host's images")?;
    let others = match OtherHosts::images(&client).await {
        Err(_) if is_local => Vec::new(),
        others => others?,
    };
    let is_installed = |part: &str| dpkg::version_of(&package_of(part)).is_some();
    let elsewhere = others.iter().flatten().cloned().collect();
    let parts = cluster_parts(&own.into_keys().collect(), &elsewhere, is_installed);
    let mut packages = BTreeSet::from_iter(select(layers, &parts, |layer| all || !layer.exists()));
    if !is_local {
        packages.extend(select(layers, &lacked_by(&others, &parts), |_| true));
    }
    Ok(Vec::from_iter(packages))
}

pub(super) fn fetch(download: &Download, names: &[&str]) -> anyhow::Result<Vec<Package>> {
    download.fetch(names)?.iter().map(|file| Package::open(file)).collect()
}

/// The packages of these parts that are missing or outdated for the installed programs.
pub(crate) fn missing(parts: &[&str]) -> Vec<String> {
    let layers = dpkg::installed_layers();
    let packages = select(&layers, &parts.iter().copied().collect(), |layer| !layer.exists());
    packages.into_iter().map(str::to_owned).collect()
}

/// Fails unless the layers that every platform needs are installed.
pub(crate) fn require_base() -> anyhow::Result<()> {
    let Some(package) = missing(&[REQUIRED]).pop() else { return Ok(()) };
    let file =
        Architecture::NATIVE.package_file(&package, &dpkg::installed_version().unwrap_or_default());
    let message = format!("the system images are incomplete without this version of {package}");
    Err(hinted(message, format!("run `apt install ./{file}`")))
}

/// Installs optional parts, also if this host has them: others may not.
pub(super) async fn add(parts: &[String], is_local: bool, data_dir: &Path) -> anyhow::Result<()> {
    let mut packages = BTreeSet::from_iter(missing(&[REQUIRED]));
    packages.extend(parts.iter().map(|part| package_of(part)));
    install(&Vec::from_iter(packages.iter().map(String::as_str)), is_local, data_dir).await
}

/// Installs all optional parts on this host, because a restored cluster may use any. Fails only without an engine that
/// one of these providers needs.
pub(crate) async fn add_for_restore(providers: &[String], data_dir: &Path) -> anyhow::Result<()> {
    let packages = missing(&OPTIONAL_PARTS);
    let packages = Vec::from_iter(packages.iter().map(String::as_str));
    let Err(error) = install(&packages, true, data_dir).await else { return Ok(()) };
    for (provider, part) in [("mysql", "mariadb"), ("mongodb", "mongodb")] {
        if providers.iter().any(|it| it == provider) && !missing(&[part]).is_empty() {
            let package = package_of(part);
            return Err(error.context(format!("the backup's databases need the package {package}")));
        }
    }
    warn(&error);
    Ok(())
}

/// Installs what the hosts lack of the cluster's parts. A failure is only a warning: images keep their previous layers,
/// and jobs fetch theirs from other hosts.
pub(crate) async fn complete(is_local: bool, data_dir: &Path) {
    let layers = dpkg::installed_layers();
    if layers.is_empty() {
        return;
    }
    let names = match needed(&layers, false, false).await {
        Ok(names) => names,
        Err(error) => return warn(&error),
    };
    if let Err(error) = install(&names, is_local, data_dir).await {
        // Another update would skip a package that only this host has in its new version.
        let parts = OPTIONAL_PARTS.into_iter().filter(|part| names.contains(&&*package_of(part)));
        match Vec::from_iter(parts).join(",") {
            parts if parts.is_empty() => warn(&error),
            parts => warn(&hinted(error, format!("run `flynn-host update --add {parts}`"))),
        }
    }
}

fn warn(error: &anyhow::Error) {
    let text = format_error(error);
    stdout(&format!("warning: {}", text.strip_prefix("error: ").unwrap_or(&text)));
}

/// Downloads packages of the installed version, and installs them.
async fn install(names: &[&str], is_local: bool, data_dir: &Path) -> anyhow::Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let list = names.join(", ");
    let installed = async {
        let version = dpkg::installed_version().context("the package flynn is not installed")?;
        let source = Source::require()?;
        // The update that started this one may hold the lock.
        let _lock = if is_continuation() { None } else { Some(lock_downloads(data_dir)?) };
        stdout(&format!("downloading {list}\n"));
        let download = source.download(&version, Path::new(DOWNLOADS))?;
        let packages = fetch(&download, names)?;
        let installation =
            super::install(&packages, is_local, data_dir, async |_: &Path, _: &Path| Ok(()));
        if is_local {
            return installation.await;
        }
        // Once this host has a package, nothing else shows that the others have its previous version.
        Pending::new(data_dir).during(&version, installation).await
    };
    installed.await.with_context(|| format!("cannot add {list}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_packages_of_the_clusters_parts_are_selected() {
        let layers = "/l/flynn-build/old\n/l/flynn-mariadb/old\n/l/flynn-mariadb/new\n/l/flynn-mongodb/new\n";
        let parts = BTreeSet::from(["build", "clients", "mariadb"]);
        assert_eq!(select(layers, &parts, |layer| layer.ends_with("new")), ["flynn-mariadb"]);
        assert_eq!(select(layers, &parts, |_| true), ["flynn-build", "flynn-mariadb"]);
        assert_eq!(select(layers, &parts, |_| false), [""; 0]);
    }

    #[test]
    fn a_cluster_has_the_parts_of_all_its_hosts() {
        let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        // This host's images, the other hosts' images, the installed parts, and the result.
        for (own, others, installed, expected) in [
            ("core postgres", "core", "", "build"),
            ("core mariadb", "", "mariadb clients", "build clients mariadb"),
            // A host that joins.
            ("core", "clients postgres15 mongodb-previous", "", "build clients postgres15"),
            // An update from 0.5.0.
            ("mariadb postgres15", "", "", "build clients dockerfile mariadb mongodb postgres15"),
        ] {
            let parts = cluster_parts(&names(own), &names(others), |part| installed.contains(part));
            assert_eq!(Vec::from_iter(parts).join(" "), expected);
        }
    }

    #[test]
    fn a_part_is_needed_if_any_host_lacks_it() {
        let hosts = ["mariadb mongodb", "mongodb"];
        let hosts = hosts.map(|text| text.split_whitespace().map(str::to_owned).collect());
        let parts = BTreeSet::from(["build", "mariadb", "mongodb"]);
        assert_eq!(lacked_by(&hosts, &parts), BTreeSet::from(["mariadb"]));
        assert!(lacked_by(&[], &parts).is_empty());
    }

    #[test]
    fn every_part_has_a_package() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging");
        let files = dir.read_dir().unwrap().map(|entry| entry.unwrap().file_name());
        let parts =
            files.filter_map(|name| Some(name.to_str()?.strip_prefix("control-")?.to_owned()));
        let expected = OPTIONAL_PARTS.into_iter().chain([REQUIRED]).map(str::to_owned);
        assert_eq!(BTreeSet::from_iter(parts), BTreeSet::from_iter(expected));
    }
}
