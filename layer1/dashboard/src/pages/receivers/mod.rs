//! The receivers of log lines and alerts. Each page exists for one app and for the whole cluster.

mod alerts;
mod drains;

use std::fmt::Display;
use std::sync::Arc;

use askama::Template;
use askama::filters::HtmlSafe;
use axum::extract::FromRequestParts;
use http::request::Parts;
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::page::{AppPage, Page, View, render};
use crate::ui::Command;
use crate::{Routes, Site};

pub(super) fn routes() -> Routes {
    let scopes = ["/apps/{app}", "/cluster"]
        .map(|prefix| alerts::routes(prefix).merge(drains::routes(prefix)));
    scopes.into_iter().fold(drains::network_routes(), Routes::merge)
}

/// The path of an action. The cluster's has no app.
#[derive(Deserialize)]
struct Target {
    app: Option<String>,
    #[serde(default)]
    id: String,
}

enum Scope {
    App(Box<AppPage>),
    Cluster(Box<Page>),
}

impl Scope {
    fn page(&self) -> &Page {
        match self {
            Self::App(page) => page,
            Self::Cluster(page) => page,
        }
    }

    fn app(&self) -> Option<&str> {
        match self {
            Self::App(page) => Some(&page.app.name),
            Self::Cluster(_) => None,
        }
    }

    fn is_admin(&self) -> bool {
        match self {
            Self::App(page) => page.is_admin(),
            Self::Cluster(_) => true,
        }
    }

    fn link(&self, rest: impl Display) -> String {
        match self {
            Self::App(page) => page.link(rest),
            Self::Cluster(_) => format!("/cluster{rest}"),
        }
    }

    fn command(&self, words: impl Display) -> Command {
        match self {
            Self::App(page) => page.command(words),
            Self::Cluster(page) => page.command(words).words("--all-apps"),
        }
    }

    /// Renders `content` in the layout of the scope.
    fn render<T: HtmlSafe>(&self, title: &str, description: &str, content: &T) -> View {
        match self {
            Self::App(page) => render(&InApp { page, title, description, content }),
            Self::Cluster(page) => render(&InCluster { page, title, description, content }),
        }
    }
}

impl FromRequestParts<Arc<Site>> for Scope {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, site: &Arc<Site>) -> Result<Self> {
        if request.uri.path().starts_with("/apps/") {
            return Ok(Self::App(AppPage::from_request_parts(request, site).await?.into()));
        }
        let page = Page::from_request_parts(request, site).await?;
        page.require_cluster_admin()?;
        Ok(Self::Cluster(page.into()))
    }
}

#[derive(Template)]
#[template(path = "receivers/in_app.html")]
struct InApp<'a, T: HtmlSafe> {
    page: &'a AppPage,
    title: &'a str,
    description: &'a str,
    content: &'a T,
}

#[derive(Template)]
#[template(path = "receivers/in_cluster.html")]
struct InCluster<'a, T: HtmlSafe> {
    page: &'a Page,
    title: &'a str,
    description: &'a str,
    content: &'a T,
}
