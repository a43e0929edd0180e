//! Writes the newest state to disk after each change, one write at a time, and fetches the custom page for
//! status 503.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kit_backoff::Backoff;
use kit_tasks::Tasks;
use tokio::sync::watch;

use crate::disk::{Disk, TOUCH_INTERVAL};
use crate::worker::Shared;

/// The pause before a failed write is repeated.
const AFTER_FAILURE: Duration = Duration::from_secs(5);

/// The size limit of the page.
const MAX_PAGE: usize = 1_000_000;

/// Longer responses are not even truncated.
const MAX_FETCHED: usize = 16 << 20;

/// Saves `state` after each change, and once more when the router stops.
pub(crate) async fn save<T: Send + Sync + 'static>(
    disk: Disk,
    what: &'static str,
    mut state: watch::Receiver<Arc<T>>,
    write: fn(&Disk, &T) -> std::io::Result<()>,
    tasks: Tasks,
) {
    loop {
        let stopping = tokio::select! {
            changed = state.changed() => changed.is_err(),
            () = tasks.stopping() => true,
        };
        // Unlike the receiver, a borrowed value also reports a change after the sender is gone.
        if stopping && !state.borrow().has_changed() {
            return;
        }
        let newest = state.borrow_and_update().clone();
        let disk = disk.clone();
        let written = tokio::task::spawn_blocking(move || write(&disk, &newest)).await;
        let Err(error) = written.map_err(std::io::Error::other).and_then(|written| written) else {
            continue;
        };
        tracing::error!(what, %error, "cannot save the state; a restart would load an older one");
        if stopping {
            return;
        }
        state.mark_changed();
        tokio::select! {
            () = tokio::time::sleep(AFTER_FAILURE) => {}
            () = tasks.stopping() => {}
        }
    }
}

/// Updates the modification time of the saved backends regularly.
pub(crate) async fn touch_backends(disk: Disk) {
    loop {
        tokio::time::sleep(TOUCH_INTERVAL).await;
        let disk = disk.clone();
        let done = tokio::task::spawn_blocking(move || disk.touch_backends()).await;
        if let Err(error) = done.map_err(std::io::Error::other).and_then(|done| done) {
            tracing::warn!(%error, "cannot update the timestamp of the backends file");
        }
    }
}

/// Fetches the page for status 503, trying again until it succeeds.
pub(crate) async fn save_page(url: String, disk: Disk, shared: Arc<Shared>) {
    let mut pause = Backoff::new(Duration::from_secs(1), Duration::from_secs(60), rand::random());
    loop {
        match fetch(&url).await {
            Ok(mut page) => {
                page.truncate(MAX_PAGE);
                shared.pages.set_unavailable(page.clone());
                let saved = tokio::task::spawn_blocking(move || disk.save_page(&page)).await;
                if let Err(error) = saved.map_err(std::io::Error::other).and_then(|saved| saved) {
                    tracing::warn!(%error, "cannot save the error page");
                }
                return;
            }
            Err(error) => tracing::warn!(%url, %error, "cannot fetch the error page"),
        }
        tokio::time::sleep(pause.next_delay()).await;
    }
}

async fn fetch(url: &str) -> Result<Bytes, Box<dyn std::error::Error + Send + Sync>> {
    let uri: ::http::Uri = url.parse()?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
    let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
        return Err("the URL needs a scheme and a host".into());
    };
    let base = format!("{scheme}://{authority}");
    let mut client = kit_http::Client::builder(&base).max_body(MAX_FETCHED);
    if scheme == "https" {
        let file = std::env::var_os("SSL_CERT_FILE").map(std::path::PathBuf::from);
        client = client.tls(kit_tls::client_config(kit_tls::system_roots(file.as_deref())?));
    }
    let client = client.build()?;
    let response = client.send(kit_http::Request::get(&path)).await?;
    Ok(response.bytes().await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_state_is_saved_after_its_sender_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::open(dir.path()).unwrap();
        // The order in which the change and the stop are noticed is random.
        for round in 0..16 {
            let (sender, receiver) = watch::channel(Arc::new(0));
            sender.send_replace(Arc::new(round));
            drop(sender);
            let tasks = Tasks::root("test");
            tasks.stop();
            save(disk.clone(), "page", receiver, |disk, it| disk.save_page(&[*it]), tasks).await;
            assert_eq!(disk.load().page, Some(vec![round]));
        }
    }
}
