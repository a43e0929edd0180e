//! Tracks a layer's directories, whiteouts and duplicate names, with limits on their number and length.

use std::collections::{BTreeMap, BTreeSet};

use kit_units::Bytes;

use super::error::{LayerError, shown};
use super::members::Attributes;

/// The attributes of directories that have no entry of their own.
const PLAIN: Attributes = Attributes { mode: 0o755, uid: 0, gid: 0, time: 0 };

/// How much one layer may hold.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LayerLimits {
    pub(crate) entries: usize,
    pub(crate) names: Bytes,
    pub(crate) size: Bytes,
}

#[derive(Debug)]
pub(crate) struct Tree {
    limits: LayerLimits,
    nodes: BTreeMap<Vec<u8>, Node>,
    /// The paths of all whiteouts.
    deleted: BTreeSet<Vec<u8>>,
    names: u64,
    /// Members replaced by a later one with the same name.
    superseded: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug)]
enum Node {
    /// A file, link or pipe, with its member number.
    Leaf(u64),
    Directory {
        attributes: Attributes,
        is_opaque: bool,
    },
}

/// The entries that are written after all files.
#[derive(Debug)]
pub(crate) struct Rest {
    pub(crate) directories: Vec<(Vec<u8>, Attributes, bool)>,
    pub(crate) deleted: Vec<Vec<u8>>,
    pub(crate) superseded: BTreeSet<u64>,
}

impl Tree {
    pub(crate) fn new(limits: LayerLimits) -> Self {
        let (nodes, deleted, superseded) = (BTreeMap::new(), BTreeSet::new(), BTreeSet::new());
        Self { limits, nodes, deleted, names: 0, superseded }
    }

    /// Records a member that is not a directory. Returns whether it is the first with this name.
    pub(crate) fn leaf(&mut self, name: &[u8], member: u64) -> Result<bool, LayerError> {
        self.parents(name)?;
        match self.insert(name, Node::Leaf(member))? {
            None => Ok(true),
            Some(Node::Leaf(before)) => {
                self.superseded.insert(before);
                Ok(false)
            }
            Some(Node::Directory { .. }) => Err(LayerError::TypeConflict(shown(name))),
        }
    }

    pub(crate) fn directory(
        &mut self,
        name: &[u8],
        attributes: Attributes,
    ) -> Result<(), LayerError> {
        self.parents(name)?;
        match self.nodes.get_mut(name) {
            Some(Node::Directory { attributes: known, .. }) => *known = attributes,
            Some(Node::Leaf(_)) => return Err(LayerError::TypeConflict(shown(name))),
            None => {
                self.insert(name, Node::Directory { attributes, is_opaque: false })?;
            }
        }
        Ok(())
    }

    /// Records a whiteout entry.
    pub(crate) fn delete(&mut self, name: &[u8]) -> Result<(), LayerError> {
        self.parents(name)?;
        self.count(name)?;
        self.deleted.insert(name.to_owned());
        Ok(())
    }

    /// A directory that hides those of lower layers; the empty name is the root.
    pub(crate) fn make_opaque(&mut self, name: &[u8]) -> Result<(), LayerError> {
        if name.is_empty() {
            return Err(LayerError::Root);
        }
        // The trailing slash also creates the directory itself.
        self.parents(&[name, b"/"].concat())?;
        if let Some(Node::Directory { is_opaque, .. }) = self.nodes.get_mut(name) {
            *is_opaque = true;
        }
        Ok(())
    }

    pub(crate) fn has_leaf(&self, name: &[u8]) -> bool {
        matches!(self.nodes.get(name), Some(Node::Leaf(_)))
    }

    /// The remaining entries. A path that is deleted and recreated needs no whiteout: a file or an opaque directory
    /// hides the old one.
    pub(crate) fn finish(mut self) -> Rest {
        let mut deleted = Vec::new();
        for name in std::mem::take(&mut self.deleted) {
            match self.nodes.get_mut(&name) {
                None => deleted.push(name),
                Some(Node::Directory { is_opaque, .. }) => *is_opaque = true,
                Some(Node::Leaf(_)) => {}
            }
        }
        let directories = self.nodes.into_iter().filter_map(|(name, node)| match node {
            Node::Directory { attributes, is_opaque } => Some((name, attributes, is_opaque)),
            Node::Leaf(_) => None,
        });
        Rest { directories: directories.collect(), deleted, superseded: self.superseded }
    }

    /// Records all parent directories, including those without an entry.
    fn parents(&mut self, name: &[u8]) -> Result<(), LayerError> {
        for (at, _) in name.iter().enumerate().filter(|(_, byte)| **byte == b'/') {
            match self.nodes.get(&name[..at]) {
                Some(Node::Directory { .. }) => {}
                Some(Node::Leaf(_)) => return Err(LayerError::TypeConflict(shown(&name[..at]))),
                None => {
                    let plain = Node::Directory { attributes: PLAIN, is_opaque: false };
                    self.insert(&name[..at], plain)?;
                }
            }
        }
        Ok(())
    }

    fn insert(&mut self, name: &[u8], node: Node) -> Result<Option<Node>, LayerError> {
        self.count(name)?;
        Ok(self.nodes.insert(name.to_owned(), node))
    }

    fn count(&mut self, name: &[u8]) -> Result<(), LayerError> {
        self.names += name.len() as u64;
        if self.nodes.len() + self.deleted.len() + self.superseded.len() >= self.limits.entries {
            return Err(LayerError::Entries(self.limits.entries));
        }
        if self.names > self.limits.names.0 {
            return Err(LayerError::Names(self.limits.names));
        }
        Ok(())
    }
}
