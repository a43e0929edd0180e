//! Fetches a catalog of templates in Dokploy's format for the dashboard, which reaches nothing but the controller.

use std::collections::BTreeMap;
use std::time::Duration;

use access::Role;
use axum::extract::Path;
use bytes::Bytes;
use compose_template::{COMPOSE_FILE, MAX_BYTES, TEMPLATE_FILE};
use controller_api::{CatalogEntry, ComposeFile, Template};
use http::Method;
use kit_egress::{Egress, Headers, HttpClient};
use kit_http::{ApiError, Json, Query};
use serde::Deserialize;

use crate::apps::{egress, hold};
use crate::error::{Error, Result};
use crate::identity::accounts::input;
use crate::identity::auth::Caller;
use crate::state::Controller;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TEMPLATES: usize = 2000;

#[derive(Deserialize)]
pub(crate) struct Location {
    url: Option<String>,
}

struct Catalog {
    url: String,
    egress: Egress,
}

impl Catalog {
    async fn open(controller: &Controller, caller: &Caller, url: Option<String>) -> Result<Self> {
        // With a query or a fragment, a caller could choose the whole path that is fetched.
        let url = url.filter(|url| input::is_secure_url(url) && !url.contains(['?', '#']));
        let url =
            url.ok_or_else(|| Error::field("url", "must be an https:// URL without a query"))?;
        let rights = &caller.rights;
        let may_deploy = rights.grants.iter().any(|grant| grant.role >= Role::Deployer)
            && rights.limit.as_ref().is_none_or(|limit| limit.role >= Role::Deployer);
        if !may_deploy && !caller.is_cluster_admin() {
            return Err(ApiError::forbidden("reading a catalog requires the role deployer").into());
        }
        let client = controller.client().await?;
        hold::refuse(&client, "read a catalog").await?;
        let policy = egress::policy(&client, controller.hosts()).await?;
        Ok(Self { url: url.trim_end_matches('/').to_owned(), egress: Egress::new(policy) })
    }

    async fn read(&self, path: &str) -> Result<Bytes> {
        let failed =
            |cause: &str| Error::invalid(format!("cannot read {path} of the catalog: {cause}"));
        let request = async {
            let url = format!("{}/{path}", self.url).parse()?;
            let mut client = HttpClient::new(self.egress.clone(), url, &Headers::new(), None)?;
            client.call(Method::GET, Bytes::new(), MAX_BYTES).await
        };
        let body = tokio::time::timeout(TIMEOUT, Box::pin(request)).await;
        let body = body.map_err(|_| failed("no response within 10 s"))?;
        let body = body.map_err(|error| failed(&error.to_string()))?;
        if body.is_empty() { Err(failed("it is empty or larger than 2 MiB")) } else { Ok(body) }
    }
}

/// `GET /catalog`
pub(crate) async fn list(
    controller: Controller,
    caller: Caller,
    Query(Location { url }): Query<Location>,
) -> Result<Json<Vec<Template>>> {
    let list = Catalog::open(&controller, &caller, url).await?.read(CatalogEntry::FILE).await?;
    let entries = serde_json::from_slice::<Vec<CatalogEntry>>(&list).ok();
    let entries = entries.filter(|entries| entries.len() <= MAX_TEMPLATES).ok_or_else(|| {
        Error::invalid(format!(
            "the catalog's meta.json is not a list of at most {MAX_TEMPLATES} templates"
        ))
    })?;
    let entries = entries.into_iter().filter(|entry| CatalogEntry::is_valid_name(&entry.id));
    let mut templates = Vec::from_iter(entries.map(Template::from));
    templates.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(Json(templates))
}

/// `GET /catalog/NAME`
pub(crate) async fn get(
    controller: Controller,
    caller: Caller,
    Path(name): Path<String>,
    Query(Location { url }): Query<Location>,
) -> Result<Json<Template>> {
    let catalog = Catalog::open(&controller, &caller, url).await?;
    if !CatalogEntry::is_valid_name(&name) {
        return Err(Error::invalid("a template's name has only letters, digits, and - _ ."));
    }
    let path = |file: &str| format!("{}/{name}/{file}", CatalogEntry::DIRECTORY);
    let template = catalog.read(&path(TEMPLATE_FILE)).await?;
    let variables = compose_template::defaults(&kit_text::decode_lossy(&template))
        .map_err(|error| Error::invalid(format!("invalid {TEMPLATE_FILE} of {name}: {error}")))?;
    let compose = catalog.read(&path(COMPOSE_FILE)).await?;
    let files = [(TEMPLATE_FILE, template), (COMPOSE_FILE, compose)];
    let files = BTreeMap::from(files.map(|(path, data)| (path.to_owned(), ComposeFile::new(data))));
    Ok(Json(Template { name, files, variables, ..Template::default() }))
}
