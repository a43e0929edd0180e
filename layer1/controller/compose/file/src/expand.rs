//! Expands short syntaxes and resolves paths, so that files can be merged key by key.

use crate::report::Report;
use crate::scalar::parse_port_range;
use crate::{Node, ProjectPath, Value};

/// Relative paths start at `directory`. Values of a wrong type are left for the decoder to report.
pub(crate) fn expand_service(service: &mut Node, directory: &ProjectPath, report: &mut Report) {
    for (key, node) in service.entries_mut().filter(|(_, node)| !node.is_null()) {
        match key.as_str() {
            "environment" | "labels" | "annotations" | "sysctls" => expand_pairs(key, node, report),
            "dns" | "dns_search" | "tmpfs" => node.wrap_in_list(),
            "extends" => node.wrap_in_map("service"),
            "networks" | "models" => expand_names(key, node, &[], report),
            "depends_on" => {
                let defaults = [("condition", "service_started"), ("required", "true")];
                expand_names(key, node, &defaults, report);
            }
            "build" => {
                node.wrap_in_map("context");
                for (key, value) in node.entries_mut() {
                    match key.as_str() {
                        "args" | "labels" | "additional_contexts" => {
                            expand_pairs(key, value, report)
                        }
                        "context" if !value.as_str().is_some_and(is_url) => {
                            resolve(value, directory)
                        }
                        _ => {}
                    }
                }
            }
            "deploy" => expand_labels(node, report),
            "env_file" | "label_file" => {
                node.wrap_in_list();
                for item in node.items_mut() {
                    item.wrap_in_map("path");
                    item.get_mut("path").into_iter().for_each(|path| resolve(path, directory));
                }
            }
            "secrets" | "configs" => node.items_mut().for_each(|item| item.wrap_in_map("source")),
            "ports" | "expose" => expand_items(node, |item| expand_port(key, &item, report)),
            "volumes" => expand_items(node, |item| {
                expand_volume(item, directory, report).into_iter().collect()
            }),
            _ => {}
        }
    }
}

/// Expands a top-level volume, network, secret or config.
pub(crate) fn expand_resource(resource: &mut Node, directory: &ProjectPath, report: &mut Report) {
    expand_labels(resource, report);
    resource.get_mut("file").into_iter().for_each(|file| resolve(file, directory));
}

pub(crate) fn is_url(context: &str) -> bool {
    context.contains("://") || context.starts_with("git@") || context.starts_with("github.com/")
}

fn resolve(node: &mut Node, directory: &ProjectPath) {
    if let Some(path) = node.as_str() {
        let resolved = directory.join(path).to_string();
        node.template = Some(node.template.clone().unwrap_or_else(|| path.into()));
        node.value = Value::String(resolved);
    }
}

fn expand_labels(node: &mut Node, report: &mut Report) {
    node.get_mut("labels").into_iter().for_each(|labels| expand_pairs("labels", labels, report));
}

fn expand_items(node: &mut Node, expand: impl FnMut(Node) -> Vec<Node>) {
    if let Value::List(items) = &mut node.value {
        let present = std::mem::take(items).into_iter().filter(|item| !item.is_placeholder());
        *items = present.flat_map(expand).collect();
    }
}

/// Turns a list of `NAME=VALUE` into a mapping.
fn expand_pairs(key: &str, node: &mut Node, report: &mut Report) {
    let Some(items) = node.as_list() else { return };
    let pairs = items.iter().filter(|item| !item.is_placeholder()).filter_map(|item| {
        let Some(text) = item.as_str() else {
            report.invalid(&format!("entry of {key}"), item, "a string such as \"NAME=VALUE\"");
            return None;
        };
        Some(match text.split_once('=') {
            Some((name, value)) => (name.into(), item.derive(Value::String(value.into()))),
            None => (text.into(), item.derive(Value::Null)),
        })
    });
    node.value = Value::Map(pairs.collect());
}

/// Turns a list of names into a mapping.
fn expand_names(key: &str, node: &mut Node, defaults: &[(&str, &str)], report: &mut Report) {
    let Some(items) = node.as_list() else { return };
    let entries = items.iter().filter(|item| !item.is_placeholder()).filter_map(|item| {
        if item.as_str().is_none() {
            report.invalid(&format!("entry of {key}"), item, "a name");
        }
        Some((item.as_str()?.into(), item.derive_map(defaults)))
    });
    node.value = Value::Map(entries.collect());
}

/// Expands `[[IP:]HOST:]CONTAINER[/PROTOCOL]`, where ports may be ranges.
fn expand_port(key: &str, item: &Node, report: &mut Report) -> Vec<Node> {
    if item.as_map().is_some() && key == "ports" {
        return vec![item.clone()];
    }
    let text = item.to_text().unwrap_or_default();
    if key == "expose" && item.as_str() == Some("") {
        return Vec::new();
    }
    let (addresses, protocol) = text.split_once('/').unwrap_or((&text, ""));
    let mut parts = addresses.rsplitn(3, ':');
    let [targets, published, ip] = [(); 3].map(|()| parts.next().unwrap_or_default());
    let ip = ip.trim_start_matches('[').trim_end_matches(']');
    let (targets, hosts) = (parse_port_range(targets), parse_port_range(published));
    let is_valid = |(first, last): &(u16, u16)| match hosts {
        Some((low, high)) => first == last || last - first == high - low,
        None => published.is_empty(),
    };
    let Some((first, last)) = targets.filter(is_valid) else {
        let expected = "[[IP:]HOST:]CONTAINER[/PROTOCOL], with ports or ranges of equal length";
        report.invalid(&format!("entry of {key}"), item, expected);
        return Vec::new();
    };
    let count = usize::from(last - first) + 1;
    if report.charge(&item.location, count * 4, count * text.len()).is_none() {
        return Vec::new();
    }
    let expand = |target: u16| {
        let published = match hosts {
            Some((low, _)) if first != last => (low + (target - first)).to_string(),
            _ => published.into(),
        };
        item.derive_map(&[
            ("target", &target.to_string()),
            ("published", &published),
            ("host_ip", ip),
            ("protocol", protocol),
        ])
    };
    (first..=last).map(expand).collect()
}

fn expand_volume(item: Node, directory: &ProjectPath, report: &mut Report) -> Option<Node> {
    let mut volume = match item.as_str() {
        Some(text) => parse_volume(text, &item, report)?,
        None => item,
    };
    if volume.get("type").and_then(Node::as_str) == Some("bind") {
        volume.get_mut("source").into_iter().for_each(|source| resolve(source, directory));
    }
    Some(volume)
}

/// Expands `[SOURCE:]TARGET[:OPTIONS]`.
fn parse_volume(text: &str, item: &Node, report: &mut Report) -> Option<Node> {
    // A letter is a Windows drive in `C:\a` and `C:/a:/data`, and a volume in `d:/data:ro`.
    let has_drive = text.split_once(':').is_some_and(|(name, rest)| {
        matches!(name.as_bytes(), [drive] if drive.is_ascii_alphabetic())
            && (rest.starts_with('\\') || rest.contains(":/"))
    });
    let mut colons = usize::from(!has_drive);
    let is_separator = |c| {
        colons += usize::from(c == ':');
        c == ':' && colons > 1
    };
    let parts: Vec<&str> = text.split(is_separator).take(4).collect();
    let is_complete = !parts.contains(&"");
    let (source, target, options) = match parts[..] {
        [target] if is_complete => ("", target, ""),
        [source, target] if is_complete => (source, target, ""),
        [source, target, options] if is_complete => (source, target, options),
        _ => {
            report.invalid(
                "entry of volumes",
                item,
                "[SOURCE:]TARGET[:OPTIONS] without empty parts",
            );
            return None;
        }
    };
    let is_path = has_drive && !source.is_empty() || source.starts_with(['.', '/', '~', '\\']);
    let kind = if is_path { "bind" } else { "volume" };
    let mut volume = item.derive_map(&[("type", kind), ("source", source), ("target", target)]);
    for option in options.split(',').filter(|option| !option.is_empty()) {
        let (section, key, value) = match option {
            "ro" => (None, "read_only", "true"),
            "rw" => (None, "read_only", "false"),
            "nocopy" => (Some("volume"), "nocopy", "true"),
            "z" | "Z" => (Some("bind"), "selinux", option),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" => {
                (Some("bind"), "propagation", option)
            }
            "cached" | "delegated" | "consistent" => (None, "consistency", option),
            _ => {
                let message = format!("ignoring an unknown volume option in {}", item.describe());
                report.warn(&item.location, message);
                continue;
            }
        };
        let mut entries = volume.as_map_mut()?;
        if let Some(section) = section {
            entries = entries.entry(section.into()).or_insert(item.derive_map(&[])).as_map_mut()?;
        }
        entries.insert(key.into(), item.derive(Value::String(value.into())));
    }
    Some(volume)
}
