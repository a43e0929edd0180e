//! Copies a database to another server. A provider reaches only its own server, so the dump passes through here.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use appliance_api::provider::{CopyMode, ProviderClient, Provisioned};
use appliance_api::transfer::{Event, Transfer};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use kit_http::ClientError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

const HEARTBEAT: Duration = Duration::from_secs(1);

/// A database with the provider of its server.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) client: ProviderClient,
    pub(crate) resource: Provisioned,
}

/// The warnings of a dump or export, or why it failed.
type SourceResult = Arc<Mutex<Result<Vec<String>, ClientError>>>;

/// Returns when the target has the whole dump: the dump's warnings, and the running restore.
pub(crate) async fn upload(
    source: &Endpoint,
    target: &Endpoint,
) -> Result<(Vec<String>, Transfer), ClientError> {
    check_space(source, target).await?;
    let (data, dumped) = forward(source.client.dump(&source.resource).await?, |_| {});
    let restore = target.client.restore(&target.resource, |it| it.body_stream(data)).await;
    Ok((take(&dumped)?, restore?))
}

/// Like [`upload`], but the target loads the data as it arrives. Returns the warnings of the export and of the import.
/// `count` gets the size of each piece, and `None` after the last.
pub(crate) async fn stream(
    source: &Endpoint,
    target: &Endpoint,
    mode: CopyMode,
    count: impl Fn(Option<usize>) + Send + 'static,
) -> Result<(Vec<String>, Vec<String>), ClientError> {
    check_space(source, target).await?;
    let (data, exported) = forward(source.client.export(&source.resource, mode).await?, count);
    // The request would continue after an early response, and keep the source reading.
    let (_running, abandoned) = oneshot::channel::<()>();
    let mut data = data.take_until(abandoned);
    let data = stream::poll_fn(move |context| {
        let abort = |_| Err(io::Error::other("the import has ended"));
        data.poll_next_unpin(context).map(|next| next.or_else(|| data.take_result().map(abort)))
    });
    let import = target.client.import(&target.resource, mode, |it| it.body_stream(data));
    let imported = async { import.await?.finish(|_| {}).await }.await;
    Ok((take(&exported)?, imported?))
}

async fn check_space(source: &Endpoint, target: &Endpoint) -> Result<(), ClientError> {
    let usage = source.client.usage(&source.resource).await;
    target.client.check_space(usage.map_or(0, |usage| usage.bytes.unsigned_abs())).await
}

/// Turns the source's response into the body of a request to the target.
fn forward(
    response: Transfer,
    count: impl Fn(Option<usize>) + Send + 'static,
) -> (BoxStream<'static, io::Result<Bytes>>, SourceResult) {
    let shared = Arc::new(Mutex::new(Ok(Vec::new())));
    let result = shared.clone();
    let data = response.into_events().filter_map(move |event| {
        ready(match event {
            Ok(Event::Data(data)) => {
                count(Some(data.len()));
                Some(Ok(data))
            }
            Ok(Event::Progress(_)) => None,
            Ok(Event::Done { warnings }) => {
                *result.lock() = Ok(warnings);
                count(None);
                None
            }
            // The upload must break, or the target would load a truncated dump.
            Err(error) => {
                *result.lock() = Err(error);
                Some(Err(io::Error::other("the dump failed")))
            }
        })
    });
    (data.boxed(), shared)
}

fn take(result: &SourceResult) -> Result<Vec<String>, ClientError> {
    std::mem::replace(&mut *result.lock(), Ok(Vec::new()))
}

/// The events of a copy, as a provider reports those of a copy within its server.
pub(crate) fn events(
    source: Endpoint,
    target: Endpoint,
) -> BoxStream<'static, Result<Event, ClientError>> {
    let uploading = Box::pin(async move { upload(&source, &target).await });
    let parts = stream::unfold(Some(uploading), |uploading| async move {
        let mut uploading = uploading?;
        let Ok(uploaded) = tokio::time::timeout(HEARTBEAT, &mut uploading).await else {
            let progress = Ok(Event::Progress("dumping".to_owned()));
            return Some((stream::iter([progress]).boxed(), Some(uploading)));
        };
        let rest = match uploaded {
            Ok((first, restore)) => {
                let events = restore.into_events().map(move |mut event| {
                    if let Ok(Event::Done { warnings }) = &mut event {
                        *warnings = [first.as_slice(), warnings.as_slice()].concat();
                    }
                    event
                });
                events.boxed()
            }
            Err(error) => stream::iter([Err(error)]).boxed(),
        };
        Some((rest, None))
    });
    parts.flatten().boxed()
}
