//! Replaces `${…}` with variables and generated values.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::document::Document;
use crate::helpers::Generator;
use crate::{DOMAIN_OVERRIDE, Error, Inputs, MAX_BYTES};

pub(crate) const MAX_DEPTH: usize = 32;
/// What each expression counts towards the size limit, beside its value.
const EXPRESSION_COST: usize = 64;

/// Where a text stands in the template.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place<'a> {
    Variable(&'a str),
    Env(&'a str),
    File(&'a str),
    Host(usize),
}

impl fmt::Display for Place<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable(name) => write!(f, "variables.{name}"),
            Self::Env(name) => write!(f, "config.env.{name}"),
            Self::File(path) => write!(f, "config.mounts.{path}"),
            Self::Host(index) => write!(f, "config.domains.{index}"),
        }
    }
}

/// How often each helper has been used in one place.
type Uses<'a> = BTreeMap<&'a str, u32>;

/// Resolves names on demand, so that their order in the file does not matter.
///
/// A name is a variable, else a helper; but a variable that consists of a helper always gets a value of its own.
/// Outside files, a name may also be an entry of `config.env` or have a default, as in `${NAME:-default}`, because
/// Dokploy leaves those to compose's `.env` parser. Files keep unknown names, which belong to the program that reads
/// the file. A substituted value is never expanded again.
pub(crate) struct Resolver<'a> {
    document: &'a Document,
    inputs: &'a Inputs<'a>,
    values: BTreeMap<Place<'a>, String>,
    stack: Vec<Place<'a>>,
    /// The places that generate a routed domain, and that domain.
    domains: BTreeMap<Place<'a>, String>,
    written: usize,
    undefined: BTreeSet<&'a str>,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(document: &'a Document, inputs: &'a Inputs<'a>) -> Result<Self, Error> {
        let mut resolver = Self {
            document,
            inputs,
            values: BTreeMap::new(),
            stack: Vec::new(),
            domains: BTreeMap::new(),
            written: 0,
            undefined: BTreeSet::new(),
        };
        resolver.assign_domains();
        for (name, value) in inputs.overrides {
            let place = resolver.overridden_place(name)?;
            resolver.values.insert(place, value.clone());
        }
        Ok(resolver)
    }

    /// The first generated domain of a service is its app's default domain, which any deployer may route.
    fn assign_domains(&mut self) {
        let mut served = BTreeSet::new();
        for (index, domain) in self.document.domains.iter().enumerate() {
            let place = self.domain_place(index);
            if !self.domains.contains_key(&place) && served.insert(&domain.service) {
                self.domains.insert(place, (self.inputs.default_domain)(&domain.service));
            }
        }
    }

    /// The variable that a domain's host consists of, or else the host itself.
    fn domain_place(&self, index: usize) -> Place<'a> {
        let name = single_name(&self.document.domains[index].host);
        let name = name.filter(|name| self.document.variables.contains_key(*name));
        name.map_or(Place::Host(index), Place::Variable)
    }

    fn overridden_place(&self, name: &'a str) -> Result<Place<'a>, Error> {
        let Document { variables, env, domains, .. } = self.document;
        if variables.contains_key(name) {
            Ok(Place::Variable(name))
        } else if env.contains_key(name) {
            Ok(Place::Env(name))
        } else if name == DOMAIN_OVERRIDE && !domains.is_empty() {
            Ok(self.domain_place(0))
        } else {
            let known: Vec<&str> = variables.keys().chain(env.keys()).map(String::as_str).collect();
            Err(Error::UnknownOverride { name: name.to_owned(), known: known.join(", ") })
        }
    }

    pub(crate) fn variable(&mut self, name: &'a str) -> Result<String, Error> {
        self.resolve(Place::Variable(name), &self.document.variables[name])
    }

    pub(crate) fn env(&mut self, name: &'a str) -> Result<String, Error> {
        self.resolve(Place::Env(name), &self.document.env[name])
    }

    pub(crate) fn host(&mut self, index: usize) -> Result<String, Error> {
        self.resolve(Place::Host(index), &self.document.domains[index].host)
    }

    pub(crate) fn file(&mut self, path: &'a str, text: &'a str) -> Result<String, Error> {
        self.substitute(Place::File(path), text, &mut Uses::new())
    }

    pub(crate) fn into_notes(self) -> impl Iterator<Item = String> {
        self.undefined.into_iter().map(|name| format!("${{{name}}} is undefined and left empty"))
    }

    fn resolve(&mut self, place: Place<'a>, text: &'a str) -> Result<String, Error> {
        if let Some(value) = self.values.get(&place) {
            return Ok(value.clone());
        }
        if self.stack.contains(&place) {
            return Err(Error::Cycle(place.to_string()));
        }
        let value = self.substitute(place, text, &mut Uses::new())?;
        self.values.insert(place, value.clone());
        Ok(value)
    }

    fn substitute(
        &mut self,
        place: Place<'a>,
        text: &'a str,
        uses: &mut Uses<'a>,
    ) -> Result<String, Error> {
        if self.stack.len() == MAX_DEPTH {
            return Err(Error::TooDeep);
        }
        self.stack.push(place);
        let is_file = matches!(place, Place::File(_));
        let literal = |text: &str| if is_file { text.to_owned() } else { text.replace("$$", "$") };
        let (mut result, mut rest) = (String::new(), text);
        while let Some((before, expression, after)) = next_expression(rest, !is_file) {
            let value = match before.ends_with('$') && !is_file {
                true => format!("{{{expression}}}"),
                false => self.evaluate(place, expression, uses)?,
            };
            self.count(before.len() + value.len())?;
            result.extend([literal(before), value]);
            rest = after;
        }
        self.count(rest.len())?;
        self.stack.pop();
        Ok(result + &literal(rest))
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.written += bytes;
        if self.written > MAX_BYTES { Err(Error::TooLarge) } else { Ok(()) }
    }

    fn evaluate(
        &mut self,
        place: Place<'a>,
        expression: &'a str,
        uses: &mut Uses<'a>,
    ) -> Result<String, Error> {
        // An expression costs time even if its value is empty.
        self.count(EXPRESSION_COST + place.to_string().len())?;
        let variables = &self.document.variables;
        let is_variable =
            variables.contains_key(expression) && place != Place::Variable(expression);
        let is_whole_variable = matches!(place, Place::Variable(name) if single_name(&variables[name]) == Some(expression));
        if (!is_variable || is_whole_variable)
            && let Some(value) = self.generate(place, expression, uses)?
        {
            return Ok(value);
        }
        if is_variable {
            return self.variable(expression);
        }
        if let Place::File(_) = place {
            return Ok(format!("${{{expression}}}"));
        }
        let split = expression.split_once('-');
        let name = split.map_or(expression, |(name, _)| name.trim_end_matches(':'));
        // `port = "${PORT:-80}"` with `PORT = "${port}"` in `config.env` is common, and is not a cycle.
        let refers_back = |text| single_name(text).is_some_and(|it| place == Place::Variable(it));
        let is_set = self.document.env.get(name).is_some_and(|text| !refers_back(text))
            && !self.stack.contains(&Place::Env(name));
        let value = if is_set { self.env(name)? } else { String::new() };
        match split {
            Some((_, default)) if value.is_empty() => return self.substitute(place, default, uses),
            None if !is_set => self.undefined.extend([name]),
            Some(_) | None => {}
        }
        Ok(value)
    }

    /// The value of a helper, or `None` if the expression names none.
    fn generate(
        &mut self,
        place: Place<'a>,
        expression: &'a str,
        uses: &mut Uses<'a>,
    ) -> Result<Option<String>, Error> {
        if expression == "domain" {
            return Ok(Some(self.domain(place)));
        }
        let (helper, argument) = expression.split_once(':').unwrap_or((expression, ""));
        // `${password:-default}` is a shell's or compose's syntax.
        if argument.starts_with(['-', '?', '+', '=']) {
            return Ok(None);
        }
        let nth = uses.entry(helper).and_modify(|count| *count += 1).or_default();
        let Inputs { seed, created_at, .. } = *self.inputs;
        let generator = Generator::new(seed, created_at, &place.to_string(), helper, *nth);
        if helper != "jwt" || argument.bytes().all(|byte| byte.is_ascii_digit()) {
            return generator.value(helper, argument);
        }
        let (secret, payload) = argument.split_once(':').unwrap_or((argument, ""));
        let secret = self.token_argument(place, secret)?;
        let claims = match payload {
            "" => serde_json::Map::new(),
            name => serde_json::from_str(&self.token_argument(place, name)?)
                .map_err(|_| Error::invalid(format!("variables.{name}"), "a JSON object"))?,
        };
        // Dokploy would sign with the name itself, which is public.
        Ok(Some(match secret.as_str() {
            "" => generator.value("jwt", "")?.unwrap_or_default(),
            secret => generator.token(secret, claims),
        }))
    }

    /// The variable's value, or an empty string if there is no other variable of that name.
    fn token_argument(&mut self, place: Place<'a>, name: &'a str) -> Result<String, Error> {
        if !self.document.variables.contains_key(name) || place == Place::Variable(name) {
            return Ok(String::new());
        }
        let value = self.variable(name)?;
        self.count(value.len())?;
        Ok(value)
    }

    fn domain(&self, place: Place<'a>) -> String {
        let label = match place {
            Place::Variable(name) => name.to_lowercase().replace('_', "-"),
            Place::Host(index) => {
                let domain = &self.document.domains[index];
                format!("{}-{}", domain.service, domain.port)
            }
            // Anywhere else, only the project's main domain is of any use.
            Place::Env(_) | Place::File(_) => {
                let main = self.document.domains.first().map(|_| self.domain_place(0));
                let known = main.and_then(|it| self.values.get(&it).or(self.domains.get(&it)));
                return known.cloned().unwrap_or_else(|| (self.inputs.default_domain)("web"));
            }
        };
        self.domains.get(&place).cloned().unwrap_or_else(|| (self.inputs.default_domain)(&label))
    }
}

/// `NAME` if the text is `${NAME}`.
fn single_name(text: &str) -> Option<&str> {
    text.strip_prefix("${")?.strip_suffix('}')
}

/// Splits a text at its first `${…}`. With `nests`, an expression may contain others.
fn next_expression(text: &str, nests: bool) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once("${")?;
    let mut depth = 0_usize;
    let end = rest.find(|character| {
        match character {
            '}' if depth == 0 => return true,
            '}' => depth -= 1,
            '{' if nests => depth += 1,
            _ => {}
        }
        false
    })?;
    Some((before, &rest[..end], &rest[end + 1..]))
}
