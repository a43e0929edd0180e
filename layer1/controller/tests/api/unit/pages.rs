//! Unit tests of `request::pages`.

use controller::internals::error::Error;
use controller::internals::pages::respond;
use futures_util::{StreamExt as _, stream};

#[tokio::test]
async fn a_failed_page_leaves_the_array_incomplete() {
    let pages = stream::iter([Ok(vec![1]), Ok(vec![]), Err(Error::NotFound), Ok(vec![2])]);
    let mut body = respond(pages).await.unwrap().into_body().into_data_stream();
    let mut text = Vec::new();
    while let Ok(piece) = body.next().await.unwrap() {
        text.extend(piece);
    }
    assert_eq!(text, b"[1");
}
