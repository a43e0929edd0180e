//! How an app's variables refer to its databases: the default one by `PG…`, additional ones by `NAME_URL`.

use controller_api::Resource;

use super::{DATABASE_APP, Vars};
use crate::commands::resource::variables::url_variable;

/// The provider's names and passwords are longer. A shorter value may be part of any other text.
const MIN_GENERATED_LENGTH: usize = 16;

/// The provider's variables for the database with this name, or for the default one.
pub(super) fn variables(env: &Vars, name: Option<&str>) -> Option<Vars> {
    match name {
        None => env.contains_key(DATABASE_APP).then(|| env.clone()),
        Some(name) => from_url(env.get(&url_variable(name))?),
    }
}

/// The names of the app's databases other than the default one.
pub(in crate::commands) fn additional(env: &Vars) -> Vec<&str> {
    let default = variables(env, None).and_then(|mut vars| vars.remove("PGDATABASE"));
    let names = env.iter().filter_map(|(key, url)| {
        let name = key.strip_suffix("_URL")?;
        (from_url(url)?.remove("PGDATABASE") != default).then_some(name)
    });
    names.collect()
}

/// Removes the variables of additional databases that are among `own`, so that a copy of the app does not write to
/// them. Returns their names.
pub(in crate::commands) fn remove_additional(env: &mut Vars, own: &[Resource]) -> Vec<String> {
    let is_own = |name: &&str| {
        let database = variables(env, Some(name)).and_then(|mut vars| vars.remove("PGDATABASE"));
        own.iter().any(|resource| resource.env.get("PGDATABASE") == database.as_ref())
    };
    let names: Vec<_> = additional(env).into_iter().filter(is_own).map(str::to_owned).collect();
    env.retain(|key, _| !names.iter().any(|name| url_variable(name) == *key));
    names
}

/// Parses a URL as the provider writes it: `postgres://USER:PASSWORD@leader.APP.discoverd:PORT/DATABASE`.
fn from_url(url: &str) -> Option<Vars> {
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

/// Whether any variable refers to the database, such as a copy of its URL.
pub(super) fn refers_to(env: &Vars, database: &Vars) -> bool {
    let name = database.get("PGDATABASE").filter(|name| name.len() >= MIN_GENERATED_LENGTH);
    name.is_some_and(|name| env.values().any(|value| value.contains(name.as_str())))
}

/// Replaces the old database's name, user and password by the new one's in every variable.
pub(in crate::commands) fn replace_copies(env: &mut Vars, old: &Vars, new: &Vars) {
    for key in ["PGDATABASE", "PGUSER", "PGPASSWORD"] {
        let old = old.get(key).filter(|old| old.len() >= MIN_GENERATED_LENGTH);
        if let (Some(old), Some(new)) = (old, new.get(key)) {
            env.values_mut().for_each(|value| *value = value.replace(old, new));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(id: char) -> String {
        let long = |kind: char| format!("{kind}{}", id.to_string().repeat(31));
        format!(
            "postgres://{}:{}@leader.postgres.discoverd:5432/{}",
            long('u'),
            long('p'),
            long('d')
        )
    }

    #[test]
    fn additional_databases_are_found_by_their_url() {
        let mut env = from_url(&url('a')).unwrap();
        env.insert("DATABASE_URL".to_owned(), url('a'));
        env.insert("POOLED_URL".to_owned(), url('a') + "?pool=5");
        env.insert("SHADOW_URL".to_owned(), url('b'));
        env.insert("EXTERNAL_URL".to_owned(), "postgres://u:p@db.example.com/x".to_owned());
        assert_eq!(additional(&env), ["SHADOW"]);
        let shadow = variables(&env, Some("SHADOW")).unwrap();
        assert_eq!(shadow[DATABASE_APP], "postgres");
        assert_eq!(shadow["PGHOST"], "leader.postgres.discoverd");
        assert_eq!(shadow["PGDATABASE"], format!("d{}", "b".repeat(31)));
        assert_eq!(variables(&env, Some("EXTERNAL")), None);
        assert!(remove_additional(&mut env, &[]).is_empty());
        let own = [Resource { env: shadow, ..Resource::default() }];
        assert_eq!(remove_additional(&mut env, &own), ["SHADOW"]);
        assert!(!env.contains_key("SHADOW_URL") && env.contains_key("POOLED_URL"));
    }

    #[test]
    fn copies_of_a_url_follow_the_new_database() {
        let (old, new) = (from_url(&url('a')).unwrap(), from_url(&url('b')).unwrap());
        let with = |id| {
            Vars::from([
                ("SPRING_DATASOURCE_URL".to_owned(), format!("jdbc:{}?ssl=true", url(id))),
                ("SHADOW_URL".to_owned(), url('c')),
            ])
        };
        let mut env = with('a');
        assert!(refers_to(&env, &old));
        replace_copies(&mut env, &old, &new);
        assert_eq!(env, with('b'));
        assert!(!refers_to(&env, &old));
    }
}
