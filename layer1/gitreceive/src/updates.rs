//! What a push does to refs, as git passes them to its hook.

use std::fmt;

/// The branches that are deployed; of a push with both, the one named first in it counts.
pub(crate) const DEPLOYED: [&str; 2] = ["refs/heads/master", "refs/heads/main"];

/// One ref of a push.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) old: String,
    pub(crate) new: String,
    pub(crate) name: String,
}

impl Update {
    /// Reads `OLD NEW NAME`.
    pub(crate) fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ').map(str::to_owned);
        let update = Self { old: words.next()?, new: words.next()?, name: words.next()? };
        let is_id = |text: &str| {
            matches!(text.len(), 40 | 64) && text.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        (is_id(&update.old) && is_id(&update.new)).then_some(update)
    }

    pub(crate) fn deletes(&self) -> bool {
        is_null(&self.new)
    }

    pub(crate) fn creates(&self) -> bool {
        is_null(&self.old)
    }

    /// Whether the ref has its old value among these names and values.
    pub(crate) fn finds_old_value_in(&self, refs: &[(String, String)]) -> bool {
        let current = refs.iter().find(|(name, _)| *name == self.name).map(|(_, id)| id);
        current == (!self.creates()).then_some(&self.old)
    }

    pub(crate) fn is_deployed(&self) -> bool {
        DEPLOYED.contains(&self.name.as_str())
    }

    /// The name without `refs/heads/` or `refs/tags/`.
    pub(crate) fn short_name(&self) -> &str {
        let name = &self.name;
        let short = name.strip_prefix("refs/heads/").or_else(|| name.strip_prefix("refs/tags/"));
        short.unwrap_or(name)
    }
}

impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.old, self.new, self.name)
    }
}

/// git's id for nothing.
fn is_null(id: &str) -> bool {
    id.bytes().all(|byte| byte == b'0')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_git_are_updates_and_nothing_else_is() {
        let (a, zero) = ("a".repeat(40), "0".repeat(40));
        let line = format!("{zero} {a} refs/heads/master");
        let update = Update::parse(&line).unwrap();
        assert!(update.creates() && !update.deletes() && update.is_deployed());
        assert_eq!((update.to_string(), update.short_name()), (line, "master"));
        let update = Update::parse(&format!("{a} {zero} refs/tags/x/y")).unwrap();
        assert!(update.deletes() && !update.is_deployed());
        assert_eq!(update.short_name(), "x/y");
        for odd in ["", "a b c", &format!("{a} {a}"), &format!("--x {a} r")] {
            assert_eq!(Update::parse(odd), None, "{odd}");
        }
    }
}
