//! The files of a revision, and how they differ from those of another one.

use askama::Template;
use axum::Router;
use axum::extract::{Path, Query};
use controller_api::{ComposeProject, Role, SourceDifference};
use kit_http::routing::get;
use serde::Deserialize;

use crate::error::Error;
use crate::page::{Page, View, render};
use crate::{Routes, ui};

pub(super) fn routes() -> Routes {
    Router::new().route("/projects/{project}/revisions/{revision}", get(show))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Selection {
    /// The revision to compare with. The default is the previous one.
    from: String,
}

#[derive(Template)]
#[template(path = "projects/source.html")]
struct SourcePage {
    page: Page,
    project: ComposeProject,
    number: u32,
    /// The other revision, or 0 if there is none.
    from: u32,
    /// The paths and contents of the text files. Empty if the source is not stored.
    files: Vec<(String, String)>,
    /// `None` if either source is not stored.
    differences: Option<Vec<SourceDifference>>,
}

fn class(line: &str) -> &'static str {
    match line.chars().next() {
        Some('+') => "added",
        Some('-') => "removed",
        Some(_) | None => "",
    }
}

async fn show(
    page: Page,
    Path((name, revision)): Path<(String, String)>,
    Query(selection): Query<Selection>,
) -> View {
    let project = super::require(&page, &name, Role::Deployer).await?;
    let kept = Vec::from_iter(project.revisions.iter().map(|it| it.number));
    let find = |text: &str| text.parse::<u32>().ok().filter(|it| kept.contains(it));
    let number = find(&revision).ok_or(Error::NotFound)?;
    let from = find(&selection.from).or(kept.iter().copied().find(|it| *it < number)).unwrap_or(0);
    let (mut files, mut differences) = (Vec::new(), None);
    if let Some(source) = super::stored_source(&page.api, &name, Some(number)).await? {
        for path in source.files.keys() {
            files.extend(source.text(path).map(|text| (path.clone(), text.to_owned())));
        }
        if from > 0 {
            let old = super::stored_source(&page.api, &name, Some(from)).await?;
            differences = old.map(|old| old.differences(&source));
        }
    }
    render(&SourcePage { page, project, number, from, files, differences })
}
