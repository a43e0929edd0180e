//! The merge rules for override files, `extends` and `include`. Both sides are already expanded.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::node::Tag;
use crate::{Node, Value};

/// Merges `over` into `base`, which is at `path`. Tags stay, as they also apply to earlier files.
pub(crate) fn merge(base: &mut Node, over: Node, path: &[&str]) {
    let key = if let ["services", _, key @ ..] = path { key } else { &[] };
    let changes_driver = || {
        let drivers = base.get("driver").zip(over.get("driver"));
        drivers.is_some_and(|(old, new)| old.value != new.value)
    };
    let replaces = match key {
        ["command" | "entrypoint"] | ["healthcheck", "test"] | ["ulimits", _] => true,
        ["environment" | "labels", _] | ["build", "args", _] => true,
        ["logging"] => changes_driver(),
        _ => false,
    };
    if replaces || over.tag != Tag::Merge {
        *base = over;
        return;
    }
    match (&mut base.value, over.value) {
        (_, Value::Null) => {}
        (Value::List(items), Value::List(more)) => items.extend(more),
        (Value::Map(entries), Value::Map(more)) => {
            for (name, node) in more {
                match entries.get_mut(&name) {
                    Some(existing) => merge(existing, node, &[path, &[&name]].concat()),
                    None => drop(entries.insert(name, node)),
                }
            }
        }
        (_, value) => *base = Node { value, ..over },
    }
}

/// Removes the values that `!reset` marks, and all tags.
pub(crate) fn apply_tags(node: &mut Node) {
    node.tag = Tag::Merge;
    if let Value::List(items) = &mut node.value {
        items.retain(|item| item.tag != Tag::Reset);
        items.iter_mut().for_each(apply_tags);
    } else if let Value::Map(entries) = &mut node.value {
        entries.retain(|_, value| value.tag != Tag::Reset);
        entries.values_mut().for_each(apply_tags);
    }
}

/// Keeps one item per key: the last one, in the position of the first.
pub(crate) fn unique<T, K: Ord>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let (mut positions, mut kept) = (BTreeMap::new(), Vec::new());
    for item in items {
        match positions.entry(key(&item)) {
            Entry::Occupied(position) => kept[*position.get()] = item,
            Entry::Vacant(position) => {
                position.insert(kept.len());
                kept.push(item);
            }
        }
    }
    kept
}
