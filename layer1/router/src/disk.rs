//! State that survives a restart: routes with their certificates, the last known backends of every service,
//! and the custom page for status 503. Files are replaced atomically and readable by their owner only. An
//! unreadable file is renamed and kept; an invalid route in a file affects no other route. Hosts assign
//! addresses of ended jobs to other apps, so saved backends are valid only while a router follows them. A
//! running router updates the modification time of their file, and a starting one ignores a file that is too
//! old.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use router_api::Route;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::source::Instances;

const ROUTES: &str = "routes.json";
const BACKENDS: &str = "backends.json";
const PAGE: &str = "503.html";

/// Hosts reuse an address one minute after its job has ended, at the earliest.
const BACKENDS_MAX_AGE: Duration = Duration::from_secs(60);

/// How often a running router updates the modification time.
pub(crate) const TOUCH_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    dir: PathBuf,
}

#[derive(Debug, Default)]
pub(crate) struct SavedState {
    pub(crate) routes: Vec<Route>,
    pub(crate) backends: BTreeMap<String, Instances>,
    pub(crate) page: Option<Vec<u8>>,
}

impl Disk {
    /// Makes the directory if it is missing.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        Ok(Self { dir: dir.to_owned() })
    }

    /// Reads all files. Errors are logged: the router starts without what could not be read.
    pub(crate) fn load(&self) -> SavedState {
        let routes: Vec<Value> = self.read(ROUTES).unwrap_or_default();
        let route = |value| match serde_json::from_value(value) {
            Ok(route) => Some(route),
            Err(error) => {
                tracing::warn!(%error, "skipping an unreadable saved route");
                None
            }
        };
        SavedState {
            routes: routes.into_iter().filter_map(route).collect(),
            backends: self.recent_backends().unwrap_or_default(),
            page: fs::read(self.dir.join(PAGE)).ok(),
        }
    }

    fn recent_backends(&self) -> Option<BTreeMap<String, Instances>> {
        let written =
            fs::metadata(self.dir.join(BACKENDS)).and_then(|file| file.modified()).ok()?;
        // The modification time is in the future when the clock was set back.
        let age = written.elapsed().unwrap_or_default();
        if age > BACKENDS_MAX_AGE {
            tracing::info!(
                ?age,
                "saved backends are too old: their addresses may have been reassigned"
            );
            return None;
        }
        self.read::<BackendsFile>(BACKENDS).map(|known| known.services)
    }

    /// Updates the modification time of the saved backends: they are still what discoverd lists.
    pub(crate) fn touch_backends(&self) -> io::Result<()> {
        match OpenOptions::new().write(true).open(self.dir.join(BACKENDS)) {
            Ok(file) => file.set_modified(SystemTime::now()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn save_routes(&self, routes: &[Route]) -> io::Result<()> {
        self.write(ROUTES, &serde_json::to_vec(routes)?)
    }

    pub(crate) fn save_backends(&self, services: &BTreeMap<String, Instances>) -> io::Result<()> {
        self.write(BACKENDS, &serde_json::to_vec(&BackendsFile { services: services.clone() })?)
    }

    pub(crate) fn save_page(&self, page: &[u8]) -> io::Result<()> {
        self.write(PAGE, page)
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        let path = self.dir.join(name);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the file");
                return None;
            }
        };
        match serde_json::from_slice(&bytes) {
            Ok(value) => Some(value),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "renamed a corrupt file");
                // The next write would replace it, and it may help to find the cause.
                drop(fs::rename(&path, self.dir.join(format!("{name}.damaged"))));
                None
            }
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        kit_atomic_file::replace(&self.dir.join(name), bytes, 0o600)
    }
}

#[derive(Serialize, Deserialize)]
struct BackendsFile {
    services: BTreeMap<String, Instances>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn saved_state_is_loaded_again_and_readable_by_its_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(&dir.path().join("data")).unwrap();
        let empty = disk.load();
        assert!(empty.routes.is_empty() && empty.backends.is_empty() && empty.page.is_none());
        let routes = vec![Route::http("a.example", "web"), Route::tcp(3000, "db")];
        let backends = BTreeMap::from([("web".to_owned(), Instances::at(["10.0.0.1:80"]))]);
        for _ in 0..2 {
            disk.save_routes(&routes).unwrap();
            disk.save_backends(&backends).unwrap();
            disk.save_page(b"<p>").unwrap();
        }
        let saved = disk.load();
        assert_eq!((saved.routes, saved.backends), (routes, backends));
        assert_eq!(saved.page.as_deref(), Some(&b"<p>"[..]));
        let mode = fs::metadata(dir.path().join("data").join(ROUTES)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn saved_backends_expire_after_a_minute() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        disk.touch_backends().unwrap();
        let backends = BTreeMap::from([("web".to_owned(), Instances::at(["10.0.0.1:80"]))]);
        disk.save_backends(&backends).unwrap();
        let file = OpenOptions::new().write(true).open(dir.path().join(BACKENDS)).unwrap();
        file.set_modified(SystemTime::now() - BACKENDS_MAX_AGE * 2).unwrap();
        assert!(disk.load().backends.is_empty());
        disk.touch_backends().unwrap();
        assert_eq!(disk.load().backends, backends);
    }

    #[test]
    fn damaged_entries_affect_no_others() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        let good = serde_json::to_string(&Route::http("a.example", "web")).unwrap();
        fs::write(dir.path().join(ROUTES), format!("[{{\"type\":\"sctp\"}},{good},7]")).unwrap();
        fs::write(dir.path().join(BACKENDS), "{\"serv").unwrap();
        let saved = disk.load();
        assert_eq!(saved.routes, [Route::http("a.example", "web")]);
        assert!(saved.backends.is_empty());
        assert!(dir.path().join("backends.json.damaged").exists());
    }
}
