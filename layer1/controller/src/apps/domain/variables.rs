//! The variables of the platform's apps that depend on the cluster's domain. Pure.

use std::collections::BTreeMap;

use controller_api::{DASHBOARD_APP, DASHBOARD_URL_VARIABLE, DomainMigration, MAX_FORMER_DOMAINS};

use crate::apps::routes::migration::moved;
use crate::config::former_domains::former_name;
use crate::error::{Error, Result};

pub type Env = BTreeMap<String, String>;

pub(crate) const DOMAIN: &str = "DEFAULT_ROUTE_DOMAIN";
/// In the order of their deployments: the routers have the new certificate before any name needs it.
pub(crate) const APPS: [&str; 3] = ["router", "controller", DASHBOARD_APP];

/// An app's variables after the migration. Applying it again changes nothing.
pub fn after(migration: &DomainMigration, app: &str, mut env: Env) -> Result<Env> {
    let DomainMigration { old_domain, domain, .. } = migration;
    let [old, new] =
        [&migration.old_tls_cert, &migration.tls_cert].map(|it| it.clone().unwrap_or_default());
    let changes = match app {
        "router" => vec![
            ("TLSCERT", old.cert, new.cert),
            ("TLSKEY", old.key.expose().to_owned(), new.key.expose().to_owned()),
        ],
        "controller" => {
            env.insert(DOMAIN.to_owned(), domain.clone());
            // The default depends on the domain, and apps' own domains still need renewals.
            let has_directory = env.get("ACME_DIRECTORY").is_some_and(|url| !url.is_empty());
            if acme::is_public(old_domain) && !acme::is_public(domain) && !has_directory {
                env.insert("ACME_DIRECTORY".to_owned(), acme::LETS_ENCRYPT.to_owned());
            }
            vec![("CA_CERT", old.ca_cert, new.ca_cert)]
        }
        _ => {
            let url = env.get(DASHBOARD_URL_VARIABLE).cloned().unwrap_or_default();
            let host = url.parse::<http::Uri>().ok().and_then(|it| it.host().map(str::to_owned));
            let host = host.unwrap_or_default();
            let Some(to) = moved(&host.to_ascii_lowercase(), old_domain, domain) else {
                return Ok(env);
            };
            vec![(DASHBOARD_URL_VARIABLE, url.clone(), url.replacen(&host, &to, 1))]
        }
    };
    let number_of = |env: &Env, domain: Option<&String>| {
        (1..=MAX_FORMER_DOMAINS).find(|n| env.get(&former_name("DOMAIN", *n)) == domain)
    };
    if let Some(number) = number_of(&env, Some(domain)) {
        env.remove(&former_name("DOMAIN", number));
        for (name, ..) in &changes {
            env.remove(&former_name(name, number));
        }
    }
    let number = number_of(&env, Some(old_domain)).or_else(|| number_of(&env, None));
    let number = number.ok_or_else(|| {
        Error::invalid(format!(
            "the cluster has {MAX_FORMER_DOMAINS} former domains, which is the limit: unset one of the variables \
             FORMER_DOMAIN_1 to FORMER_DOMAIN_{MAX_FORMER_DOMAINS} of the app {app}"
        ))
    })?;
    env.insert(former_name("DOMAIN", number), old_domain.clone());
    for (name, old, new) in changes {
        env.insert(former_name(name, number), old);
        env.insert(name.to_owned(), new);
    }
    Ok(env)
}
