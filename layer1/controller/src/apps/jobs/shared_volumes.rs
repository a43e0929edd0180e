//! Gives one-off jobs the shared volumes of their app.

use std::collections::{BTreeMap, BTreeSet};

use controller_api::{Partition, VolumeReq};
use host_api::VolumeBinding;
use kit_ids::HostId;
use kit_pg::Pool;
use placement::Candidate;

use crate::apps::jobs::run::JobSpec;
use crate::apps::release_lookup;
use crate::apps::volumes::claim::{Requests, claim, unavailable};
use crate::error::{Error, Result};
use crate::state::hosts::{Host, Hosts};
use crate::store;

/// The shared volumes of a one-off job. If it has any, only their host remains in `candidates`.
pub(crate) async fn for_one_off(
    pool: &Pool,
    hosts: &Hosts,
    spec: &JobSpec,
    candidates: &mut BTreeMap<HostId, (Host, Candidate)>,
) -> Result<Vec<VolumeBinding>> {
    let requests = one_off_requests(spec);
    if requests.is_empty() {
        return Ok(Vec::new());
    }
    let proposed = propose_host(pool, hosts, spec, candidates).await?;
    let (host, bindings) = bindings_on(pool, hosts, spec, &proposed).await?;
    candidates.retain(|id, _| *id == host);
    if candidates.is_empty() {
        return Err(unavailable(&host));
    }
    Ok(bindings)
}

/// The host that a one-off job must run on, which is `proposed` unless its volumes are elsewhere, and its volumes.
pub(crate) async fn bindings_on(
    pool: &Pool,
    hosts: &Hosts,
    spec: &JobSpec,
    proposed: &HostId,
) -> Result<(HostId, Vec<VolumeBinding>)> {
    let (requests, app) = (one_off_requests(spec), store::apps::id(&spec.app)?);
    if requests.is_empty() {
        return Ok((proposed.clone(), Vec::new()));
    }
    let claimed = claim(pool, hosts, (&app, &spec.release), &requests, proposed).await?;
    let bindings = requests.iter().map(|(_, request)| {
        Ok(request.binding(claimed.volumes.get(&request.path).ok_or(Error::NotFound)?, true))
    });
    let bindings = bindings.collect::<Result<_>>()?;
    Ok((claimed.host, bindings))
}

/// A job that runs the app's own image gets the shared volumes of the process type that it names, or if that has
/// none, those of all types. At a path with different volumes, `web` takes precedence, and then the order of names.
fn one_off_requests(spec: &JobSpec) -> Requests<'_> {
    let JobSpec { release, request, .. } = spec;
    let mut all: Requests<'_> = release.shared_volumes().filter(|_| runs_own_image(spec)).collect();
    let mut named = [&request.mounts_from, &request.process_type].into_iter();
    if let Some(named) = named.find(|named| all.iter().any(|(kind, _)| kind == named)) {
        all.retain(|(kind, _)| kind == named);
    }
    all.sort_by_key(|(kind, _)| *kind != "web");
    let mut by_path = BTreeMap::<&str, (&str, &VolumeReq)>::new();
    for (kind, volume) in all.into_iter().filter(|(_, it)| !(request.data && it.path == "/data")) {
        let chosen = by_path.entry(&volume.path).or_insert((kind, volume));
        if chosen.1.read_only && (&chosen.1.app, &chosen.1.name) == (&volume.app, &volume.name) {
            *chosen = (kind, volume);
        }
    }
    by_path.into_values().collect()
}

/// The paths of the volumes that a one-off job does not get, although no user has chosen that. What it wrote there
/// would be lost with it. Volumes from before 0.7.0 are exempt, so that an update makes no command fail.
pub(super) fn read_only_paths(spec: &JobSpec) -> Vec<String> {
    if spec.app.is_system() || !runs_own_image(spec) {
        return Vec::new();
    }
    let paths: BTreeSet<String> = spec.release.undecided_volumes().map(|name| name.path).collect();
    paths.into_iter().filter(|path| !spec.temporary_paths.contains(path)).collect()
}

fn runs_own_image(JobSpec { app, release, request, .. }: &JobSpec) -> bool {
    release_lookup::belongs_to(release, app)
        && request.artifacts.is_empty()
        && matches!(request.partition, None | Some(Partition::User))
}

/// The best host for new volumes. It has the tags of the process types, whose jobs will have to run there too.
async fn propose_host(
    pool: &Pool,
    hosts: &Hosts,
    spec: &JobSpec,
    candidates: &BTreeMap<HostId, (Host, Candidate)>,
) -> Result<HostId> {
    let (wanted, _) = store::desired::of_app(&pool.client().await?, &spec.app).await?;
    let tags = spec.release.shared_volumes().filter_map(|(kind, _)| wanted.tags.get(kind));
    let tagged = hosts.with_tags(&tags.flat_map(Clone::clone).collect()).await?;
    let mut suitable: BTreeMap<HostId, Candidate> =
        candidates.iter().map(|(id, (_, candidate))| (id.clone(), candidate.clone())).collect();
    if suitable.keys().any(|id| tagged.contains(&id.to_string())) {
        suitable.retain(|id, _| tagged.contains(&id.to_string()));
    }
    // If no host has capacity, the job is refused later, with the reason of the volumes' host.
    let best = placement::choose(&suitable, &spec.process()?).ok();
    best.or_else(|| suitable.into_keys().next()).ok_or(Error::NotFound)
}
