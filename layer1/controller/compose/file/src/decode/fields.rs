//! Takes typed values out of a mapping. What nobody takes becomes an [`OtherKey`].

use std::collections::BTreeMap;
use std::time::Duration;

use crate::report::Report;
use crate::scalar::{parse_duration, parse_mode, split_command};
use crate::{Location, Node, OtherKey, Value};

/// A mapping that is being decoded. An invalid value is reported and then counts as absent.
pub(super) struct Fields<'a> {
    pub(super) report: &'a mut Report,
    pub(super) location: Location,
    /// The dotted path of the mapping with a final dot, or nothing for the outermost one.
    prefix: String,
    entries: BTreeMap<String, Node>,
    other: Vec<OtherKey>,
}

impl<'a> Fields<'a> {
    /// `what` names the mapping in the error for another type. A null is an empty mapping.
    pub(super) fn new(node: Node, what: &str, report: &'a mut Report) -> Self {
        if node.as_map().is_none() && !node.is_null() {
            report.invalid(what, &node, "a mapping");
        }
        let entries = if let Value::Map(entries) = node.value { entries } else { BTreeMap::new() };
        Self { report, location: node.location, prefix: String::new(), entries, other: Vec::new() }
    }

    pub(super) fn finish(mut self) -> Vec<OtherKey> {
        for (key, value) in self.entries.into_iter().filter(|(_, value)| !value.is_null()) {
            let (path, location) = (format!("{}{key}", self.prefix), value.location.clone());
            self.other.push(OtherKey { path, value, location });
        }
        self.other
    }

    pub(super) fn peek(&self, key: &str) -> Option<&Node> {
        self.entries.get(key)
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Node> {
        self.entries.remove(key).filter(|node| !node.is_null())
    }

    pub(super) fn invalid(&mut self, key: &str, node: &Node, expected: &str) {
        self.report.invalid(&format!("{}{key}", self.prefix), node, expected);
    }

    pub(super) fn require(&mut self, key: &str) {
        if self.peek(key).is_none_or(|node| node.is_null() && !node.is_placeholder()) {
            self.report.error(&self.location, format!("{}{key} is missing", self.prefix));
        }
    }

    /// Decodes `node`, which was taken from `key`, as a nested mapping.
    pub(super) fn enter<T>(
        &mut self,
        key: &str,
        node: Node,
        decode: impl FnOnce(&mut Fields<'_>) -> T,
    ) -> T {
        let path = format!("{}{key}", self.prefix);
        let mut fields = Fields::new(node, &path, self.report);
        fields.prefix = path + ".";
        let value = decode(&mut fields);
        self.other.extend(fields.finish());
        value
    }

    pub(super) fn section<T>(
        &mut self,
        key: &str,
        decode: impl FnOnce(&mut Fields<'_>) -> T,
    ) -> Option<T> {
        let node = self.take(key)?;
        Some(self.enter(key, node, decode))
    }

    /// Decodes a list of mappings.
    pub(super) fn sections<T>(
        &mut self,
        key: &str,
        mut decode: impl FnMut(&mut Fields<'_>) -> Option<T>,
    ) -> Vec<T> {
        self.list(key).into_iter().filter_map(|item| self.enter(key, item, &mut decode)).collect()
    }

    pub(super) fn list(&mut self, key: &str) -> Vec<Node> {
        let Some(node) = self.take(key) else { return Vec::new() };
        let Value::List(items) = node.value else {
            self.invalid(key, &node, "a list");
            return Vec::new();
        };
        items.into_iter().filter(|item| !item.is_placeholder()).collect()
    }

    pub(super) fn map(&mut self, key: &str) -> BTreeMap<String, Node> {
        self.section(key, |fields| std::mem::take(&mut fields.entries)).unwrap_or_default()
    }

    pub(super) fn parse<T>(
        &mut self,
        key: &str,
        expected: &str,
        parse: impl FnOnce(&Node) -> Option<T>,
    ) -> Option<T> {
        let node = self.take(key)?;
        let value = parse(&node);
        if value.is_none() {
            self.invalid(key, &node, expected);
        }
        value
    }

    /// An empty string, as an unset variable leaves it, counts as absent.
    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.parse(key, "a string", Node::to_text).filter(|text| !text.is_empty())
    }

    pub(super) fn texts(&mut self, key: &str) -> Vec<String> {
        let items = self.list(key);
        items.iter().filter_map(|item| self.item_text(key, item)).collect()
    }

    pub(super) fn item_text(&mut self, key: &str, item: &Node) -> Option<String> {
        let text = item.to_text();
        if text.is_none() {
            self.invalid(key, item, "a string (quote it if it contains \": \")");
        }
        text
    }

    /// A mapping of scalars, where a null is `None`.
    pub(super) fn pairs(&mut self, key: &str) -> BTreeMap<String, Option<String>> {
        let mut pairs = BTreeMap::new();
        for (name, node) in self.map(key) {
            let value = if node.is_null() { None } else { self.item_text(key, &node) };
            if name.is_empty() && value.is_some() {
                self.report.error(&node.location, format!("an entry of {key} has no name"));
            } else if !name.is_empty() {
                pairs.insert(name, value);
            }
        }
        pairs
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.parse(key, "true or false", Node::as_bool)
    }

    pub(super) fn count(&mut self, key: &str) -> Option<u32> {
        self.parse(key, "a non-negative integer", |node| node.as_integer()?.try_into().ok())
    }

    pub(super) fn mode(&mut self, key: &str) -> Option<u32> {
        self.parse(key, "an octal file mode such as 0440", parse_mode)
    }

    pub(super) fn duration(&mut self, key: &str) -> Option<Duration> {
        self.parse(key, "a duration such as 30s or 1m30s", |node| parse_duration(&node.to_text()?))
    }

    /// Zero and -1 mean that there is no limit.
    pub(super) fn size(&mut self, key: &str) -> Option<u64> {
        let parse =
            |node: &Node| node.as_integer().or(kit_units::parse_binary_size(&node.to_text()?));
        self.parse(key, "a size such as 512m or 2g", parse)?
            .try_into()
            .ok()
            .filter(|size| *size > 0)
    }

    pub(super) fn command(&mut self, key: &str) -> Option<Vec<String>> {
        if self.peek(key)?.as_list().is_some() {
            return Some(self.texts(key));
        }
        let location = self.peek(key)?.location.clone();
        let expected = "a list, or a string with balanced quotes and no unquoted parentheses";
        let split = self.parse(key, expected, |node| split_command(node.as_str()?))?;
        self.report.charge(&location, split.words.len(), 0)?;
        if split.is_truncated {
            let message = format!(
                "{key} ends at the first unquoted ;, &, |, < or >, as in Docker: use sh -c '…' to run a shell"
            );
            self.report.warn(&location, message);
        }
        Some(split.words)
    }
}
