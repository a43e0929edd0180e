//! Keeps this process's data keys current. A missing key fails only the requests that need it.

use kit_pg::Pool;

use super::hosts::Hosts;
use super::pacer::Pacer;
use super::{Controller, master_keys};
use crate::error::Result;
use crate::store::due::Work;
use crate::store::encryption::keys;
use crate::store::encryption::sweep::RELOAD_INTERVAL;

/// Loads the keys now if possible, and new ones from then on.
pub(crate) async fn start(controller: &Controller) {
    let (pool, hosts) = (controller.pool().clone(), controller.hosts().clone());
    let mut pacer = Pacer::new(controller, Work::Encryption, RELOAD_INTERVAL);
    let mut is_loaded = try_load(&pool, &hosts).await;
    controller.tasks().spawn_until_stop("data keys", async move {
        loop {
            pacer.wait_after(is_loaded).await;
            is_loaded = try_load(&pool, &hosts).await;
        }
    });
}

/// Like [`start`], but returns only when this process has all keys.
pub(crate) async fn wait(controller: &Controller) {
    while !try_load(controller.pool(), controller.hosts()).await {
        tokio::time::sleep(RELOAD_INTERVAL).await;
    }
    start(controller).await;
}

async fn try_load(pool: &Pool, hosts: &Hosts) -> bool {
    let loaded = Box::pin(load(pool, hosts)).await;
    loaded
        .inspect_err(|it| tracing::warn!(error = it.message(), "cannot load the data keys"))
        .is_ok()
}

/// The hosts are called only if a master key is missing.
pub(crate) async fn load(pool: &Pool, hosts: &Hosts) -> Result<()> {
    let stored = keys::list(&pool.client().await?).await?;
    if keys::load(&stored, &[]).is_ok() {
        return Ok(());
    }
    keys::load(&stored, &master_keys::fetch(hosts).await?)
}
