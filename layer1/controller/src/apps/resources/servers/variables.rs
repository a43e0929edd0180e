//! The ID and the variables of a database on a team's server.
//!
//! The ID decides who may restore a database, and the variables reach every attached app. A team may control its
//! provider, so the controller derives both, and takes only the password and the locale from a response.

use appliance_api::provider::{LOCALE_VARIABLE, Provisioned};
use controller_api::resource_variables::Vars;
use controller_api::{DatabaseEngine, resource_alias};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// Generated names and passwords have this many bytes, in hexadecimal digits.
const GENERATED_BYTES: usize = 16;
/// The longest name of a locale, in bytes.
const MAX_LOCALE: usize = 100;

/// The ID that the platform's providers return for the request with this configuration and idempotency key.
pub(crate) fn expected_id(config: &Value, key: &str) -> String {
    let name = |of: &str| hex::encode(&Sha256::digest(format!("{of}:{key}"))[..GENERATED_BYTES]);
    let new = || format!("/databases/{}:{}", name("user"), name("database"));
    config["restore"].as_str().map_or_else(new, str::to_owned)
}

/// `None` if the response has an invalid ID, password or locale.
pub(super) fn derive(provider: &str, server: &str, response: &Provisioned) -> Option<Vars> {
    let engine = DatabaseEngine::find(provider)?;
    let (user, name) = response.id.strip_prefix("/databases/")?.split_once(':')?;
    let password = response.env.get(engine.password_variable)?.as_str();
    let locale = response.env.get(LOCALE_VARIABLE).map(String::as_str);
    if ![user, name, password].into_iter().all(is_generated) || !locale.is_none_or(is_locale) {
        return None;
    }
    let host = format!("leader.{}.discoverd", resource_alias(provider, &response.id));
    let url =
        |scheme: &str, port: u16| format!("{scheme}://{user}:{password}@{host}:{port}/{name}");
    let mut env = Vars::new();
    let mut set = |variables: &[&str], value: &str| {
        env.extend(variables.iter().map(|variable| ((*variable).to_owned(), value.to_owned())));
    };
    set(&[engine.marker], server);
    set(&[engine.id_variable], user);
    set(&[engine.password_variable], password);
    if engine == DatabaseEngine::POSTGRES {
        set(&["PGHOST"], &host);
        set(&["PGDATABASE"], name);
        set(&["DATABASE_URL"], &url("postgres", 5432));
        if let Some(locale) = locale {
            set(&[LOCALE_VARIABLE], locale);
        }
    } else if engine == DatabaseEngine::MYSQL {
        set(&["MYSQL_HOST"], &host);
        set(&["MYSQL_PORT"], "3306");
        set(&["MYSQL_PASSWORD"], password);
        set(&["MYSQL_DATABASE"], name);
        set(&["MYSQL_URL", "DATABASE_URL"], &url("mysql", 3306));
    } else {
        let url = url("mongodb", 27017);
        set(&["MONGO_HOST"], &host);
        set(&["MONGO_DATABASE"], name);
        set(&["DATABASE_URL"], &url);
        set(&["MONGO_URL", "MONGODB_URI"], &format!("{url}?replicaSet=rs0"));
    }
    Some(env)
}

pub(in crate::apps::resources) fn is_generated(text: &str) -> bool {
    text.len() == 2 * GENERATED_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_locale(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-@".contains(&byte);
    (1..=MAX_LOCALE).contains(&text.len()) && text.bytes().all(is_allowed)
}
