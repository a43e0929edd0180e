//! The gallery of the built-in templates, or of those of another catalog.

use askama::filters::HtmlSafe;
use axum::Router;
use axum::extract::Query;
use controller_api::Template;
use kit_http::routing::get;
use serde::Deserialize;

use crate::error::Error;
use crate::page::{Page, View, render};
use crate::{Routes, ui};

/// The number of `.hue-N` rules in `assets/projects.css`.
const HUES: usize = 6;

pub(super) fn routes() -> Routes {
    Router::new().route("/new/templates", get(show))
}

/// A template's symbol in `assets/marks.svg`, on a coloured tile.
#[derive(askama::Template)]
#[template(
    ext = "html",
    source = r#"<svg class="icon mark hue-{{ hue }}" aria-hidden="true"><use href="{{ crate::assets::url("marks.svg") }}#{{ name }}"/></svg>"#
)]
pub(super) struct Mark {
    name: String,
    hue: usize,
}

impl HtmlSafe for Mark {}

pub(super) fn mark(template: &Template) -> Mark {
    let hue = template.name.bytes().map(usize::from).sum::<usize>() % HUES;
    Mark { name: template.name.clone(), hue }
}

/// Other catalogs have no titles.
pub(super) fn title(template: &Template) -> &str {
    if template.title.is_empty() { &template.name } else { &template.title }
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Selection {
    search: String,
    /// The URL of a catalog. Empty for the built-in templates.
    pub(super) catalog: String,
}

#[derive(askama::Template)]
#[template(path = "projects/gallery.html")]
struct GalleryPage {
    page: Page,
    search: String,
    catalog: String,
    /// Why the catalog cannot be shown.
    problem: Option<String>,
    templates: Vec<Template>,
}

async fn show(page: Page, Query(Selection { search, catalog }): Query<Selection>) -> View {
    let (catalog, wanted) = (catalog.trim().to_owned(), search.to_lowercase());
    let (mut templates, problem) = match catalog.as_str() {
        "" => (page.api.templates().await?, None),
        url => match page.api.catalog(url).await {
            Ok(templates) => (templates, None),
            Err(error) => (Vec::new(), Some(Error::from(error).message())),
        },
    };
    templates.retain(|Template { name, title, description, .. }| {
        let text = format!("{name} {title} {description}").to_lowercase();
        wanted.split_whitespace().all(|word| text.contains(word))
    });
    render(&GalleryPage { page, search, catalog, problem, templates })
}
