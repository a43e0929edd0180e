//! The page on which a user approves `flynn login --browser`.

use askama::Template;
use axum::Router;
use axum::extract::Query;
use controller_api::{LOGIN_APPROVAL_PATH, login_request_code};
use kit_http::routing::{get, post};
use serde::Deserialize;

use crate::Routes;
use crate::action::{Done, Fields};
use crate::error::{Error, Result};
use crate::page::{Page, View, render};
use crate::visitor::Api;

pub(super) fn routes() -> Routes {
    Router::new().route(LOGIN_APPROVAL_PATH, get(show).merge(post(approve)))
}

#[derive(Deserialize)]
struct Link {
    #[serde(default)]
    request: String,
}

#[derive(Template)]
#[template(path = "sso/approve.html")]
struct ApprovalPage {
    page: Page,
    request: String,
    code: String,
}

fn code(request: &str) -> Result<String> {
    login_request_code(request).ok_or_else(|| {
        Error::invalid("The link is incomplete. Open the whole link that flynn login has printed.")
    })
}

async fn show(page: Page, Query(Link { request }): Query<Link>) -> View {
    render(&ApprovalPage { page, code: code(&request)?, request })
}

async fn approve(Api(api): Api, fields: Fields) -> Result<Done> {
    let request = fields.text("request");
    let code = code(request)?;
    if !fields.has("confirmed") {
        return Err(Error::invalid(format!("Confirm that your terminal shows {code}, or cancel.")));
    }
    api.approve_login_request(request).await?;
    Ok(Done::notice("The login is approved. Return to your terminal.").go_to("/"))
}
