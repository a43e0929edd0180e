//! Variables that refer to others.
//!
//! A reference is a template such as `jdbc:postgresql://${PGHOST}/${PGDATABASE}`. The variable holds the resolved
//! value, so jobs and components need not know about references. The template is in the release's metadata, which
//! every client copies to the next release, and the controller resolves it again whenever it creates a release.

use std::collections::BTreeMap;

use crate::{Release, Variable, check_variable_name};

/// The start of the metadata keys `reference:NAME` and `reference:NAME:TYPE`.
pub const META_PREFIX: &str = "reference:";
/// The length of the longest chain of references.
const MAX_DEPTH: usize = 16;
/// The size of all resolved values of a release.
const MAX_KIB: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReferenceError {
    #[error("invalid reference in {0}: expected ${{NAME}}, or $${{ for a literal ${{")]
    Syntax(Variable),
    #[error(
        "the value of {0} refers to no variable: expected ${{NAME}} in it\n\
         hint: in a shell, put the value in single quotes"
    )]
    NoTarget(Variable),
    #[error(
        "{variable} refers to {target}, which is not set in the new release: set {target}, or change or unset {variable}"
    )]
    Missing { variable: Variable, target: String },
    #[error("references form a cycle: {0}")]
    Cycle(String),
    #[error("{0} is part of a chain of more than {MAX_DEPTH} references")]
    TooDeep(Variable),
    #[error("cannot resolve {0}: the values of all references can have at most {MAX_KIB} KiB")]
    TooLarge(Variable),
}

fn meta_key(variable: &Variable) -> String {
    match variable.process_type.as_str() {
        "" => format!("{META_PREFIX}{}", variable.name),
        process_type => format!("{META_PREFIX}{}:{process_type}", variable.name),
    }
}

/// The variables that are references, with their templates.
pub fn all(release: &Release) -> BTreeMap<Variable, String> {
    let references = release.meta.iter().filter_map(|(key, template)| {
        let key = key.strip_prefix(META_PREFIX)?;
        let (name, process_type) = key.split_once(':').unwrap_or((key, ""));
        Some((Variable::new(process_type, name), template.clone()))
    });
    references.collect()
}

pub fn template<'a>(release: &'a Release, variable: &Variable) -> Option<&'a str> {
    release.meta.get(&meta_key(variable)).map(String::as_str)
}

/// Makes a variable a reference. Its value is empty until the release is resolved.
pub fn set(release: &mut Release, variable: &Variable, template: String) {
    variable.set(release, Some(String::new()));
    release.meta.insert(meta_key(variable), template);
}

/// Makes a variable keep its value. Returns the template that it had.
pub fn remove(release: &mut Release, variable: &Variable) -> Option<String> {
    release.meta.remove(&meta_key(variable))
}

/// Updates the values of all references, and forgets those whose own variable was removed.
pub fn resolve(release: &mut Release) -> Result<(), ReferenceError> {
    let mut templates = all(release);
    templates.retain(|variable, _| {
        let is_set = variable.get(release).is_some();
        if !is_set {
            remove(release, variable);
        }
        is_set
    });
    let mut resolver = Resolver { release, templates: &templates, done: BTreeMap::new(), bytes: 0 };
    for variable in templates.keys() {
        resolver.resolve(variable, &mut Vec::new())?;
    }
    for (variable, (value, _)) in resolver.done {
        variable.set(release, Some(value));
    }
    Ok(())
}

/// Unsets the variables that refer to a missing one, directly or through others, and returns their names.
pub fn unset_dangling(release: &mut Release) -> Vec<String> {
    let mut unset = Vec::new();
    for _ in 0..MAX_DEPTH {
        let before = unset.len();
        for (variable, template) in all(release) {
            let is_missing = |(_, name): &Part<'_>| {
                name.is_some_and(|name| find_target(release, &variable, name).is_none())
            };
            let parts = parse(&variable, &template).unwrap_or_default();
            if variable.get(release).is_some() && parts.iter().any(is_missing) {
                variable.set(release, None);
                remove(release, &variable);
                unset.push(variable.to_string());
            }
        }
        if unset.len() == before {
            break;
        }
    }
    unset
}

/// Forgets the references that a client has overwritten. A client that sends a whole release may not know about
/// references: it changes the value and copies the template from `current`.
pub fn forget_overwritten(release: &mut Release, current: &Release) {
    let mut changed = all(release);
    changed.retain(|variable, copied| {
        template(current, variable) == Some(copied.as_str())
            && variable.get(release) != variable.get(current)
    });
    if changed.is_empty() {
        return;
    }
    let mut resolved = release.clone();
    let is_valid = resolve(&mut resolved).is_ok();
    for variable in changed.keys() {
        if !is_valid || variable.get(release) != variable.get(&resolved) {
            remove(release, variable);
        }
    }
}

/// Literal text, and the name in the `${…}` that follows it.
type Part<'a> = (&'a str, Option<&'a str>);

fn parse<'a>(variable: &Variable, template: &'a str) -> Result<Vec<Part<'a>>, ReferenceError> {
    let (mut parts, mut rest) = (Vec::new(), template);
    while let Some((text, after)) = rest.split_once("${") {
        if text.ends_with('$') {
            parts.extend([(text, None), ("{", None)]);
            rest = after;
            continue;
        }
        let closed = after.split_once('}').filter(|(name, _)| check_variable_name(name).is_ok());
        let (name, after) = closed.ok_or_else(|| ReferenceError::Syntax(variable.clone()))?;
        parts.push((text, Some(name)));
        rest = after;
    }
    if parts.iter().all(|(_, name)| name.is_none()) {
        return Err(ReferenceError::NoTarget(variable.clone()));
    }
    parts.push((rest, None));
    Ok(parts)
}

/// The variable that a name stands for. For a process type, a variable's own name stands for the app's variable.
fn find_target(release: &Release, from: &Variable, name: &str) -> Option<Variable> {
    let own = Some(Variable::new(&from.process_type, name)).filter(|own| own != from);
    own.into_iter().chain([Variable::new("", name)]).find(|target| target.get(release).is_some())
}

struct Resolver<'a> {
    release: &'a Release,
    templates: &'a BTreeMap<Variable, String>,
    /// The value of each resolved reference, and the length of its longest chain.
    done: BTreeMap<Variable, (String, usize)>,
    bytes: usize,
}

impl Resolver<'_> {
    /// Adds a reference to `done`. `path` has the references that are waiting for it.
    fn resolve(
        &mut self,
        variable: &Variable,
        path: &mut Vec<Variable>,
    ) -> Result<(), ReferenceError> {
        let templates = self.templates;
        let Some(template) = templates.get(variable).filter(|_| !self.done.contains_key(variable))
        else {
            return Ok(());
        };
        if path.contains(variable) {
            let cycle = path.iter().skip_while(|it| *it != variable).chain([variable]);
            let names = Vec::from_iter(cycle.map(ToString::to_string));
            return Err(ReferenceError::Cycle(names.join(" -> ")));
        }
        if path.len() >= MAX_DEPTH {
            return Err(ReferenceError::TooDeep(variable.clone()));
        }
        path.push(variable.clone());
        let (mut value, mut depth) = (String::new(), 1);
        for (text, name) in parse(variable, template)? {
            let mut inserted = "";
            if let Some(name) = name {
                let target = find_target(self.release, variable, name).ok_or_else(|| {
                    ReferenceError::Missing { variable: variable.clone(), target: name.to_owned() }
                })?;
                self.resolve(&target, path)?;
                inserted = match self.done.get(&target) {
                    Some((value, below)) => {
                        depth = depth.max(below + 1);
                        value
                    }
                    None => target.get(self.release).unwrap_or_default(),
                };
            }
            self.bytes += text.len() + inserted.len();
            if self.bytes > MAX_KIB << 10 {
                return Err(ReferenceError::TooLarge(variable.clone()));
            }
            value.extend([text, inserted]);
        }
        if depth > MAX_DEPTH {
            return Err(ReferenceError::TooDeep(variable.clone()));
        }
        path.pop();
        self.done.insert(variable.clone(), (value, depth));
        Ok(())
    }
}
