//! Combines files into one tree: override files, `include` and `extends`.

use std::collections::BTreeMap;

use crate::dotenv::{self, Variables};
use crate::expand::{expand_resource, expand_service};
use crate::interpolate::{Lookup, interpolate_document};
use crate::merge::{apply_tags, merge};
use crate::report::Report;
use crate::{Location, Node, ProjectPath, Source, Value, keys, text, yaml};

/// The longest chain of `include` or `extends`.
const MAX_CHAIN: usize = 16;

pub(crate) struct Loader<'a> {
    pub(crate) source: &'a dyn Source,
    pub(crate) report: Report,
    /// The files that are being included, outermost first.
    pub(crate) including: Vec<ProjectPath>,
    /// A file could not be read, so that references to its content cannot be checked.
    pub(crate) is_incomplete: bool,
}

/// What the values of a file are resolved against.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) directory: &'a ProjectPath,
    pub(crate) lookup: Lookup<'a>,
}

impl Loader<'_> {
    /// Reads the YAML documents of the file that `reference` names.
    pub(crate) fn parse(&mut self, reference: &Node, directory: &ProjectPath) -> Vec<Node> {
        let documents = self.try_parse(reference, directory);
        self.is_incomplete |= documents.is_none();
        documents.unwrap_or_default()
    }

    fn try_parse(&mut self, reference: &Node, directory: &ProjectPath) -> Option<Vec<Node>> {
        let (path, text) = self.read(reference, directory, true)?;
        let mut documents = yaml::parse(&text, path.as_str(), &mut self.report)?;
        documents.retain(|document| !document.is_null());
        if let Some(document) = documents.iter().find(|document| document.as_map().is_none()) {
            let message = "invalid compose file: expected a mapping with the key \"services\"";
            self.report.error(&document.location, message);
            return None;
        }
        Some(documents)
    }

    fn read(
        &mut self,
        reference: &Node,
        directory: &ProjectPath,
        is_required: bool,
    ) -> Option<(ProjectPath, String)> {
        let Some(path) = reference.as_str().filter(|path| !path.contains("://")) else {
            self.report.invalid("file", reference, "the path of a local file");
            return None;
        };
        let path = directory.join(path);
        let origin = (&*reference.describe(), &reference.location);
        let text = text::read(self.source, &path, origin, is_required, &mut self.report)?;
        Some((path, text))
    }

    /// Reads the given env files, or else `.env` in `default` if it exists.
    pub(crate) fn read_variables(
        &mut self,
        files: &[Node],
        default: &ProjectPath,
        scope: Scope<'_>,
    ) -> Variables {
        let implicit = [Node::new(Value::String(".env".into()), &Location::default())];
        let (references, directory) =
            if files.is_empty() { (&implicit[..], default) } else { (files, scope.directory) };
        let mut variables = Variables::new();
        for reference in references {
            if let Some((path, text)) = self.read(reference, directory, !files.is_empty()) {
                let file = (path.as_str(), false);
                dotenv::parse(&text, file, scope.lookup, &mut variables, &mut self.report);
            }
        }
        variables
    }

    /// Merges documents in order, each with what it includes and extends.
    pub(crate) fn combine(&mut self, documents: Vec<Node>, scope: Scope<'_>) -> Node {
        let mut project = Node::default();
        for mut document in documents {
            self.prepare(&mut document, scope);
            let includes = document.remove("include").filter(|include| !include.is_null());
            for include in includes.map(Node::into_items).unwrap_or_default() {
                let mut included = self.include(include, scope);
                merge(&mut included, document, &[]);
                document = included;
            }
            if let Some(services) = document.get_mut("services").and_then(Node::as_map_mut) {
                for name in services.keys().cloned().collect::<Vec<_>>() {
                    self.report.service = Some(name.clone());
                    self.extend(services, &name, scope, 0);
                }
                self.report.service = None;
            }
            merge(&mut project, document, &[]);
        }
        apply_tags(&mut project);
        for (_, service) in project.get_mut("services").into_iter().flat_map(Node::entries_mut) {
            if let Some(build) = service.get_mut("build") {
                let context =
                    Node::new(Value::String(scope.directory.to_string()), &build.location);
                build.as_map_mut().map(|build| build.entry("context".into()).or_insert(context));
            }
        }
        project
    }

    fn prepare(&mut self, document: &mut Node, scope: Scope<'_>) {
        let report = &mut self.report;
        let outer = report.service.take();
        keys::check(document, &[], report);
        interpolate_document(document, scope.lookup, report);
        for (section, entries) in document.entries_mut() {
            for (name, node) in entries.entries_mut() {
                report.service = (section == "services").then(|| name.clone());
                match section.as_str() {
                    "services" => expand_service(node, scope.directory, report),
                    "volumes" | "networks" => expand_resource(node, scope.directory, report),
                    "secrets" | "configs" => {
                        expand_resource(node, scope.directory, report);
                        resolve_environment(node, scope.lookup, report);
                    }
                    _ => {}
                }
            }
        }
        report.service = outer;
    }

    fn include(&mut self, mut include: Node, scope: Scope<'_>) -> Node {
        include.wrap_in_map("path");
        let mut take = |key| include.remove(key).map(Node::into_items).unwrap_or_default();
        let (files, env_files, directory) =
            (take("path"), take("env_file"), take("project_directory"));
        let resolve = |paths: &[Node]| Some(scope.directory.join(paths.first()?.as_str()?));
        let Some(first) = resolve(&files) else {
            self.report.invalid("entry of include", &include, "a path, or a mapping with \"path\"");
            return Node::default();
        };
        if self.including.contains(&first) || self.including.len() >= MAX_CHAIN {
            let message =
                format!("include forms a cycle, or a chain of more than {MAX_CHAIN} files");
            self.report.error(&include.location, message);
            return Node::default();
        }
        let directory = resolve(&directory).unwrap_or_else(|| first.parent());
        let variables = self.read_variables(&env_files, &directory, scope);
        let lookup = |name: &str| (scope.lookup)(name).or_else(|| variables.get(name).cloned());
        let documents = files.iter().flat_map(|file| self.parse(file, scope.directory)).collect();
        self.including.push(first);
        let mut included =
            self.combine(documents, Scope { directory: &directory, lookup: &lookup });
        self.including.pop();
        if let Some(extension) = included.remove("x-flynn") {
            let message =
                "a top-level x-flynn is not allowed in an included file: move it to the main file";
            self.report.error(&extension.location, message);
        }
        included
    }

    /// Replaces a service's `extends` by the keys that it inherits.
    fn extend(
        &mut self,
        services: &mut BTreeMap<String, Node>,
        name: &str,
        scope: Scope<'_>,
        depth: usize,
    ) -> Option<()> {
        let extends = services.get_mut(name)?.remove("extends").filter(|node| !node.is_null())?;
        // The service is absent while its base is resolved, which is how a cycle shows.
        let service = services.remove(name)?;
        let base = self.find_base(services, &extends, scope, depth);
        self.is_incomplete |= base.is_none();
        let mut base = base.unwrap_or_default();
        apply_tags(&mut base);
        (base.location, base.tag) = (service.location.clone(), service.tag);
        merge(&mut base, Node { tag: crate::node::Tag::Merge, ..service }, &["services", name]);
        services.insert(name.into(), base);
        Some(())
    }

    fn find_base(
        &mut self,
        services: &mut BTreeMap<String, Node>,
        extends: &Node,
        scope: Scope<'_>,
        depth: usize,
    ) -> Option<Node> {
        let Some((reference, name)) = extends.get("service").and_then(|n| Some((n, n.as_str()?)))
        else {
            self.report.invalid("extends", extends, "a service, or a mapping with \"service\"");
            return None;
        };
        if depth >= MAX_CHAIN {
            let message =
                format!("extends forms a cycle, or a chain of more than {MAX_CHAIN} services");
            self.report.error(&extends.location, message);
            return None;
        }
        let base = if let Some(file) = extends.get("file") {
            let documents = self.parse(file, scope.directory);
            let directory = scope.directory.join(file.as_str()?).parent();
            let scope = Scope { directory: &directory, ..scope };
            let mut other = None;
            for mut document in documents {
                self.prepare(&mut document, scope);
                merge(other.get_or_insert_default(), document, &[]);
            }
            let mut services = other.unwrap_or_default().remove("services").unwrap_or_default();
            services.as_map_mut().and_then(|services| {
                self.extend(services, name, scope, depth + 1);
                services.remove(name)
            })
        } else {
            self.extend(services, name, scope, depth + 1);
            match services.get(name) {
                Some(base) => Some(self.report.copy(base, &extends.location)?),
                None => None,
            }
        };
        if base.is_none() {
            let name = reference.describe();
            let message =
                format!("cannot extend {name}: it is not defined, or extends this service");
            self.report.error(&extends.location, message);
        }
        base
    }
}

/// Stores the value of a secret's or config's variable, which only its own file's scope knows.
fn resolve_environment(object: &mut Node, lookup: Lookup<'_>, report: &mut Report) -> Option<()> {
    let variable = object.get("environment")?;
    let value = lookup(variable.as_str()?)?;
    report.charge(&variable.location, 1, value.len())?;
    let value = variable.derive(Value::String(value));
    object.as_map_mut()?.insert(crate::decode::ENVIRONMENT_VALUE.into(), value);
    Some(())
}
