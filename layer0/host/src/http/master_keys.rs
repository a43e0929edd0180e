//! The master keys over HTTP. They have a file of their own.

use std::path::Path;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use host_api::MasterKeys;
use http::HeaderMap;
use kit_http::{ApiError, Json};
use parking_lot::Mutex;

use super::callers::{Caller, has_credential};
use crate::host::Host;

/// Held from reading the file to replacing it, so that no added key is lost.
static WRITE_LOCK: Mutex<()> = Mutex::new(());

/// Other machines need the host credential, even before the bootstrap.
pub(super) async fn get(
    State(host): State<Arc<Host>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
) -> Result<Json<MasterKeys>, ApiError> {
    if caller == Caller::Remote && !has_credential(&host, &headers) {
        host.member_lacks_credential.notify_one();
        return Err(ApiError::unauthorized("reading the master keys requires the host credential"));
    }
    let path = host.config.data_dir.join(MasterKeys::FILE);
    let keys = tokio::task::spawn_blocking(move || read(&path)).await;
    keys.map_err(|error| ApiError::internal(&error))?.map(Json)
}

pub(super) async fn add(
    State(host): State<Arc<Host>>,
    Json(added): Json<MasterKeys>,
) -> Result<(), ApiError> {
    let path = host.config.data_dir.join(MasterKeys::FILE);
    let stored = tokio::task::spawn_blocking(move || store(&path, added)).await;
    stored.map_err(|error| ApiError::internal(&error))?
}

fn read(path: &Path) -> Result<MasterKeys, ApiError> {
    let name = path.display();
    match std::fs::read(path) {
        Ok(json) => MasterKeys::parse(&json).ok_or_else(|| {
            ApiError::conflict(format!(
                "{name} is damaged: rename it, and the host gets the keys from the other hosts or from \
                 `flynn-host master-keys import`"
            ))
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(MasterKeys::default()),
        Err(error) => Err(ApiError::conflict(format!("cannot read {name}: {error}"))),
    }
}

fn store(path: &Path, added: MasterKeys) -> Result<(), ApiError> {
    let _lock = WRITE_LOCK.lock();
    let mut all = read(path)?;
    all.keys.extend(added.keys);
    if !all.is_valid() {
        let (count, length) = (MasterKeys::MAX_KEYS, MasterKeys::MAX_LENGTH);
        let limits = format!("a host stores at most {count} master keys of 1 to {length} bytes");
        return Err(ApiError::validation_plain(limits));
    }
    kit_atomic_file::replace(path, &all.to_json(), 0o600)
        .map_err(|error| ApiError::conflict(format!("cannot write {}: {error}", path.display())))
}
