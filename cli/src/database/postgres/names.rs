//! How an app's variables refer to its databases: the default one by `PG…`, additional ones by `NAME_URL`.

use controller_api::resource_variables::{Vars, url_variable};

use super::DATABASE_APP;

/// The provider's variables for the database with this name, or for the default one.
pub fn variables(env: &Vars, name: Option<&str>) -> Option<Vars> {
    match name {
        None => env.contains_key(DATABASE_APP).then(|| env.clone()),
        Some(name) => from_url(env.get(&url_variable(name))?),
    }
}

/// The names of the app's databases other than the default one.
pub fn additional(env: &Vars) -> Vec<&str> {
    let default = variables(env, None).and_then(|mut vars| vars.remove("PGDATABASE"));
    let names = env.iter().filter_map(|(key, url)| {
        let name = key.strip_suffix("_URL")?;
        (from_url(url)?.remove("PGDATABASE") != default).then_some(name)
    });
    names.collect()
}

/// Parses a URL as the provider writes it: `postgres://USER:PASSWORD@leader.APP.discoverd:PORT/DATABASE`.
pub fn from_url(url: &str) -> Option<Vars> {
    let rest = url.strip_prefix("postgres://").or_else(|| url.strip_prefix("postgresql://"))?;
    let (credentials, rest) = rest.split_once('@')?;
    let (user, password) = credentials.split_once(':')?;
    let (address, path) = rest.split_once('/')?;
    let host = address.split(':').next()?;
    let app = host.strip_suffix(".discoverd")?.rsplit('.').next()?;
    let vars = [
        (DATABASE_APP, app),
        ("PGHOST", host),
        ("PGUSER", user),
        ("PGPASSWORD", password),
        ("PGDATABASE", path.split('?').next()?),
    ];
    Some(vars.map(|(key, value)| (key.to_owned(), value.to_owned())).into())
}
