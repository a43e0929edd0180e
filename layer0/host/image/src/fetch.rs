//! Downloads missing layers from their URL or from peers. Each layer is downloaded once at a time.
//! A broken download continues at the next source, and only verified layers are stored.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use kit_diagnostics::with_causes;
use kit_http::{Client, ClientError, KeySource, Request, Resolve};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt as _;

use crate::store::io_error;
use crate::{Layer, LayerKey, LayerStore, StoreError};

/// Timeout for data from a source, after which the next one is tried.
const SILENCE: Duration = Duration::from_secs(30);
/// How many times all sources are tried.
const ROUNDS: usize = 3;

/// Downloads layers into a store. Clones share their downloads.
#[derive(Clone, Debug)]
pub struct Fetcher {
    store: LayerStore,
    resolver: Option<Arc<dyn Resolve>>,
    keys: Option<Arc<dyn KeySource>>,
    in_progress: Arc<Mutex<BTreeMap<LayerKey, Weak<tokio::sync::Mutex<()>>>>>,
}

/// Why a layer could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The layer is invalid or the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No source has the layer.
    #[error("cannot download layer {layer}: tried {tried}; last error: {last}")]
    NoSource {
        layer: String,
        tried: String,
        /// The error of the last source.
        last: String,
    },
}

#[derive(Debug, thiserror::Error)]
enum SourceError {
    #[error(transparent)]
    Http(#[from] ClientError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the source sent more than {0} bytes")]
    TooMuch(u64),
    #[error("a layer's URL must begin with http://, https:// or file://")]
    Scheme,
}

impl Fetcher {
    /// A fetcher for this store. The resolver is for names below `.discoverd`.
    pub fn new(store: LayerStore, resolver: Option<Arc<dyn Resolve>>) -> Self {
        Self { store, resolver, keys: None, in_progress: Arc::default() }
    }

    /// Sends these keys to peers, and to nobody else.
    #[must_use]
    pub fn with_keys(self, keys: Arc<dyn KeySource>) -> Self {
        Self { keys: Some(keys), ..self }
    }

    /// Makes sure that the layer is in the store. `peers` are base URLs of other hosts.
    pub async fn ensure(&self, layer: &Layer, peers: &[String]) -> Result<LayerKey, FetchError> {
        let key = layer.key().map_err(StoreError::from)?;
        let lock = self.lock_of(&key);
        let _guard = lock.lock().await;
        if self.store.has(&key) {
            self.store.touch(&key);
            return Ok(key);
        }
        let sources = sources(layer, &key, peers);
        let mut last = "no sources".to_owned();
        for _ in 0..ROUNDS {
            for source in &sources {
                let keys = self.keys.as_ref().filter(|_| is_of_a_peer(source, peers));
                match self.try_source(source, layer, &key, keys).await {
                    Ok(()) => return Ok(key),
                    Err(error) => {
                        tracing::debug!(layer = %key, %source, %error, "source does not have the layer");
                        last = with_causes(&error);
                    }
                }
            }
        }
        Err(FetchError::NoSource { layer: layer.id.clone(), tried: sources.join(", "), last })
    }

    /// The lock for a layer's download, shared by all that want it.
    fn lock_of(&self, key: &LayerKey) -> Arc<tokio::sync::Mutex<()>> {
        let mut in_progress = self.in_progress.lock();
        in_progress.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = in_progress.get(key).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(tokio::sync::Mutex::new(()));
        in_progress.insert(key.clone(), Arc::downgrade(&lock));
        lock
    }

    async fn try_source(
        &self,
        url: &str,
        layer: &Layer,
        key: &LayerKey,
        keys: Option<&Arc<dyn KeySource>>,
    ) -> Result<(), SourceError> {
        let part = self.store.part(key);
        if let Some(path) = url.strip_prefix("file://") {
            let copied = tokio::fs::copy(path, &part).await;
            copied.map_err(io_error("copy", Path::new(path)))?;
        } else if url.starts_with("http://") || url.starts_with("https://") {
            self.download(url, layer.size, &part, keys).await?;
        } else {
            return Err(SourceError::Scheme);
        }
        let (store, layer) = (self.store.clone(), layer.clone());
        let taken = tokio::task::spawn_blocking(move || store.take(&part, &layer)).await;
        taken
            .map_err(|error| io_error("verify", Path::new(url))(std::io::Error::other(error)))??;
        Ok(())
    }

    /// Downloads the rest of a partial file.
    async fn download(
        &self,
        url: &str,
        size: u64,
        part: &Path,
        keys: Option<&Arc<dyn KeySource>>,
    ) -> Result<(), SourceError> {
        let mut client = Client::builder(url);
        if let Some(resolver) = &self.resolver {
            client = client.resolver(resolver.clone());
        }
        let have = tokio::fs::metadata(part).await.map_or(0, |about| about.len());
        let have = if have < size { have } else { 0 };
        let mut request = Request::get(url);
        if have > 0 {
            request = request.header(http::header::RANGE, &format!("bytes={have}-"))?;
        }
        let mut client = client.build()?;
        if let Some(keys) = keys {
            client = client.with_keys(keys.clone());
        }
        let response = client.send(request).await?;
        let goes_on = response.status() == http::StatusCode::PARTIAL_CONTENT;
        let mut options = tokio::fs::OpenOptions::new();
        options.create(true).write(true).truncate(!goes_on).append(goes_on);
        let mut file = options.open(part).await.map_err(io_error("open", part))?;
        let mut written = if goes_on { have } else { 0 };
        let mut pieces = Box::pin(response.into_stream(Some(SILENCE)));
        while let Some(piece) = pieces.next().await {
            let piece = piece?;
            written += piece.len() as u64;
            if written > size {
                drop(tokio::fs::remove_file(part).await);
                return Err(SourceError::TooMuch(size));
            }
            file.write_all(&piece).await.map_err(io_error("write", part))?;
        }
        file.flush().await.map_err(io_error("write", part))?;
        Ok(())
    }
}

/// Whether a peer serves this URL, which may also be the layer's own.
fn is_of_a_peer(url: &str, peers: &[String]) -> bool {
    let path = |peer: &String| url.strip_prefix(peer.trim_end_matches('/'));
    peers.iter().filter_map(path).any(|path| path.starts_with('/'))
}

/// The layer's own URL first, then its peers.
fn sources(layer: &Layer, key: &LayerKey, peers: &[String]) -> Vec<String> {
    let own = Some(layer.url.clone()).filter(|url| !url.is_empty());
    let peers =
        peers.iter().map(|peer| format!("{}/host/layers/{key}", peer.trim_end_matches('/')));
    own.into_iter().chain(peers).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_peers_get_the_key() {
        let peers = ["http://192.0.2.1:1113".to_owned()];
        for (url, is_peer) in [
            ("http://192.0.2.1:1113/host/layers/a", true),
            ("http://192.0.2.1:11130/host/layers/a", false),
            ("http://192.0.2.1:1113@example.com/", false),
            ("http://192.0.2.11:1113/host/layers/a", false),
        ] {
            assert_eq!(is_of_a_peer(url, &peers), is_peer, "{url}");
        }
    }
}
