//! Searching and paging of lists that the controller returns whole.

use askama::Template;
use askama::filters::HtmlSafe;
use serde::Deserialize;

use crate::ui;

const PAGE_SIZE: usize = 50;

/// The query of a list's page.
#[derive(Debug, Deserialize)]
pub struct Listing {
    #[serde(default)]
    pub search: String,
    #[serde(default)]
    pub page: usize,
}

/// The links to the previous and the next page. It is empty if there is only one.
#[derive(Debug, Template)]
#[template(path = "access/pager.html")]
pub struct Pager {
    search: String,
    page: usize,
    pages: usize,
}

impl HtmlSafe for Pager {}

impl Listing {
    /// The requested page of the items whose name contains the search text.
    pub fn select<T>(&self, mut items: Vec<T>, name: fn(&T) -> &str) -> (Vec<T>, Pager) {
        let search = self.search.trim().to_lowercase();
        items.retain(|item| name(item).to_lowercase().contains(&search));
        let pages = items.len().div_ceil(PAGE_SIZE).max(1);
        let page = self.page.clamp(1, pages);
        let items = items.into_iter().skip((page - 1) * PAGE_SIZE).take(PAGE_SIZE);
        (items.collect(), Pager { search, page, pages })
    }
}
