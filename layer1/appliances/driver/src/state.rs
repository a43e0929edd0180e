//! Converts between the state machine's state and the form that discoverd stores.

use std::collections::BTreeMap;
use std::time::Duration;

use appliance_api::driver::{self as wire, ClusterState};
use chrono::{DateTime, SecondsFormat, Utc};
use discoverd_api::Instance;
use kit_clock::Wall;
use kit_ids::JobId;
use sirenia::{Change, Freeze, Member, PeerId, State};

use crate::engine::Position;

/// The registrations that are known by their id in discoverd.
pub(crate) type Instances = BTreeMap<String, Instance>;

/// The state that the machine decides with. `None` if it has no primary, or one without an id.
pub(crate) fn decode(
    stored: &ClusterState,
    id_key: &str,
    parse: fn(&str) -> Option<Position>,
) -> Option<State> {
    let member = |instance: &Instance| member(instance, id_key);
    let members = |list: &[Instance]| list.iter().filter_map(member).collect();
    let freeze = stored.freeze.as_ref();
    // Generations start at 1, so 0 means that the field is missing.
    if stored.generation == 0 {
        return None;
    }
    Some(State {
        generation: stored.generation,
        freeze: freeze
            .map(|freeze| Freeze { at: wall(&freeze.frozen_at), reason: freeze.reason.clone() }),
        singleton: stored.singleton,
        init_wal: parse(&stored.init_wal)?.0,
        primary: stored.primary.as_ref().and_then(member)?,
        sync: stored.sync.as_ref().and_then(member),
        asyncs: members(stored.r#async.as_deref().unwrap_or_default()),
        deposed: members(&stored.deposed),
        synced: stored.synced,
        successor: stored.successor.clone().map(PeerId::new),
        change: stored.change.as_ref().map(|change| Change {
            at: wall(&change.at),
            reason: change.reason.clone(),
            failover: change.failover,
        }),
        origin: stored.origin.clone(),
    })
}

/// The form for discoverd. Its peers are described by their registrations in `known`.
pub(crate) fn encode(
    state: &State,
    id_key: &str,
    known: &Instances,
    position_text: fn(Position) -> String,
) -> ClusterState {
    let instance = |member: &Member| instance(member, id_key, known);
    let members = |list: &[Member]| list.iter().map(instance).collect::<Vec<_>>();
    // A cluster of one has no list, as in the original.
    let is_single = state.singleton && state.asyncs.is_empty();
    ClusterState {
        generation: state.generation,
        freeze: state.freeze.as_ref().map(|freeze| wire::Freeze {
            frozen_at: text(freeze.at),
            reason: freeze.reason.clone(),
        }),
        singleton: state.singleton,
        init_wal: position_text(Position(state.init_wal)),
        primary: Some(instance(&state.primary)),
        sync: state.sync.as_ref().map(instance),
        r#async: (!is_single).then(|| members(&state.asyncs)),
        deposed: members(&state.deposed),
        synced: state.synced,
        successor: state.successor.as_ref().map(|peer| peer.as_str().to_owned()),
        change: state.change.as_ref().map(|change| wire::Change {
            at: text(change.at),
            reason: change.reason.clone(),
            failover: change.failover,
        }),
        origin: state.origin.clone(),
    }
}

/// The peer behind a registration. `None` if it has no persistent id.
pub(crate) fn member(instance: &Instance, id_key: &str) -> Option<Member> {
    let peer = PeerId::new(instance.meta.get(id_key)?);
    Some(Member { peer, instance: instance.id.as_str().to_owned() })
}

/// The host of a registered peer, which is part of its job's id.
pub(crate) fn host(instance: &Instance) -> Option<String> {
    let job: JobId = instance.meta.get("FLYNN_JOB_ID")?.parse().ok()?;
    Some(job.host_part().to_owned()).filter(|host| !host.is_empty())
}

/// The registration of a peer. One that nobody knows any more has its ids only.
fn instance(member: &Member, id_key: &str, known: &Instances) -> Instance {
    known.get(&member.instance).cloned().unwrap_or_else(|| {
        let nameless = Instance { id: member.instance.as_str().into(), ..Instance::default() };
        nameless.with_meta(id_key, member.peer.as_str())
    })
}

pub(crate) fn text(wall: Wall) -> String {
    let since = wall.since_epoch();
    let seconds = i64::try_from(since.as_secs()).unwrap_or_default();
    let time = DateTime::<Utc>::from_timestamp(seconds, since.subsec_nanos()).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Nanos, true)
}

fn wall(text: &str) -> Wall {
    let time = DateTime::parse_from_rfc3339(text).ok();
    let nanos = time.and_then(|time| u64::try_from(time.timestamp_nanos_opt()?).ok());
    nanos.map_or(Wall::EPOCH, |nanos| Wall::from_epoch(Duration::from_nanos(nanos)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "POSTGRES_ID";

    fn parse(text: &str) -> Option<Position> {
        text.parse().ok().map(Position)
    }

    fn encode(state: &State, stored: &ClusterState) -> ClusterState {
        let known = stored.instances().map(|one| (one.id.to_string(), one.clone())).collect();
        super::encode(state, KEY, &known, |position| position.0.to_string())
    }

    fn peer(addr: &str, id: &str) -> Instance {
        Instance::new("tcp", addr).with_meta(KEY, id)
    }

    /// What a platform stored that had one database server only.
    fn singleton() -> String {
        let id = discoverd_api::instance_id("tcp", "100.100.5.2:5432");
        format!(
            r#"{{"generation":1,"freeze":{{"frozen_at":"2026-01-01T00:00:00.000000000Z","reason":"cluster started in singleton mode"}},"singleton":true,"init_wal":"0","primary":{{"id":"{id}","addr":"100.100.5.2:5432","proto":"tcp","meta":{{"POSTGRES_ID":"p1"}}}},"sync":null,"async":null}}"#
        )
    }

    #[test]
    fn a_cluster_of_one_keeps_the_form_of_the_original() {
        let stored: ClusterState = serde_json::from_str(&singleton()).unwrap();
        let state = decode(&stored, KEY, parse).unwrap();
        assert!(state.singleton && state.primary.peer.as_str() == "p1" && !state.synced);
        assert_eq!(serde_json::to_string(&encode(&state, &stored)).unwrap(), singleton());
    }

    #[test]
    fn the_host_comes_from_the_job_id() {
        let job = "host2-0d000000-0000-4000-8000-000000000001";
        assert_eq!(host(&peer("a:1", "p1").with_meta("FLYNN_JOB_ID", job)).unwrap(), "host2");
        assert_eq!(host(&peer("a:1", "p1")), None);
    }

    #[test]
    fn a_chain_survives_being_stored() {
        let stored = ClusterState {
            generation: 3,
            freeze: None,
            singleton: false,
            init_wal: "77".to_owned(),
            primary: Some(peer("a:1", "p1")),
            sync: Some(peer("b:1", "p2")),
            r#async: Some(vec![peer("c:1", "p3")]),
            deposed: vec![peer("d:1", "p4")],
            synced: true,
            successor: Some("p2".to_owned()),
            change: Some(wire::Change {
                at: "2026-01-01T00:00:00.000000000Z".to_owned(),
                reason: "the primary was gone".to_owned(),
                failover: true,
            }),
            origin: Some("p1.1".to_owned()),
        };
        let state = decode(&stored, KEY, parse).unwrap();
        assert_eq!(encode(&state, &stored), stored);
    }

    #[test]
    fn null_and_empty_lists_read_alike_and_a_state_without_a_primary_is_none() {
        for list in ["null", "[]"] {
            let text = format!(
                r#"{{"generation":2,"init_wal":"5","primary":null,"sync":null,"async":{list}}}"#
            );
            let mut stored: ClusterState = serde_json::from_str(&text).unwrap();
            assert_eq!(decode(&stored, KEY, parse), None);
            stored.primary = Some(peer("a:1", "p1"));
            assert!(decode(&stored, KEY, parse).unwrap().asyncs.is_empty());
        }
    }
}
