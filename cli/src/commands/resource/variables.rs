//! The variables through which an app uses a resource: the provider's own, or `NAME_URL` for an additional resource.

use std::collections::BTreeMap;

use controller_api::Resource;

type Vars = BTreeMap<String, String>;

const URL_SUFFIX: &str = "_URL";

/// Parses the value of `--as` or `--db`: `shadow`, `SHADOW` and `SHADOW_URL` are all the name `SHADOW`.
pub(in crate::commands) fn parse_name(text: &str) -> Result<String, String> {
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
pub(in crate::commands) fn url_variable(name: &str) -> String {
    format!("{name}{URL_SUFFIX}")
}

/// The provider's URL variable and its value, if it has one.
fn url(resource: &Resource) -> Option<(&String, &String)> {
    resource.env.iter().find(|(key, _)| key.ends_with(URL_SUFFIX))
}

/// The variables of a resource added under a name. Without a URL, each variable gets the name as a prefix.
pub(in crate::commands) fn named(resource: &Resource, name: &str) -> Vars {
    if let Some((_, url)) = url(resource) {
        return Vars::from([(url_variable(name), url.clone())]);
    }
    resource.env.iter().map(|(key, value)| (format!("{name}_{key}"), value.clone())).collect()
}

/// Whether the environment has any value of the resource, under the provider's name or another one.
pub(super) fn is_in_use(env: &Vars, resource: &Resource) -> bool {
    resource.env.iter().any(|pair| has(env, pair))
        || env.iter().any(|pair| is_named_copy(resource, pair))
}

/// The variables that hold the resource's URL.
pub(super) fn url_variables<'a>(env: &'a Vars, resource: &Resource) -> Vec<&'a str> {
    env.iter().filter(|pair| is_named_copy(resource, *pair)).map(|(key, _)| key.as_str()).collect()
}

fn has(env: &Vars, (key, value): (&String, &String)) -> bool {
    env.get(key) == Some(value)
}

/// Whether [`named`] produces this variable for some name.
fn is_named_copy(resource: &Resource, (key, value): (&String, &String)) -> bool {
    match url(resource) {
        Some((_, url)) => key.ends_with(URL_SUFFIX) && value == url,
        None => resource
            .env
            .iter()
            .any(|(own, same)| same == value && key.ends_with(&format!("_{own}"))),
    }
}

/// A free name, if the provider's own variables would replace those of another resource that the app uses.
pub(super) fn automatic_name(
    env: &Vars,
    provider: &str,
    resource: &Resource,
    others: &[Resource],
) -> Option<String> {
    let would_replace = |pair: (&String, &String)| {
        has(env, pair) && resource.env.get(pair.0).is_some_and(|new| new != pair.1)
    };
    if !others.iter().any(|other| other.env.iter().any(would_replace)) {
        return None;
    }
    let letters = |letter: char| if letter.is_ascii_alphanumeric() { letter } else { '_' };
    let base: String = provider.chars().map(letters).collect();
    let base = parse_name(&base).unwrap_or_else(|_| "RESOURCE".to_owned());
    (2..=env.len() + 2)
        .map(|number| format!("{base}_{number}"))
        .find(|name| named(resource, name).keys().all(|key| !env.contains_key(key)))
}

/// Removes a resource's variables. Those that the user has changed stay, and so do those that another resource in use
/// has too, such as the host of two databases.
pub(super) fn remove(env: &mut Vars, resource: &Resource, staying: &[Resource]) {
    let before = env.clone();
    let is_used = |other: &&Resource| {
        other.env.iter().any(|pair| has(&before, pair) && !has(&resource.env, pair))
    };
    let used: Vec<_> = staying.iter().filter(is_used).collect();
    let is_only_named = before.iter().any(|pair| is_named_copy(resource, pair))
        && url(resource).is_some_and(|url| !has(&before, url));
    env.retain(|key, value| {
        let pair = (key, &*value);
        let is_own = !is_only_named
            && has(&resource.env, pair)
            && !used.iter().any(|other| has(&other.env, pair));
        !is_own && !is_named_copy(resource, pair)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vars(text: &str) -> Vars {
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
        assert_eq!(automatic_name(&env, "postgres", &second, &others).unwrap(), "POSTGRES_2");
        env.insert("POSTGRES_2_URL".to_owned(), "taken".to_owned());
        assert_eq!(automatic_name(&env, "postgres", &second, &others).unwrap(), "POSTGRES_3");
        assert_eq!(automatic_name(&Vars::new(), "postgres", &second, &others), None);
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
    fn names_are_normalized() {
        for text in ["shadow", "SHADOW", "shadow_url"] {
            assert_eq!(parse_name(text).unwrap(), "SHADOW");
        }
        for text in ["", "_URL", "2x", "a-b", "a=b"] {
            assert!(parse_name(text).is_err(), "{text}");
        }
    }
}
