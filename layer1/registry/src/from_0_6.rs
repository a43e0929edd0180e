//! With the cluster key, `flynn docker push` of 0.6.0 uses an upload API that no longer exists. It gets the replacement
//! in place of a bare 404.

use axum::response::{IntoResponse as _, Response};
use kit_http::ApiError;

pub(crate) fn refuse_upload(path: &str) -> Option<Response> {
    let text = "this client's `flynn docker push` no longer works with the cluster key: \
                update the client, or use `flynn deploy --image`";
    path.starts_with("/layer/").then(|| ApiError::forbidden(text).into_response())
}
