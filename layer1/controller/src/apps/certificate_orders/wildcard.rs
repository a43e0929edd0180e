//! The endpoints of the cluster's wildcard certificate. Neither they nor their errors return credentials.

use std::time::Duration;

use controller_api::{DNS_HOOK, DnsProviderSettings, WildcardStatus};
use kit_http::{ApiError, Json};

use super::DnsRecords;
use crate::apps::domain;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::request::JsonBody;
use crate::state::{Backends, Controller};
use crate::store::change::Change;
use crate::store::egress::system_env;
use crate::store::{certificate_orders, dns_provider, wildcards};

/// Shorter than the timeout of clients.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
const MAX_CREDENTIALS: usize = 4096;

/// `GET /domain/wildcard`
pub(crate) async fn get(controller: Controller) -> Result<Json<WildcardStatus>> {
    let client = controller.client().await?;
    let orders = controller.config().certificates.as_ref();
    let (provider, server) =
        dns_provider::find(&client).await?.map(|it| (it.provider, it.server)).unzip();
    Ok(Json(WildcardStatus {
        provider: provider.or_else(|| has_hook(&controller).then(|| DNS_HOOK.to_owned())),
        server: server.filter(|server| !server.is_empty()),
        certificates: wildcards::list(&client).await?,
        preview_budget: orders.and_then(|orders| orders.preview_budget),
        preview_certificates: certificate_orders::budget_used(&client).await?,
    }))
}

/// `PUT /domain/wildcard`
pub(crate) async fn put(
    controller: Controller,
    JsonBody(settings): JsonBody<DnsProviderSettings>,
) -> Result<Json<WildcardStatus>> {
    if settings.credentials.len() > MAX_CREDENTIALS {
        return Err(Error::field(
            "credentials",
            format!("must be at most {MAX_CREDENTIALS} bytes"),
        ));
    }
    let orders = controller.config().certificates.as_ref().ok_or_else(|| {
        Error::invalid("automatic certificates are off: set ACME_DIRECTORY on the controller first")
    })?;
    let domain = cluster_domain(&controller).await?;
    if !orders.covers(&domain) {
        return Err(Error::invalid(format!(
            "the certificate authority issues no certificates for the cluster's domain {domain:?}: move to a public \
             domain with `flynn cluster migrate-domain`"
        )));
    }
    let records = DnsRecords {
        pool: Backends::pool(&controller).clone(),
        hosts: controller.hosts().clone(),
        resolver: controller.config().resolver,
    };
    let provider = records.open(orders, &settings).await?;
    let provider = provider.map_err(|error| Error::invalid(error.text))?;
    let checked = tokio::time::timeout(CHECK_TIMEOUT, Box::pin(provider.check(&domain))).await;
    let checked =
        checked.map_err(|_| Error::invalid("timed out checking the DNS provider: try again"))?;
    checked.map_err(|error| Error::invalid(error.text))?;

    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    dns_provider::set(&change, &settings).await?;
    wildcards::sync(&mut change, Some(&domain), has_hook(&controller)).await?;
    wildcards::retry(&change).await?;
    wildcards::wake_workers(&change).await?;
    audit::note("provider", &settings.provider);
    change.commit().await?;
    drop(client);
    get(controller).await
}

/// `DELETE /domain/wildcard`
pub(crate) async fn delete(controller: Controller) -> Result<()> {
    let domain = cluster_domain(&controller).await?;
    let orders = controller.config().certificates.as_ref();
    let domain = Some(domain.as_str()).filter(|it| orders.is_some_and(|orders| orders.covers(it)));
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    if !dns_provider::delete(&change).await? {
        return Err(ApiError::object_not_found("no DNS provider is configured").into());
    }
    wildcards::sync(&mut change, domain, has_hook(&controller)).await?;
    wildcards::wake_workers(&change).await?;
    Ok(change.commit().await?)
}

async fn cluster_domain(controller: &Controller) -> Result<String> {
    let env = system_env(&controller.client().await?, "controller").await?;
    Ok(domain::current(controller, &env))
}

fn has_hook(controller: &Controller) -> bool {
    controller.config().certificates.as_ref().is_some_and(|orders| orders.dns_hook.is_some())
}
