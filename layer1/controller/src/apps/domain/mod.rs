//! The cluster's domain, and its migration to another one.
//!
//! A request is checked and recorded here, with its `certificate`. A worker then changes the `variables` of three
//! apps and copies the routes. The former domain keeps its routes and its certificate, so no client has to change.

mod certificate;
pub(crate) mod variables;

use std::net::Ipv4Addr;

use controller_api::{DomainMigration, DomainMigrationEvent, DomainName, DomainStatus, EventType};
use kit_http::{ApiError, Json};

use self::variables::Env;
use crate::apps::routes;
use crate::error::{Error, Result};
use crate::identity::audit;
use crate::identity::auth::Caller;
use crate::request::{JsonBody, check};
use crate::state::Controller;
use crate::store;
use crate::store::change::{Change, Op};
use crate::store::domain_migrations::{self, Stored};
use crate::store::egress::system_env;
use crate::store::queue::{self, Task};

/// Leaves room for the longest app name within the 253 characters of a DNS name.
const MAX_LENGTH: usize = 252 - check::MAX_APP_NAME;

/// `GET /domain`
pub(crate) async fn get(controller: Controller, caller: Caller) -> Result<Json<DomainStatus>> {
    let client = controller.client().await?;
    // It is read first, so that the variables are the new ones if it has finished.
    let unfinished = domain_migrations::unfinished(&client).await?;
    let env = system_env(&client, "controller").await?;
    let certificate = certificate::current(&env, &system_env(&client, "router").await?);
    let (migrating_to, error) = unfinished.map(|it| (it.migration.domain, it.error)).unzip();
    // It may contain the output of system jobs, and the names of other teams' apps.
    let shown = |error: String| match caller.is_cluster_admin() {
        true => error,
        false => "only cluster admins can see the reason".to_owned(),
    };
    Ok(Json(DomainStatus {
        domain: current(&controller, &env),
        pin: certificate.unwrap_or_default().pin,
        migrating_to,
        error: error.flatten().map(shown),
        architecture: controller_api::Architecture::NATIVE,
    }))
}

/// `PUT /domain`
pub(crate) async fn migrate(
    controller: Controller,
    JsonBody(request): JsonBody<DomainMigration>,
) -> Result<Json<DomainMigration>> {
    let domain = parse(&request.domain)?;
    let mut client = controller.client().await?;
    let mut change = Change::begin(&mut client).await?;
    // This also orders concurrent requests.
    store::routes::lock(&change).await?;
    let resumed = match domain_migrations::unfinished(change.tx()).await? {
        Some(unfinished) => resume(&change, unfinished, &request, &domain).await?,
        None => None,
    };
    let migration = match resumed {
        Some(migration) => migration,
        None => start(&controller, &change, &request, domain).await?,
    };
    queue::add(&change, &Task::DomainMigration).await?;
    audit::note("old_domain", &migration.old_domain);
    audit::note("domain", &migration.domain);
    // As in the original, a generated certificate first appears in the final event.
    let tls_cert = request.tls_cert.and(migration.tls_cert);
    let migration = DomainMigration { tls_cert, ..migration };
    announce(&mut change, migration.clone(), "")?;
    change.commit().await?;
    Ok(Json(migration))
}

async fn start(
    controller: &Controller,
    change: &Change<'_>,
    request: &DomainMigration,
    domain: String,
) -> Result<DomainMigration> {
    let db = change.tx();
    let (env, router) = (system_env(db, "controller").await?, system_env(db, "router").await?);
    let old_domain = current(controller, &env);
    if store::routes::normal(&request.old_domain) != old_domain {
        let text = format!(
            "Can't migrate from {:?} when currently using {old_domain:?}",
            request.old_domain
        );
        return Err(ApiError::validation_plain(text).into());
    }
    if env.is_empty() || router.is_empty() || old_domain.is_empty() {
        return Err(Error::NotFound);
    }
    if domain == old_domain {
        return Err(Error::invalid(format!("the cluster's domain is already {domain}")));
    }
    routes::migration::check(db, &old_domain, &domain).await?;
    let old_tls_cert = certificate::current(&env, &router);
    let tls_cert = Some(match &request.tls_cert {
        Some(given) => certificate::checked(given, &domain)?,
        None => {
            let former = domain_migrations::former_certificate(db, &domain).await?;
            certificate::reuse_or_generate(former.iter().chain(&old_tls_cert), &domain)?
        }
    });
    let new = DomainMigration { old_tls_cert, tls_cert, old_domain, domain, ..Default::default() };
    for app in variables::APPS {
        variables::after(&new, app, system_env(db, app).await?)?;
    }
    domain_migrations::insert(change, &new).await
}

/// Resumes a failed migration, or discards it and returns `None` if the request is for another one. Once it has changed
/// an app, it must be completed.
async fn resume(
    change: &Change<'_>,
    Stored { migration, error, .. }: Stored,
    request: &DomainMigration,
    domain: &str,
) -> Result<Option<DomainMigration>> {
    let target = &migration.domain;
    if error.is_none() {
        let text = format!("a migration to {target} is in progress: wait until it has finished");
        return Err(ApiError::conflict(text).into());
    }
    let has_other_certificate = match &request.tls_cert {
        Some(given) => Some(certificate::checked(given, domain)?) != migration.tls_cert,
        None => false,
    };
    if domain == target && !has_other_certificate {
        domain_migrations::set_progress(change, None, None).await?;
        return Ok(Some(migration));
    }
    for app in ["router", "controller"] {
        let env = system_env(change.tx(), app).await?;
        if variables::after(&migration, app, env.clone()).is_ok_and(|after| after == env) {
            let text = format!(
                "the migration to {target} has failed, and must be completed first: run \
                 `flynn cluster migrate-domain {target}`"
            );
            return Err(ApiError::conflict(text).into());
        }
    }
    domain_migrations::delete_unfinished(change).await?;
    Ok(None)
}

pub(crate) fn announce(
    change: &mut Change<'_>,
    domain_migration: DomainMigration,
    error: &str,
) -> Result<()> {
    let event = DomainMigrationEvent { domain_migration, error: error.to_owned() };
    let id = &event.domain_migration.id;
    change.announce(None, EventType::DomainMigration, id, Op::Other, &event)
}

/// The domain in the controller's current release, which this process may not belong to.
pub(super) fn current(controller: &Controller, env: &Env) -> String {
    let domain = env.get(variables::DOMAIN).or(controller.config().default_route_domain.as_ref());
    domain.map(|domain| store::routes::normal(domain)).unwrap_or_default()
}

fn parse(text: &str) -> Result<String> {
    let invalid = |reason: &str| Error::field("domain", format!("is invalid: {reason}"));
    if text.is_empty() || text.contains('*') {
        return Err(invalid("expected a name such as example.com, without a wildcard"));
    }
    let domain = String::from(DomainName::parse(text).map_err(|it| invalid(&it.to_string()))?);
    let last_label = domain.rsplit_once('.').map(|(_, label)| label);
    if domain.starts_with('[') || domain.parse::<Ipv4Addr>().is_ok() {
        Err(invalid("an IP address has no subdomains for apps"))
    } else if last_label.is_none_or(|label| label.bytes().all(|byte| byte.is_ascii_digit())) {
        Err(invalid("expected a name with a top-level domain, such as example.com"))
    } else if last_label == Some("discoverd") {
        Err(invalid("names in .discoverd are reserved for service discovery"))
    } else if domain.contains('_') {
        Err(invalid("git cannot authenticate to a name with an underscore"))
    } else if domain.len() > MAX_LENGTH {
        Err(invalid(&format!("it is longer than {MAX_LENGTH} characters")))
    } else {
        Ok(domain)
    }
}
