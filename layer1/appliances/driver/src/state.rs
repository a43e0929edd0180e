//! The cluster's state in the form in which discoverd stores it, as metadata of the service.

use std::collections::BTreeMap;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat, Utc};
use discoverd_api::Instance;
use kit_clock::Wall;
use kit_ids::JobId;
use serde::{Deserialize, Serialize};
use sirenia::{Change, Freeze, Member, PeerId, State};

use crate::engine::Position;

/// Why the cluster's state must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredFreeze {
    /// The time of the freeze, in RFC 3339.
    pub frozen_at: String,
    /// The reason in words for operators.
    pub reason: String,
}

/// How a generation began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChange {
    /// The time of the change, in RFC 3339.
    pub at: String,
    /// The reason in words for operators.
    pub reason: String,
    /// Whether another peer became the primary.
    #[serde(default)]
    pub failover: bool,
}

/// The peers of a cluster and their positions in the chain.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredState {
    /// The number of changes of primary or sync, counted from 1.
    pub generation: u64,
    /// Set while the state must not change.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub freeze: Option<StoredFreeze>,
    /// Set for a cluster with one copy, whose primary acknowledges writes by itself.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub singleton: bool,
    /// The primary's log position at the start of the generation.
    pub init_wal: String,
    /// The peer that accepts writes.
    pub primary: Option<Instance>,
    /// The peer that has every acknowledged write.
    pub sync: Option<Instance>,
    /// The peers that each replicate from the previous one.
    pub r#async: Option<Vec<Instance>>,
    /// Former primaries that did not return yet.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub deposed: Vec<Instance>,
    /// Whether the sync may take over.
    #[serde(skip_serializing_if = "std::ops::Not::not", default)]
    pub synced: bool,
    /// The persistent id of the peer that an operator wants as the primary.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub successor: Option<String>,
    /// How the generation began.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub change: Option<StoredChange>,
}

/// The registrations that are known by their id in discoverd.
pub(crate) type Instances = BTreeMap<String, Instance>;

impl StoredState {
    /// The state that the machine decides with. `None` if it has no primary, or one without an id.
    pub(crate) fn decode(
        &self,
        id_key: &str,
        parse: fn(&str) -> Option<Position>,
    ) -> Option<State> {
        let member = |instance: &Instance| member(instance, id_key);
        let members = |list: &[Instance]| list.iter().filter_map(member).collect();
        let freeze = self.freeze.as_ref();
        Some(State {
            generation: self.generation,
            freeze: freeze.map(|freeze| Freeze {
                at: wall(&freeze.frozen_at),
                reason: freeze.reason.clone(),
            }),
            singleton: self.singleton,
            init_wal: parse(&self.init_wal)?.0,
            primary: self.primary.as_ref().and_then(member)?,
            sync: self.sync.as_ref().and_then(member),
            asyncs: members(self.r#async.as_deref().unwrap_or_default()),
            deposed: members(&self.deposed),
            synced: self.synced,
            successor: self.successor.clone().map(PeerId::new),
            change: self.change.as_ref().map(|change| Change {
                at: wall(&change.at),
                reason: change.reason.clone(),
                failover: change.failover,
            }),
        })
    }

    /// The form for discoverd. Its peers are described by their registrations in `known`.
    pub(crate) fn encode(
        state: &State,
        id_key: &str,
        known: &Instances,
        position_text: fn(Position) -> String,
    ) -> Self {
        let instance = |member: &Member| instance(member, id_key, known);
        let members = |list: &[Member]| list.iter().map(instance).collect::<Vec<_>>();
        // A cluster of one has no list, as in the original.
        let is_single = state.singleton && state.asyncs.is_empty();
        Self {
            generation: state.generation,
            freeze: state.freeze.as_ref().map(|freeze| StoredFreeze {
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
            change: state.change.as_ref().map(|change| StoredChange {
                at: text(change.at),
                reason: change.reason.clone(),
                failover: change.failover,
            }),
        }
    }

    /// All registrations in the state.
    pub(crate) fn instances(&self) -> impl Iterator<Item = &Instance> {
        let asyncs = self.r#async.iter().flatten();
        self.primary.iter().chain(&self.sync).chain(asyncs).chain(&self.deposed)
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

    fn encode(state: &State, stored: &StoredState) -> StoredState {
        let known = stored.instances().map(|one| (one.id.to_string(), one.clone())).collect();
        StoredState::encode(state, KEY, &known, |position| position.0.to_string())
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
        let stored: StoredState = serde_json::from_str(&singleton()).unwrap();
        let state = stored.decode(KEY, parse).unwrap();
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
        let stored = StoredState {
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
            change: Some(StoredChange {
                at: "2026-01-01T00:00:00.000000000Z".to_owned(),
                reason: "the primary was gone".to_owned(),
                failover: true,
            }),
        };
        let state = stored.decode(KEY, parse).unwrap();
        assert_eq!(encode(&state, &stored), stored);
    }

    #[test]
    fn null_and_empty_lists_read_alike_and_a_state_without_a_primary_is_none() {
        for list in ["null", "[]"] {
            let text = format!(
                r#"{{"generation":2,"init_wal":"5","primary":null,"sync":null,"async":{list}}}"#
            );
            let mut stored: StoredState = serde_json::from_str(&text).unwrap();
            assert_eq!(stored.decode(KEY, parse), None);
            stored.primary = Some(peer("a:1", "p1"));
            assert!(stored.decode(KEY, parse).unwrap().asyncs.is_empty());
        }
    }
}
