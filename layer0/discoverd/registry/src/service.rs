//! One service: its instances, its leader, its metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{Id, LogIndex};

/// How the leader of a service is elected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Election {
    /// The instance with the lowest index, chosen again at each change of instances.
    #[default]
    Oldest,
    /// Set by a command. Stays the same while that instance is not registered.
    Manual,
}

/// Where an instance is and what it says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// `host:port`.
    pub addr: String,
    /// Mostly `tcp`.
    pub proto: String,
    pub meta: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub id: Id,
    /// Its address and metadata.
    pub registration: Registration,
    /// The log index of its first registration, which stays until it is removed.
    pub index: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Meta {
    pub data: Arc<str>,
    /// The log index of the write.
    pub index: LogIndex,
}

/// An instance with its last write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredInstance {
    pub(crate) instance: Arc<Instance>,
    /// Its last write, even if it changed nothing.
    pub(crate) touched: LogIndex,
}

/// The result of a registration.
pub(crate) enum Registered {
    New(Arc<Instance>),
    Changed(Arc<Instance>),
    Same,
}

/// A service. `by_index` contains the same instances as `by_id`; its first one is the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) election: Election,
    pub(crate) leader: Option<Id>,
    pub(crate) meta: Option<Meta>,
    /// Whether it ever had an instance. Before that, removing one is refused.
    pub(crate) had_instances: bool,
    by_id: BTreeMap<Id, StoredInstance>,
    by_index: BTreeMap<LogIndex, Arc<Instance>>,
}

impl Service {
    pub(crate) fn new(election: Election) -> Self {
        Self { election, ..Self::default() }
    }

    pub(crate) fn get(&self, id: &str) -> Option<&StoredInstance> {
        self.by_id.get(id)
    }

    /// All instances, the oldest first.
    pub(crate) fn instances(&self) -> impl ExactSizeIterator<Item = &Arc<Instance>> {
        self.by_index.values()
    }

    pub(crate) fn leader_instance(&self) -> Option<&Arc<Instance>> {
        let leader = self.leader.as_ref()?;
        self.by_id.get(leader).map(|kept| &kept.instance)
    }

    /// Adds or changes an instance; an existing one keeps its index.
    pub(crate) fn register(
        &mut self,
        id: Id,
        registration: Registration,
        at: LogIndex,
    ) -> Registered {
        self.had_instances = true;
        let known = self.by_id.get_mut(&id);
        if let Some(kept) = known {
            kept.touched = at;
            if kept.instance.registration == registration {
                return Registered::Same;
            }
            let index = kept.instance.index;
            let changed = Arc::new(Instance { id, registration, index });
            kept.instance = Arc::clone(&changed);
            self.by_index.insert(index, Arc::clone(&changed));
            return Registered::Changed(changed);
        }
        let instance = Arc::new(Instance { id, registration, index: at });
        self.put(Arc::clone(&instance), at);
        Registered::New(instance)
    }

    /// Inserts an instance from a snapshot.
    pub(crate) fn put(&mut self, instance: Arc<Instance>, touched: LogIndex) {
        self.by_index.insert(instance.index, Arc::clone(&instance));
        self.by_id.insert(instance.id.clone(), StoredInstance { instance, touched });
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<Instance>> {
        let removed = self.by_id.remove(id)?.instance;
        self.by_index.remove(&removed.index);
        if self.by_id.is_empty() {
            // An emptied map keeps its last node, and the service of a deleted app stays empty.
            (self.by_id, self.by_index) = (BTreeMap::new(), BTreeMap::new());
        }
        Some(removed)
    }

    /// Makes the oldest instance the leader, unless election is manual. True if the leader changed.
    pub(crate) fn elect_oldest(&mut self) -> bool {
        match self.election {
            Election::Manual => false,
            Election::Oldest => {
                let oldest = self.by_index.values().next().map(|instance| instance.id.clone());
                let changed = oldest != self.leader;
                self.leader = oldest;
                changed
            }
        }
    }

    pub(crate) fn check_invariants(&self) {
        assert_eq!(self.by_id.len(), self.by_index.len(), "both orders hold the same instances");
        for (index, instance) in &self.by_index {
            assert_eq!(*index, instance.index, "an instance stands under its own index");
            let kept = self.by_id.get(&instance.id);
            assert!(kept.is_some_and(|kept| Arc::ptr_eq(&kept.instance, instance)));
            assert!(kept.is_some_and(|kept| kept.touched >= instance.index));
        }
        assert!(self.had_instances || self.by_id.is_empty());
    }
}
