//! Searching and paging of lists that the controller returns whole.

use askama::Template;
use askama::filters::HtmlSafe;
use serde::Deserialize;

use crate::ui;

const PAGE_SIZE: usize = 50;

/// The query of a list's page.
#[derive(Deserialize)]
pub(crate) struct Listing {
    #[serde(default)]
    pub(crate) search: String,
    #[serde(default)]
    page: usize,
}

/// The links to the previous and the next page. It is empty if there is only one.
#[derive(Template)]
#[template(path = "access/pager.html")]
pub(crate) struct Pager {
    search: String,
    page: usize,
    pages: usize,
}

impl HtmlSafe for Pager {}

impl Listing {
    /// The requested page of the items whose name contains the search text.
    pub(crate) fn select<T>(&self, mut items: Vec<T>, name: fn(&T) -> &str) -> (Vec<T>, Pager) {
        let search = self.search.trim().to_lowercase();
        items.retain(|item| name(item).to_lowercase().contains(&search));
        let pages = items.len().div_ceil(PAGE_SIZE).max(1);
        let page = self.page.clamp(1, pages);
        let items = items.into_iter().skip((page - 1) * PAGE_SIZE).take(PAGE_SIZE);
        (items.collect(), Pager { search, page, pages })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_outside_the_list_show_its_ends() {
        let names: Vec<_> = (0..120).map(|index| format!("User{index}")).collect();
        for (search, page, first, count) in [
            ("", 0, "User0", 50),
            ("", 2, "User50", 50),
            ("", usize::MAX, "User100", 20),
            (" uSer11", 3, "User11", 11),
        ] {
            let listing = Listing { search: search.to_owned(), page };
            let (selected, _) = listing.select(names.clone(), String::as_str);
            assert_eq!((selected[0].as_str(), selected.len()), (first, count));
        }
    }
}
