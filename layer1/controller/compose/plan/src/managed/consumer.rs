//! Finds a database's credentials in the variables of other services, and turns them into references.
//!
//! A managed database has generated credentials, so a consumer works only if every place that has the old ones is
//! found. Whatever is in doubt is an obstacle, and then the image runs as written.

use std::collections::{BTreeMap, BTreeSet};

use percent_encoding::percent_decode_str;

use super::engine::{ENGINES, Engine, Login};
use crate::names::mentions;
use crate::{Service, Value};

/// The database that is replaced.
pub(super) struct Target<'a> {
    pub(super) engine: &'static Engine,
    pub(super) names: &'a BTreeSet<String>,
    pub(super) login: Login<'a>,
}

/// How one service uses the database.
#[derive(Default)]
pub(super) struct Usage {
    /// The new values. `None` leaves the variable to the provider.
    pub(super) variables: BTreeMap<String, Option<Value>>,
    /// The names of the databases that it connects to.
    pub(super) databases: BTreeSet<String>,
    /// What its separate variables contain.
    found: BTreeSet<Role>,
    /// What its URLs and host variables lack.
    needed: BTreeSet<Role>,
    has_address: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Password,
    User,
    Database,
}

impl Role {
    fn variable(self, engine: &Engine) -> Option<&'static str> {
        match self {
            Self::Password => Some(engine.password),
            Self::User => engine.user,
            Self::Database => engine.database,
        }
    }
}

fn reference(variable: &str) -> String {
    format!("${{{variable}}}")
}

fn has_any(text: &str, parts: &[&str]) -> bool {
    parts.iter().any(|part| text.contains(part))
}

impl Target<'_> {
    /// Returns `None` for a service that does not use the database, and an error if it cannot be converted.
    pub(super) fn usage(&self, service: &Service, depends: bool) -> Result<Option<Usage>, String> {
        let (engine, mut usage) = (self.engine, Usage::default());
        let roles = [Role::Password, Role::User, Role::Database];
        let roles = roles.into_iter().filter(|role| role.variable(engine).is_some());
        let roles: BTreeSet<Role> = roles.collect();
        let mut conflict = None;
        for (name, value) in &service.env {
            let Value::Text(value) = value else { continue };
            let key = name.to_ascii_uppercase();
            if let Some(url) = Url::parse(value).filter(|url| self.is_host(url.address)) {
                let template =
                    self.rewrite(&url, &mut usage).map_err(|why| format!("{name} {why}"))?;
                usage.variables.insert(name.clone(), Some(Value::Reference(template)));
            } else if let Some(role) = self.role(&key, value) {
                let variable = role.variable(engine).unwrap_or_default();
                let new = (name != variable).then(|| Value::Reference(reference(variable)));
                usage.variables.insert(name.clone(), new);
                usage.found.insert(role);
                usage.databases.extend((role == Role::Database).then(|| value.clone()));
            } else if self.is_host(value) && self.is_address(&key, value) {
                usage.has_address = true;
                usage.needed.extend(&roles);
                usage.variables.extend((name == engine.host).then(|| (name.clone(), None)));
            } else if self.is_connection_string(value) {
                return Err(format!("{name} has a connection string that cannot be rewritten"));
            } else if name == engine.host
                || roles.iter().any(|it| it.variable(engine) == Some(name))
            {
                conflict = Some(name);
            }
        }
        let is_named = |text: &str| self.names.iter().any(|name| mentions(text, name));
        if service.scripts().any(|text| is_named(text) && self.has_secret(text)) {
            return Err("a command or mounted file has its credentials".to_owned());
        }
        if !usage.has_address {
            // The image may have the host name as a default.
            if !depends && usage.found != roles && !service.scripts().any(is_named) {
                return Ok(None);
            }
            usage.needed = roles;
        }
        if let Some(role) = usage.needed.difference(&usage.found).next() {
            let what = match role {
                Role::Password => "password",
                Role::User => "user name",
                Role::Database => "database name",
            };
            return Err(format!("no variable has the {what}"));
        }
        match conflict {
            Some(name) => Err(format!("it uses {name} for something else")),
            None => Ok(Some(usage)),
        }
    }

    /// Whether `address` is one of the database's names, with or without its port.
    fn is_host(&self, address: &str) -> bool {
        let (host, port) = address.split_once(':').unwrap_or((address, self.engine.port));
        port == self.engine.port && self.names.contains(&host.to_ascii_lowercase())
    }

    /// A name such as `postgres` can also be that of a driver or user, so the variable must look like an address.
    fn is_address(&self, key: &str, value: &str) -> bool {
        value.contains(':')
            || self.engine.words.contains(&key)
            || has_any(key, &["HOST", "SERVER", "ADDR", "URL", "URI", "ENDPOINT", "SEED"])
    }

    /// Whether the text has the password, or an address if no password is needed yet.
    fn has_secret(&self, text: &str) -> bool {
        let has_address = |name: &String| {
            has_any(text, &[&format!("//{name}:"), &format!("{name}:{}", self.engine.port)])
        };
        match self.login.password {
            "" => self.names.iter().any(has_address),
            password => text.contains(password),
        }
    }

    fn is_connection_string(&self, value: &str) -> bool {
        let has_host = |name: &String| {
            let forms =
                [format!("={name}"), format!("@{name}"), format!("{name}:{}", self.engine.port)];
            mentions(value, name)
                && (forms.iter().any(|it| value.contains(it)) || value.contains('{'))
        };
        value.contains([' ', ';', ',', '@', '{', '(', '?']) && self.names.iter().any(has_host)
    }

    /// A variable has a credential if both its value and its name say so: an admin's password may be the same text.
    fn role(&self, key: &str, value: &str) -> Option<Role> {
        let (engine, login) = (self.engine, &self.login);
        let names_engine = |engine: &Engine| has_any(key, engine.words);
        let generic: &[&str] = match engine.user {
            Some(_) => &["DB", "DATABASE", "DATASOURCE", "SQL"],
            None => &["CACHE", "BROKER", "QUEUE"],
        };
        let is_generic = has_any(key, generic) && !ENGINES.into_iter().any(names_engine);
        if !(names_engine(engine) || is_generic) || key.ends_with("_FILE") {
            return None;
        }
        let is_database = ["NAME", "DB", "DATABASE"].iter().any(|suffix| key.ends_with(suffix));
        let (role, expected) = match () {
            () if has_any(key, &["PASS", "PWD"]) => (Role::Password, login.password),
            () if has_any(key, &["USER", "LOGIN"]) => (Role::User, login.user),
            () if is_database && !key.contains("HOST") => (Role::Database, login.database),
            () => return None,
        };
        let is_known = !value.is_empty() || (role == Role::Password && names_engine(engine));
        (value == expected && is_known && role.variable(engine).is_some()).then_some(role)
    }

    /// Returns the template for a URL of the database. The error completes a sentence about the variable.
    fn rewrite(&self, url: &Url<'_>, usage: &mut Usage) -> Result<String, &'static str> {
        let (engine, login) = (self.engine, &self.login);
        let escape = |text: &str| text.replace("${", "$${");
        let is = |written: &str, expected: &str| {
            written == expected || percent_decode_str(written).decode_utf8_lossy() == expected
        };
        if !has_any(&url.scheme.to_ascii_uppercase(), engine.words) || url.scheme.contains("+srv") {
            return Err("has a URL of an unknown kind");
        }
        usage.has_address = true;
        let (host, password) = (reference(engine.host), reference(engine.password));
        let (scheme, address) = (escape(url.scheme), format!("{host}:{}", engine.port));
        let (Some(user), Some(database)) = (engine.user, engine.database) else {
            if url.scheme != "redis" || url.query.contains("password") {
                return Err("has a URL of an unknown kind");
            }
            let query =
                if url.query.is_empty() { String::new() } else { format!("?{}", url.query) };
            let rest = escape(&format!("{}{query}", url.path));
            return Ok(format!("redis://default:{password}@{address}{rest}"));
        };
        let (user, mut has_login) = (reference(user), url.login.is_some());
        let mut parameters = Vec::new();
        for parameter in url.query.split('&').filter(|it| !it.is_empty()) {
            match parameter.split_once('=').unwrap_or((parameter, "")) {
                // The managed user is defined in its own database, and the driver finds the replica set.
                ("authSource" | "replicaSet" | "directConnection", _) => {}
                ("user", name) if is(name, login.user) => parameters.push(format!("user={user}")),
                ("user", _) => return Err("has another user"),
                ("password", _) => {
                    has_login = true;
                    parameters.push(format!("password={password}"));
                }
                _ => parameters.push(escape(parameter)),
            }
        }
        let prefix = match url.login.map(|it| it.split_once(':').unwrap_or((it, ""))) {
            Some((name, _)) if !is(name, login.user) => return Err("has another user"),
            Some(_) => format!("{user}:{password}@"),
            // A server without users accepts any client.
            None if login.user.is_empty() && engine.provider == "mongodb" => {
                format!("{user}:{password}@")
            }
            None => {
                usage.needed.extend([Role::User, Role::Password].iter().filter(|_| !has_login));
                String::new()
            }
        };
        match url.path.trim_start_matches('/') {
            "" => drop(usage.needed.insert(Role::Database)),
            name => drop(usage.databases.insert(name.to_owned())),
        }
        let query = if parameters.is_empty() { "" } else { "?" };
        let (database, parameters) = (reference(database), parameters.join("&"));
        Ok(format!("{scheme}://{prefix}{address}/{database}{query}{parameters}"))
    }
}

/// `SCHEME://[LOGIN@]ADDRESS[/PATH][?QUERY]`. Compose files often have passwords that are not percent-encoded.
struct Url<'a> {
    scheme: &'a str,
    login: Option<&'a str>,
    address: &'a str,
    path: &'a str,
    query: &'a str,
}

impl<'a> Url<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let is_scheme = scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-:".contains(c));
        let (login, rest) = rest.rsplit_once('@').map_or((None, rest), |(a, b)| (Some(a), b));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        (is_scheme && !path.contains([' ', ';', ','])).then_some(Self {
            scheme,
            login,
            address,
            path,
            query,
        })
    }
}
