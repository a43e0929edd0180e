//! Snapshots of the registry as plain data, and the events that follow from replacing it.

use std::sync::Arc;

use crate::service::Service;
use crate::{Election, Event, Id, Instance, LogIndex, Meta, Name, Registry};

/// A registry at one position of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The last log entry that it contains.
    pub applied: LogIndex,
    pub services: Vec<ServiceSnapshot>,
}

/// One service of a [`Snapshot`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceSnapshot {
    pub name: Name,
    /// How its leader is elected.
    pub election: Election,
    /// The leader, which need not be registered.
    pub leader: Option<Id>,
    pub meta: Option<Meta>,
    /// Whether it ever had an instance.
    pub had_instances: bool,
    /// Ordered by age, the oldest first.
    pub instances: Vec<InstanceSnapshot>,
}

/// One instance of a [`ServiceSnapshot`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceSnapshot {
    pub instance: Arc<Instance>,
    /// The last write that named it.
    pub touched: LogIndex,
}

impl Registry {
    /// Takes a snapshot. Instances are shared, not copied.
    pub fn snapshot(&self) -> Snapshot {
        let services = self.services.iter().map(|(name, service)| image(name, service)).collect();
        Snapshot { applied: self.applied, services }
    }

    pub fn restore(snapshot: Snapshot) -> Self {
        let Snapshot { applied, services } = snapshot;
        let services = services.into_iter().map(|image| (image.name.clone(), service(image)));
        Self { services: services.collect(), applied }
    }

    /// Replaces the registry with that of a snapshot, and returns the changes for watchers.
    pub fn replace(&mut self, snapshot: Snapshot) -> Vec<Event> {
        let next = Self::restore(snapshot);
        let previous = std::mem::replace(self, next);
        let mut events = Vec::new();
        for (name, before) in &previous.services {
            down_events(name, before, self.services.get(name), &mut events);
        }
        for (name, after) in &self.services {
            other_events(name, previous.services.get(name), after, &mut events);
        }
        events
    }
}

fn image(name: &Name, service: &Service) -> ServiceSnapshot {
    let instances = service.instances().map(|instance| {
        let touched = service.get(instance.id.as_str()).map_or(instance.index, |kept| kept.touched);
        InstanceSnapshot { instance: Arc::clone(instance), touched }
    });
    ServiceSnapshot {
        name: name.clone(),
        election: service.election,
        leader: service.leader.clone(),
        meta: service.meta.clone(),
        had_instances: service.had_instances,
        instances: instances.collect(),
    }
}

fn service(image: ServiceSnapshot) -> Service {
    let mut service = Service::new(image.election);
    service.leader = image.leader;
    service.meta = image.meta;
    service.had_instances = image.had_instances;
    for InstanceSnapshot { instance, touched } in image.instances {
        service.put(instance, touched);
    }
    service
}

/// Adds a `Down` event for each instance that is missing or was registered again.
fn down_events(name: &Name, before: &Service, after: Option<&Service>, events: &mut Vec<Event>) {
    for gone in before.instances() {
        let kept = after.and_then(|after| after.get(gone.id.as_str()));
        if kept.is_none_or(|kept| kept.instance.index != gone.index) {
            events.push(Event::Down(name.clone(), Arc::clone(gone)));
        }
    }
}

/// Adds `Up` and `Updated` events, then the leader and the metadata if they changed.
fn other_events(name: &Name, before: Option<&Service>, after: &Service, events: &mut Vec<Event>) {
    for instance in after.instances() {
        let known = before.and_then(|before| before.get(instance.id.as_str()));
        match known.map(|kept| &kept.instance).filter(|known| known.index == instance.index) {
            None => events.push(Event::Up(name.clone(), Arc::clone(instance))),
            Some(known) if known.registration != instance.registration => {
                events.push(Event::Updated(name.clone(), Arc::clone(instance)));
            }
            Some(_) => {}
        }
    }
    let leads = |service: &Service| service.leader_instance().map(|leader| leader.index);
    let leader_changed = before.and_then(leads) != leads(after);
    // No event if the leader is only unregistered, because watchers got its `Down` event.
    if leader_changed && (leads(after).is_some() || after.instances().len() == 0) {
        events.push(Event::Leader(name.clone(), after.leader_instance().cloned()));
    }
    if let Some(meta) = &after.meta
        && before.and_then(|before| before.meta.as_ref()) != Some(meta)
    {
        events.push(Event::Meta(name.clone(), meta.clone()));
    }
}
