//! The YAML tree, with a location for every value.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Location;

/// A YAML value. The location of a mapping's value is that of its key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Node {
    pub value: Value,
    pub location: Location,
    pub(crate) tag: Tag,
    /// The text before interpolation, if that changed it: messages show this instead.
    pub(crate) template: Option<Arc<str>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    String(String),
    List(Vec<Node>),
    Map(BTreeMap<String, Node>),
}

/// How a value is merged with that of an earlier file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    Merge,
    Reset,
    Override,
}

impl Node {
    pub(crate) fn new(value: Value, location: &Location) -> Self {
        Self { value, location: location.clone(), tag: Tag::Merge, template: None }
    }

    pub fn is_null(&self) -> bool {
        self.value == Value::Null
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = &self.value { Some(text) } else { None }
    }

    pub fn as_list(&self) -> Option<&[Node]> {
        if let Value::List(items) = &self.value { Some(items) } else { None }
    }

    pub fn as_map(&self) -> Option<&BTreeMap<String, Node>> {
        if let Value::Map(entries) = &self.value { Some(entries) } else { None }
    }

    pub fn get(&self, key: &str) -> Option<&Node> {
        self.as_map()?.get(key)
    }

    /// A boolean, or a string that spells one, as interpolation produces.
    pub fn as_bool(&self) -> Option<bool> {
        match self.to_text()?.to_ascii_lowercase().as_str() {
            "true" | "y" | "yes" | "on" => Some(true),
            "false" | "n" | "no" | "off" => Some(false),
            _ => None,
        }
    }

    /// An integer, or a string that spells one.
    pub fn as_integer(&self) -> Option<i64> {
        self.to_text()?.parse().ok()
    }

    /// Any scalar but null, as text.
    pub fn to_text(&self) -> Option<String> {
        match &self.value {
            Value::Bool(value) => Some(value.to_string()),
            Value::Integer(value) => Some(value.to_string()),
            Value::Float(value) => Some(format_float(*value)),
            Value::String(text) => Some(text.clone()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The value for a message: as it is written in the file, so without values of variables.
    pub fn describe(&self) -> String {
        match (self.template.as_deref().or(self.as_str()), &self.value) {
            (_, Value::List(_)) => "a list".into(),
            (_, Value::Map(_)) => "a mapping".into(),
            (_, Value::Null) => "an empty value".into(),
            (Some(text), _) => {
                format!("{:?}", text.chars().take(100).collect::<String>())
            }
            (None, _) => self.to_text().unwrap_or_default(),
        }
    }
}

/// Editing, for the stages between parsing and decoding.
impl Node {
    /// A value that is a part of this one, and so has its location and its text for messages.
    pub(crate) fn derive(&self, value: Value) -> Self {
        Self { template: self.template.clone(), ..Self::new(value, &self.location) }
    }

    /// The same for a mapping of strings, without the empty ones.
    pub(crate) fn derive_map(&self, entries: &[(&str, &str)]) -> Self {
        let entries = entries.iter().filter(|(_, text)| !text.is_empty());
        let derive = |text: &str| self.derive(Value::String(text.into()));
        self.derive(Value::Map(entries.map(|(key, text)| ((*key).into(), derive(text))).collect()))
    }

    /// Whether this stands for a value that is reset, or whose interpolation has failed.
    pub(crate) fn is_placeholder(&self) -> bool {
        self.is_null() && (self.template.is_some() || self.tag == Tag::Reset)
    }

    /// Turns a string into a list of that string.
    pub(crate) fn wrap_in_list(&mut self) {
        if self.as_str().is_some() {
            self.value = Value::List(vec![self.derive(self.value.clone())]);
        }
    }

    /// Turns a string into a mapping from `key` to that string.
    pub(crate) fn wrap_in_map(&mut self, key: &str) {
        if self.as_str().is_some() {
            self.value = Value::Map([(key.into(), self.derive(self.value.clone()))].into());
        }
    }

    /// The items of a list, or any other value as the only item.
    pub(crate) fn into_items(self) -> Vec<Self> {
        if let Value::List(items) = self.value { items } else { vec![self] }
    }

    pub(crate) fn items_mut(&mut self) -> impl Iterator<Item = &mut Self> {
        if let Value::List(items) = &mut self.value { items.iter_mut() } else { [].iter_mut() }
    }

    pub(crate) fn as_map_mut(&mut self) -> Option<&mut BTreeMap<String, Self>> {
        if let Value::Map(entries) = &mut self.value { Some(entries) } else { None }
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.as_map().into_iter().flatten()
    }

    pub(crate) fn entries_mut(&mut self) -> impl Iterator<Item = (&String, &mut Self)> {
        self.as_map_mut().into_iter().flatten()
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        self.as_map_mut()?.get_mut(key)
    }

    pub(crate) fn remove(&mut self, key: &str) -> Option<Self> {
        self.as_map_mut()?.remove(key)
    }
}

/// Formats a number as Docker does, with an exponent if it is very small or large.
fn format_float(value: f64) -> String {
    let scientific = format!("{value:e}");
    let (digits, exponent) = scientific.split_once('e').unwrap_or_default();
    match exponent.parse::<i32>() {
        Ok(exponent) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => value.to_string(),
    }
}
