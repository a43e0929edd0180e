//! The variables through which an app uses a resource: the provider's own, or `NAME_URL` for an additional resource.

use std::collections::BTreeMap;

use crate::Resource;

pub type Vars = BTreeMap<String, String>;

/// The variable that several engines offer.
pub const DATABASE_URL: &str = "DATABASE_URL";
const URL_SUFFIX: &str = "_URL";
/// The providers' names and passwords are longer. A shorter value may be part of any other text.
pub const MIN_GENERATED_LENGTH: usize = 16;

/// Parses the value of `--as` or `--db`: `shadow`, `SHADOW` and `SHADOW_URL` are all the name `SHADOW`.
pub fn parse_name(text: &str) -> Result<String, String> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_suffix(URL_SUFFIX).unwrap_or(&upper);
    let is_valid = name.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if is_valid {
        Ok(name.to_owned())
    } else {
        Err("expected a letter followed by letters, digits or underscores".to_owned())
    }
}

/// The variable that holds the URL of the resource with this name.
pub fn url_variable(name: &str) -> String {
    format!("{name}{URL_SUFFIX}")
}

/// The provider's URL variable and its value, if it has one.
fn url(resource: &Resource) -> Option<(&String, &String)> {
    resource.env.iter().find(|(key, _)| key.ends_with(URL_SUFFIX))
}

fn is_url_variable(key: &str) -> bool {
    key.ends_with(URL_SUFFIX) || key.ends_with("_URI")
}

/// The password in `SCHEME://USER:PASSWORD@…`.
pub fn password_in(url: &str) -> Option<&str> {
    Some(url.split_once("://")?.1.split_once('@')?.0.split_once(':')?.1)
}

/// The variables of a resource added under a name. Without a URL, each variable gets the name as a prefix.
pub fn named(resource: &Resource, name: &str) -> Vars {
    if let Some((_, url)) = url(resource) {
        return Vars::from([(url_variable(name), url.clone())]);
    }
    resource.env.iter().map(|(key, value)| (format!("{name}_{key}"), value.clone())).collect()
}

/// Whether the environment has any value of the resource, under any name or in an edited URL.
pub fn is_in_use(env: &Vars, resource: &Resource) -> bool {
    resource.env.iter().any(|pair| has(env, pair))
        || env.iter().any(|pair| is_named_copy(resource, pair))
        || url(resource).and_then(|(_, url)| password_in(url)).is_some_and(|it| refer_to(env, it))
}

/// The variables that hold the resource's URL.
pub fn url_variables<'a>(env: &'a Vars, resource: &Resource) -> Vec<&'a str> {
    env.iter().filter(|pair| is_named_copy(resource, *pair)).map(|(key, _)| key.as_str()).collect()
}

fn has(env: &Vars, (key, value): (&String, &String)) -> bool {
    env.get(key) == Some(value)
}

/// Whether [`named`] produces this variable for some name.
fn is_named_copy(resource: &Resource, (key, value): (&String, &String)) -> bool {
    match url(resource) {
        // A viewer gets only empty values.
        _ if value.is_empty() && resource.env.values().all(String::is_empty) => false,
        Some(_) => {
            let is_same = |(own, url): (&String, &String)| is_url_variable(own) && url == value;
            is_url_variable(key) && resource.env.iter().any(is_same)
        }
        None => resource
            .env
            .iter()
            .any(|(own, same)| same == value && key.ends_with(&format!("_{own}"))),
    }
}

/// The variables that add a resource to an app without displacing any of its `others`, and the name that it has in
/// them. Without a `name`, they are the provider's own if possible.
pub fn for_app(
    env: &Vars,
    provider: &str,
    resource: &Resource,
    name: Option<String>,
    others: &[Resource],
) -> (Option<String>, Vars) {
    if let Some(name) = name {
        return (Some(name.clone()), named(resource, &name));
    }
    // The other resource whose variable would be replaced.
    let holder = |(key, new): (&String, &String)| {
        let old = env.get_key_value(key).filter(|(_, old)| *old != new)?;
        others.iter().find(|other| has(&other.env, old) || is_named_copy(other, old))
    };
    let letters = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let base: String = provider.chars().map(letters).collect();
    let base = parse_name(&base).unwrap_or_else(|_| "RESOURCE".to_owned());
    let mut own = resource.env.clone();
    if let Some((key, url)) = resource.env.get_key_value(DATABASE_URL)
        && resource.database_service().is_some()
        && env.get(key).is_some_and(|old| old != url)
    {
        let is_free = env.get(&url_variable(&base)).is_none_or(|old| old == url);
        if own.keys().filter(|key| is_url_variable(key)).count() > 1 {
            own.remove(key);
        } else if is_free && holder((key, url)).is_some_and(|it| it.provider != resource.provider) {
            own.remove(key);
            own.insert(url_variable(&base), url.clone());
        }
    }
    if own.iter().all(|pair| holder(pair).is_none()) {
        return (None, own);
    }
    let is_free = |name: &String| named(resource, name).keys().all(|key| !env.contains_key(key));
    let name = (2..=env.len() + 2).map(|number| format!("{base}_{number}")).find(is_free);
    let added = name.as_ref().map_or(own, |name| named(resource, name));
    (name, added)
}

/// Removes a resource's variables. Those that the user has changed stay, and so do those that another resource in use
/// has too, such as the host of two databases.
pub fn remove(env: &mut Vars, resource: &Resource, staying: &[Resource]) {
    let before = env.clone();
    let is_used = |other: &&Resource| {
        other.env.iter().any(|pair| has(&before, pair) && !has(&resource.env, pair))
    };
    let used: Vec<_> = staying.iter().filter(is_used).collect();
    let is_only_named = before.iter().any(|pair| is_named_copy(resource, pair))
        && url(resource).is_some_and(|(_, url)| {
            let is_secret =
                |value: &String| value == url || Some(value.as_str()) == password_in(url);
            !resource.env.iter().any(|pair| has(&before, pair) && is_secret(pair.1))
        });
    env.retain(|key, value| {
        let pair = (key, &*value);
        let is_own = !is_only_named
            && has(&resource.env, pair)
            && !used.iter().any(|other| has(&other.env, pair));
        !is_own && !is_named_copy(resource, pair)
    });
}

/// Whether any variable contains a name that a provider generated, as a copy of a URL does.
pub fn refer_to(env: &Vars, name: &str) -> bool {
    name.len() >= MIN_GENERATED_LENGTH && env.values().any(|value| value.contains(name))
}

/// Makes the variables that refer to one resource refer to another: URLs, then the names and passwords in any text.
pub fn replace_copies(env: &mut Vars, old: &Vars, new: &Vars) {
    let pairs = || old.iter().filter_map(|(key, old)| Some((key, old, new.get(key)?)));
    for (key, value) in env.iter_mut() {
        let same =
            pairs().find(|(own, old, _)| *old == value && (*own == key || is_url_variable(own)));
        if let Some((_, _, new)) = same {
            value.clone_from(new);
            continue;
        }
        for (_, old, new) in pairs().filter(|(_, old, _)| old.len() >= MIN_GENERATED_LENGTH) {
            *value = value.replace(old, new);
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn vars(text: &str) -> Vars {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn database(id: &str) -> Resource {
        let env = vars(&format!("PGHOST=h PGDATABASE={id} DATABASE_URL=postgres://h/{id}"));
        Resource { env, ..Resource::default() }
    }

    #[test]
    fn a_second_database_gets_a_free_name() {
        let (first, second) = (database("a"), database("b"));
        let others = [first.clone()];
        let mut env = first.env;
        let name = |env: &Vars| for_app(env, "postgres", &second, None, &others).0;
        assert_eq!(name(&env).unwrap(), "POSTGRES_2");
        env.insert("POSTGRES_2_URL".to_owned(), "taken".to_owned());
        assert_eq!(name(&env).unwrap(), "POSTGRES_3");
        assert_eq!(name(&Vars::new()), None);
    }

    fn of_engine(provider: char, env: &str) -> Resource {
        let provider = format!("0{provider}000000-0000-4000-8000-000000000001").parse().ok();
        Resource { provider, env: vars(env), ..Resource::default() }
    }

    #[test]
    fn databases_of_two_engines_keep_the_first_database_url() {
        let pg = "FLYNN_POSTGRES=postgres PGPASSWORD=a DATABASE_URL=postgres://u:a@h/d";
        let my = "FLYNN_MYSQL=mariadb MYSQL_URL=mysql://u:b@h/d DATABASE_URL=mysql://u:b@h/d";
        let both = [("postgres", of_engine('a', pg)), ("mysql", of_engine('b', my))];
        for (first, second, variable) in [(0, 1, "MYSQL_URL"), (1, 0, "POSTGRES_URL")] {
            let (others, (provider, second)) = ([both[first].1.clone()], &both[second]);
            let mut env = others[0].env.clone();
            let (name, added) = for_app(&env, provider, second, None, &others);
            assert_eq!((name, added.len()), (None, 2 + usize::from(first == 1)), "{added:?}");
            env.extend(added);
            assert_eq!(url_variables(&env, second), [variable]);
            remove(&mut env, second, &others);
            assert_eq!(env, others[0].env);
        }
        let external = vars("DATABASE_URL=postgres://db.example.com");
        let replaces = |(provider, resource): &(&str, Resource)| {
            for_app(&external, provider, resource, None, &[]).1.contains_key(DATABASE_URL)
        };
        assert_eq!(both.each_ref().map(replaces), [true, false]);
    }

    #[test]
    fn copies_of_a_url_follow_the_new_database() {
        let with = |id: &str, text: &str| vars(&text.replace('#', &id.repeat(32)));
        let resource = "PGUSER=u# PGPASSWORD=p# PGPORT=5432 DATABASE_URL=postgres://u#:p#@h/d";
        let app = "PGUSER=u# A_URL=postgres://u#:p#@h/d JDBC=jdbc:h?user=u#&password=p# PORT=5432";
        let (old, mut env) = (with("a", resource), with("a", app));
        assert!(refer_to(&env, &old["PGUSER"]));
        replace_copies(&mut env, &old, &with("b", &resource.replace("5432", "5433")));
        assert_eq!(env, with("b", app));
        assert!(!refer_to(&env, &old["PGUSER"]));
    }

    #[test]
    fn removing_one_database_keeps_the_variables_of_the_other() {
        let (first, second) = (database("a"), database("b"));
        let mut both = first.env.clone();
        both.extend(named(&second, "SHADOW"));

        assert_eq!(url_variables(&both, &first), ["DATABASE_URL"]);
        assert_eq!(url_variables(&both, &second), ["SHADOW_URL"]);

        let mut env = both.clone();
        remove(&mut env, &second, &[]);
        assert_eq!(env, first.env);

        remove(&mut both, &first, &[second]);
        assert_eq!(both, vars("SHADOW_URL=postgres://h/b"));
    }

    #[test]
    fn variables_without_a_url_get_a_prefix() {
        let resource = Resource { env: vars("TOKEN=t"), ..Resource::default() };
        let mut env = named(&resource, "MAIL");
        assert_eq!(env, vars("MAIL_TOKEN=t"));
        assert!(is_in_use(&env, &resource));
        remove(&mut env, &resource, &[]);
        assert!(env.is_empty());
    }

    #[test]
    fn a_resource_with_an_edited_url_is_in_use() {
        let url = format!("redis://default:{}@h", "a".repeat(32));
        let resource = Resource { env: vars(&format!("REDIS_URL={url}")), ..Resource::default() };
        assert!(is_in_use(&vars(&format!("QUEUE_URL={url}/1")), &resource));
        assert!(!is_in_use(&vars("QUEUE_URL=redis://default:other@h"), &resource));
    }

    #[test]
    fn names_are_normalized() {
        for text in ["shadow", "SHADOW", "shadow_url"] {
            assert_eq!(parse_name(text).unwrap(), "SHADOW");
        }
        for text in ["", "_URL", "2x", "a-b", "a=b"] {
            assert!(parse_name(text).is_err(), "{text}");
        }
    }
}
