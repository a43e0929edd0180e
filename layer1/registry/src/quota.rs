//! Upload quotas of build tokens. Bytes are charged as they arrive, so abandoned and rejected uploads count too.
//! The counters are in memory, like the uploads themselves.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use futures_util::StreamExt as _;
use kit_auth::BuildScope;
use kit_ids::ArtifactId;
use kit_units::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::{Code, Error};

/// Charged for every write request, so that the quota also limits the number of files.
const REQUEST_COST: u64 = 1 << 20;

/// The usage of all builds. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Quotas {
    limit: Bytes,
    /// The bytes charged to each build, and the time of the last charge.
    used: Arc<Mutex<BTreeMap<ArtifactId, (u64, Instant)>>>,
}

impl Quotas {
    pub(crate) fn new(limit: Bytes) -> Self {
        Self { limit, used: Arc::default() }
    }

    /// Adds to a build's usage. Fails if the total exceeds the quota.
    pub(crate) fn charge(&self, build: &ArtifactId, bytes: u64) -> Result<(), Error> {
        let mut used = self.used.lock();
        let total = used.get(build).map_or(0, |(total, _)| *total).saturating_add(bytes);
        if used.insert(build.clone(), (total, Instant::now())).is_none() {
            used.retain(|_, (_, charged)| charged.elapsed() <= BuildScope::LIFETIME);
        }
        if total > self.limit.0 {
            let message = format!("the build has exceeded its upload quota of {}", self.limit);
            return Err(Error::new(Code::SizeInvalid, message));
        }
        Ok(())
    }

    /// Charges a write request. The returned body fails as soon as the quota is exceeded.
    pub(crate) fn meter(&self, build: &ArtifactId, body: Body) -> Result<Body, Error> {
        self.charge(build, REQUEST_COST)?;
        let (quotas, build) = (self.clone(), build.clone());
        Ok(Body::from_stream(body.into_data_stream().map(move |chunk| {
            let chunk = chunk?;
            let charged = quotas.charge(&build, chunk.len() as u64);
            charged.map(|()| chunk).map_err(|error| axum::Error::new(error.message))
        })))
    }
}
