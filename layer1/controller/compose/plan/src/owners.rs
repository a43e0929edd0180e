//! Which app owns each shared volume.

use std::collections::BTreeMap;

use crate::storage::named_volume;
use crate::{Context, Desired, Mount, Volume, extension, names};

/// An existing volume keeps its owner, because the same name in another app is another volume. A new one belongs to
/// the service that is most likely to stay: the first that writes to it and keeps running.
pub(crate) fn assign(context: &Context<'_>, desired: &mut Desired) {
    let mut sizes = BTreeMap::new();
    for (key, volume) in &context.project.volumes {
        let size = extension::volume_size(volume.extension.as_ref(), context.findings);
        sizes.insert(named_volume(context, key), size);
    }
    let mut users = Vec::new();
    for name in &desired.order {
        let service = &desired.services[name];
        users.extend(service.mounts.values().map(|mount| (mount, service.once, name)));
    }
    users.sort_by_key(|(mount, once, _)| (*once, mount.read_only));
    for (Mount { volume, .. }, _, user) in users {
        let stored = context.stored.volumes.get(volume).map(|stored| &stored.owner);
        let stored = stored.filter(|owner| desired.services.contains_key(*owner));
        let owner = context.facts.volumes.get(volume).or(stored).unwrap_or(user).clone();
        let size = sizes.get(volume).copied().flatten();
        desired.volumes.entry(volume.clone()).or_insert(Volume { owner, size });
    }
    for (name, volume) in &desired.volumes {
        let stored = context.stored.volumes.get(name);
        if context.facts.volumes.contains_key(name)
            && stored.is_some_and(|it| it.size != volume.size)
        {
            let message = format!("the volume {name} keeps its size: use `flynn volume resize`");
            context.findings.option(&volume.owner, "x-flynn.size").note(message);
        }
    }
}

pub(crate) fn note_unused(context: &Context<'_>, desired: &Desired) {
    for (name, owner) in &context.facts.volumes {
        // An image's `VOLUME` is mounted although the project does not name it.
        let may_be_mounted = names::is_anonymous(name) && desired.services.contains_key(owner);
        if !desired.volumes.contains_key(name) && !may_be_mounted {
            let message = format!("the volume {name} is no longer mounted; its data is kept");
            context.findings.option(owner, "volumes").note(message);
        }
    }
}
