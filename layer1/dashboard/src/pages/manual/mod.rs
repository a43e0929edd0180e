//! The manual, from the Markdown files in the dashboard's image. It matches the cluster's version and needs no internet.

pub(crate) mod markdown;

use askama::Template;
use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use kit_http::routing::get;

use self::markdown::Document;
use crate::Routes;
use crate::error::{Error, Result};
use crate::page::{Page, render};

const CONTENTS: &str = "SUMMARY";

pub(super) fn routes() -> Routes {
    Router::new()
        .route("/manual", get(async |page: Page| show(page, Path(CONTENTS.to_owned())).await))
        .route("/manual/{*name}", get(show))
}

#[derive(Template)]
#[template(path = "manual/page.html")]
struct ManualPage {
    page: Page,
    document: Document,
    is_contents: bool,
}

/// The file of a page such as `guide/logs`, or of an image. No name leaves the manual's directory.
fn file_of(name: &str) -> Option<String> {
    let stem = name.strip_suffix(".png");
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_valid = stem.unwrap_or(name).split('/').all(is_word);
    is_valid.then(|| stem.map_or_else(|| format!("{name}.md"), |_| name.to_owned()))
}

async fn show(page: Page, Path(name): Path<String>) -> Result<Response> {
    let file = page.site.config.manual.join(file_of(&name).ok_or(Error::NotFound)?);
    let bytes = tokio::fs::read(file).await.map_err(|_| Error::NotFound)?;
    if name.strip_suffix(".png").is_some() {
        return Ok(([(CONTENT_TYPE, "image/png")], bytes).into_response());
    }
    let document = Document::new(&name, &String::from_utf8_lossy(&bytes));
    Ok(render(&ManualPage { page, document, is_contents: name == CONTENTS })?.into_response())
}
