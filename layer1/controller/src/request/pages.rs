//! Reads and sends long lists page by page, so that a response needs little memory however large its objects are.
//!
//! A first query returns the objects' keys and sizes. Each page is then read when the client is ready for it. Clients
//! get one JSON array in any case.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use http::header::CONTENT_TYPE;
use kit_http::Json;
use serde::Serialize;

use crate::error::{Error, Result};
use crate::state::Controller;

/// The stored size of a page's objects. A larger object has a page of its own.
const PAGE_BYTES: i64 = 512 << 10;

/// The objects with these keys and sizes. `read` returns those of one page, in the order of its keys.
pub(crate) fn read<K, T, F>(
    controller: &Controller,
    keys: Vec<(K, i64)>,
    read: fn(kit_pg::Client, Vec<K>) -> F,
) -> BoxStream<'static, Result<Vec<T>>>
where
    K: Send + 'static,
    T: Send + 'static,
    F: Future<Output = Result<Vec<T>>> + Send + 'static,
{
    let (mut pages, mut page, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (key, size) in keys {
        if bytes + size > PAGE_BYTES && !page.is_empty() {
            pages.push(std::mem::take(&mut page));
            bytes = 0;
        }
        page.push(key);
        bytes += size;
    }
    pages.extend(Some(page).filter(|page| !page.is_empty()));
    let controller = controller.clone();
    let read_page = move |keys| {
        let (controller, owner) = (controller.clone(), controller.clone());
        // A task of its own: a client that stops reading must not keep a database connection.
        let query = async move { read(controller.client().await?, keys).await };
        async move { owner.finish("page", query).await }
    };
    stream::iter(pages).then(read_page).boxed()
}

/// Responds with a JSON array. An error after the first page ends the connection. The caller must hold no database
/// connection.
pub async fn respond<T: Serialize + Send + 'static>(
    pages: impl Stream<Item = Result<Vec<T>>> + Send + 'static,
) -> Result<Response> {
    let mut pages = pages.boxed();
    let first = pages.try_next().await?.unwrap_or_default();
    if pages.size_hint().1 == Some(0) {
        return Ok(Json(first).into_response());
    }
    let mut is_first = true;
    let encode = move |page: Result<Vec<T>>| {
        let mut text = Vec::new();
        for item in page? {
            if !std::mem::take(&mut is_first) {
                text.push(b',');
            }
            text.extend(serde_json::to_vec(&item).map_err(|error| Error::internal(&error))?);
        }
        Ok(Bytes::from(text))
    };
    let items = stream::iter([Ok(first)]).chain(pages).map(encode);
    let items = items.map_err(|error: Error| std::io::Error::other(error.message().to_owned()));
    let text = |text| stream::iter([Ok(Bytes::from_static(text))]);
    let body = Body::from_stream(text(b"[").chain(items).chain(text(b"]")));
    Ok(([(CONTENT_TYPE, "application/json")], body).into_response())
}
