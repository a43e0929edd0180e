//! The variables that belong to an app's databases, and how a rollback treats them.
//!
//! Nothing about them is stored. The platform's providers generate the names and passwords of databases, so a release
//! shows by itself which databases it uses, even after their records have been deleted. The variables of any other
//! provider are recognized only while its resource is attached.

use std::collections::{BTreeMap, BTreeSet};

use appliance_api::provider::LOCALE_VARIABLE;

use crate::resource_variables::{Vars, url_variables};
use crate::variables::environments;
use crate::{DatabaseEngine, Release, Resource, Variable, files, references, resource_alias};

/// Generated names and passwords have this many hexadecimal digits.
const GENERATED_LENGTH: usize = 32;
/// How many variables a message names.
const MAX_LISTED: usize = 30;

/// What a URL, or the variables of an engine, say about one of the platform's databases.
#[derive(Clone, Copy, Debug)]
struct Login<'a> {
    /// The database's user, or the app of a Redis. It never changes.
    id: &'a str,
    password: Option<&'a str>,
    name: Option<&'a str>,
}

fn is_generated(text: &str) -> bool {
    text.len() == GENERATED_LENGTH && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_id(text: &str) -> bool {
    is_generated(text)
        || text.strip_prefix("redis-").is_some_and(|uuid| is_generated(&uuid.replace('-', "")))
}

/// The variables that an engine's provider sets besides the URLs and those that [`DatabaseEngine`] names. The first is
/// the database's name, if there is one.
fn other_variables(engine: DatabaseEngine) -> &'static [&'static str] {
    match engine {
        DatabaseEngine::POSTGRES => &["PGDATABASE", "PGHOST", LOCALE_VARIABLE],
        DatabaseEngine::MYSQL => &["MYSQL_DATABASE", "MYSQL_HOST", "MYSQL_PORT", "MYSQL_PASSWORD"],
        DatabaseEngine::MONGODB => &["MONGO_DATABASE", "MONGO_HOST"],
        _ => &["REDIS_HOST", "REDIS_PORT"],
    }
}

impl<'a> Login<'a> {
    fn from_url(url: &'a str) -> Option<Self> {
        let (login, address) = url.split_once("://")?.1.split_once('@')?;
        let (user, password) = login.split_once(':').filter(|(_, it)| is_generated(it))?;
        let host = address.split([':', '/', '?']).next()?.strip_suffix(".discoverd")?;
        let id = host.split('.').chain([user]).find(|part| is_id(part))?;
        let name = address.split(['/', '?']).nth(1).filter(|name| is_generated(name));
        Some(Self { id, password: Some(password), name })
    }

    fn from_engine(engine: DatabaseEngine, env: &'a Vars) -> Option<Self> {
        let generated =
            |name: &str| env.get(name).map(String::as_str).filter(|it| is_generated(it));
        let id = engine.id(env).filter(|id| is_id(id))?;
        let name = other_variables(engine).first().and_then(|name| generated(name));
        Some(Self { id, password: generated(engine.password_variable), name })
    }

    fn all(env: &'a Vars) -> impl Iterator<Item = Self> {
        let of_engines =
            DatabaseEngine::ALL.into_iter().filter_map(|it| Self::from_engine(it, env));
        env.values().filter_map(|value| Self::from_url(value)).chain(of_engines)
    }

    /// The login that a variable is a part of, as a URL or under one of the provider's names.
    fn of_variable(release: &'a Release, variable: &Variable) -> Option<Self> {
        let (env, name) = (variable.environment(release)?, variable.name.as_str());
        let has_name = |engine: &DatabaseEngine| {
            [engine.marker, engine.id_variable, engine.password_variable].contains(&name)
                || other_variables(*engine).contains(&name)
        };
        Self::from_url(env.get(name)?)
            .or_else(|| Self::from_engine(DatabaseEngine::ALL.into_iter().find(has_name)?, env))
    }
}

/// The variables through which the app uses the `attached` resources: the providers' own, and copies of their URLs.
pub fn managed(release: &Release, attached: &[Resource]) -> BTreeSet<Variable> {
    let ids: BTreeSet<_> =
        attached.iter().flat_map(|it| Login::all(&it.env)).map(|it| it.id).collect();
    let mut managed: BTreeSet<_> = Variable::all(release).map(|(variable, _)| variable).collect();
    managed
        .retain(|it| Login::of_variable(release, it).is_some_and(|login| ids.contains(login.id)));
    for resource in attached.iter().filter(|it| Login::all(&it.env).next().is_none()) {
        for (process_type, env) in environments(release) {
            let own = resource.env.iter().filter(|(name, value)| env.get(*name) == Some(value));
            let names = own.map(|(name, _)| name.as_str()).chain(url_variables(env, resource));
            managed.extend(names.map(|name| Variable::new(process_type, name)));
        }
    }
    managed.retain(|variable| references::template(release, variable).is_none());
    managed
}

/// The warning for a change that overwrites, hides or removes managed variables. `attached` are the app's resources.
pub fn warning(old: &Release, new: &Release, attached: &[Resource]) -> Option<String> {
    let managed = managed(old, attached);
    let hiding = Variable::all(new).filter(|(variable, value)| {
        let of_app = Variable::new("", &variable.name);
        variable.get(old).is_none() && managed.contains(&of_app) && of_app.get(old) != Some(*value)
    });
    let mut changed: BTreeSet<_> = hiding.map(|(variable, _)| variable).collect();
    changed.extend(managed.into_iter().filter(|it| it.get(new) != it.get(old)));
    let (verb, pronoun) = if changed.len() == 1 { ("is", "it") } else { ("are", "them") };
    (!changed.is_empty()).then(|| {
        format!(
            "{} {verb} managed by an attached database: after changing {pronoun}, the app may no longer reach that \
             database",
            list(&changed)
        )
    })
}

/// Maps the generated names and passwords to the IDs of their databases.
struct Databases<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Databases<'a> {
    fn new(logins: impl Iterator<Item = Login<'a>>) -> Self {
        let texts = |login: Login<'a>| {
            let texts = [Some(login.id), login.password, login.name];
            texts.into_iter().flatten().map(move |text| (text, login.id))
        };
        Self(logins.flat_map(texts).collect())
    }

    /// The database of each variable that has one, including those that contain a name or a password in other text.
    fn of_variables(&self, release: &'a Release) -> BTreeMap<Variable, &'a str> {
        let of_variable = |(variable, value): (Variable, &'a str)| {
            let id = match Login::of_variable(release, &variable) {
                Some(login) => login.id,
                None => words(value).find_map(|word| self.0.get(word).copied())?,
            };
            Some((variable, id))
        };
        Variable::all(release).filter_map(of_variable).collect()
    }
}

/// The parts of a text that could be a generated name or password.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-');
    words.chain(text.split(|c: char| !c.is_ascii_hexdigit()))
}

fn logins(release: &Release) -> impl Iterator<Item = Login<'_>> {
    environments(release).flat_map(|(_, env)| Login::all(env))
}

/// The release that a rollback from `current` to `target` deploys. It is the target, with these exceptions:
///
/// - The managed variables of `current` stay, unless the target's are for the same database.
/// - Every copy of a password is replaced by the latest one that the app is known to have.
/// - A database that was moved keeps its current server and host name.
/// - A database that was detached, removed or replaced by a fork does not return. Its variables get their current
///   values, or are removed.
///
/// The references of the result have yet to be resolved.
pub fn for_rollback(target: &Release, current: &Release, attached: &[Resource]) -> Release {
    let of_attached = || attached.iter().flat_map(|resource| Login::all(&resource.env));
    let databases = Databases::new(logins(target).chain(logins(current)).chain(of_attached()));
    let (before, now) = (databases.of_variables(target), databases.of_variables(current));
    let attached_ids: BTreeSet<_> = of_attached().map(|login| login.id).collect();
    let has_attached =
        |variable: &Variable| now.get(variable).filter(|id| attached_ids.contains(*id));
    let mut usable = attached_ids.clone();
    // The database that a fork has replaced stays attached.
    for (_, id) in before.iter().filter(|(variable, _)| has_attached(variable).is_some()) {
        usable.remove(id);
    }
    usable.extend(now.values());
    let passwords = logins(current).chain(of_attached());
    let passwords: BTreeMap<_, _> =
        passwords.filter_map(|it| Some((it.id, it.password?))).collect();
    let replacements: BTreeMap<_, _> =
        logins(target).filter_map(|it| Some((it.password?, *passwords.get(it.id)?))).collect();

    let mut release = target.clone();
    let keep_current = |release: &mut Release, variable: &Variable| {
        references::remove(release, variable);
        variable.set(release, variable.get(current).map(str::to_owned));
    };
    for (variable, id) in before.iter().filter(|(it, _)| references::template(target, it).is_none())
    {
        let old = variable.get(target).unwrap_or_default();
        let found = words(old).filter_map(|word| replacements.get_key_value(word));
        let found: BTreeSet<_> = found.collect();
        let value =
            found.into_iter().fold(old.to_owned(), |text, (old, new)| text.replace(old, new));
        // Without a URL of the database in the target, its old password cannot be found in other text.
        let lacks_password = passwords.get(id).is_some_and(|password| {
            !value.contains(password)
                && variable.get(current).is_some_and(|it| it.contains(password))
        });
        if lacks_password
            || !usable.contains(id)
            || has_attached(variable).is_some_and(|it| it != id)
        {
            keep_current(&mut release, variable);
        } else {
            variable.set(&mut release, Some(value));
        }
    }
    for variable in managed(current, attached) {
        if before.get(&variable).is_none_or(|id| Some(id) != now.get(&variable)) {
            keep_current(&mut release, &variable);
        }
    }
    for resource in attached {
        follow_move(&mut release, current, resource, &before);
    }
    references::unset_dangling(&mut release);
    release
}

/// The end of a database's host name, and the one that it has on the other kind of server.
fn host_names(resource: &Resource) -> Option<(DatabaseEngine, String, String)> {
    let engine = DatabaseEngine::ALL.into_iter().find(|it| it.id(&resource.env).is_some())?;
    let shared = format!(".{}.discoverd", engine.service?);
    let own = format!(".{}.discoverd", resource_alias(engine.provider, &resource.external_id));
    let is_shared = !resource.env.values().any(|value| value.contains(&own));
    Some(if is_shared { (engine, shared, own) } else { (engine, own, shared) })
}

/// Gives the variables of a database its current server. `owners` has the database of each variable that names one. Any
/// other variable follows only if it did so in `current`, because several databases have a shared server's name.
fn follow_move(
    release: &mut Release,
    current: &Release,
    resource: &Resource,
    owners: &BTreeMap<Variable, &str>,
) {
    let Some((engine, new, old)) = host_names(resource) else { return };
    let all = Variable::all(release).map(|(variable, value)| (variable, value.to_owned()));
    for (variable, value) in Vec::from_iter(all) {
        // A variable that has kept its current value may be another database's.
        if variable.get(current) == Some(value.as_str())
            || references::template(release, &variable).is_some()
        {
            continue;
        }
        let is_own = owners.get(&variable).copied() == engine.id(&resource.env);
        let server = resource.env.get(engine.marker).filter(|_| variable.name == engine.marker);
        let moved = server.cloned().unwrap_or_else(|| value.replace(&old, &new));
        if is_own || variable.get(current) == Some(moved.as_str()) {
            variable.set(release, Some(moved));
        }
    }
}

/// Sentences about the variables in which the release that a rollback has `deployed` differs from its `target`, and
/// about the files that should differ too.
pub fn rollback_notices(target: &Release, deployed: &Release) -> Vec<String> {
    let kept = Variable::all(deployed).filter(|(it, value)| it.get(target) != Some(*value));
    let kept: BTreeSet<_> = kept.map(|(variable, _)| variable).collect();
    let removed = Variable::all(target).map(|(variable, _)| variable);
    let removed: BTreeSet<_> =
        removed.filter(|variable| variable.get(deployed).is_none()).collect();
    let (old, new) = (target.label(), deployed.label());
    let kept = (!kept.is_empty())
        .then(|| format!("{new} is {old} with the current database variables: {}.", list(&kept)));
    let removed = (!removed.is_empty()).then(|| {
        format!(
            "{new} omits the variables of {old} for databases that the app no longer uses: {}.",
            list(&removed)
        )
    });
    let mut former: BTreeSet<_> = logins(target).filter_map(|it| it.password).collect();
    former.retain(|password| {
        let has_lost = |it: &Variable| it.get(deployed).is_some_and(|new| !new.contains(*password));
        Variable::all(target).any(|(it, old)| old.contains(*password) && has_lost(&it))
    });
    let has_former = |path: &&str| {
        let content = files::get(deployed, path).unwrap_or_default().content;
        let text = String::from_utf8_lossy(&content);
        former.iter().any(|password| text.contains(*password))
    };
    let stale = files::paths(deployed).filter(has_former).map(|path| {
        format!("The file {path} of {new} has a former database password: add the file again with the current one.")
    });
    kept.into_iter().chain(removed).chain(stale).collect()
}

#[doc(hidden)]
pub fn list(variables: &BTreeSet<Variable>) -> String {
    let names = Vec::from_iter(variables.iter().take(MAX_LISTED).map(ToString::to_string));
    match variables.len().saturating_sub(MAX_LISTED) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}
