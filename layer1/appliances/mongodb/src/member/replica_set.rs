//! Decisions about the replica set: who initiates it, who joins and leaves, and what discoverd is told. No I/O.

use appliance_api::driver::{Change, ClusterState};
use discoverd_api::Instance;
use serde_json::{Value, json};

use super::{META_ID, META_INITIALIZED, META_NAME, REPLICA_SET, meta};
use crate::extjson::{integer, items, text};

/// MongoDB's limit for voting members.
const MAX_MEMBERS: usize = 7;
/// A member that is not running is removed only while this many others have the data.
const COPIES: usize = 3;
/// An idle primary writes every 10 s, so a member that has everything can seem that far behind.
const CAUGHT_UP_SECONDS: u64 = 15;

/// One member's view, from `replSetGetStatus`.
#[derive(Clone, Debug, Default)]
pub(super) struct Set {
    pub term: u64,
    /// A new member votes only once it has copied the data.
    pub voters: usize,
    /// Whether this member needs entries that no oplog has any more.
    pub too_stale: bool,
    pub seats: Vec<Seat>,
}

/// A member in the set's configuration.
#[derive(Clone, Debug)]
pub(super) struct Seat {
    pub name: String,
    /// Such as `PRIMARY`, `SECONDARY` or `STARTUP2`.
    pub state: String,
    /// The time of its last write, in seconds since 1970.
    pub position: u64,
}

impl Seat {
    pub(super) fn is_primary(&self) -> bool {
        self.state == "PRIMARY"
    }

    pub(super) fn has_data(&self) -> bool {
        self.is_primary() || self.state == "SECONDARY"
    }
}

impl Set {
    pub(super) fn parse(status: &Value) -> Self {
        let number = |value| integer(value).and_then(|n| u64::try_from(n).ok()).unwrap_or(0);
        let seats = items(&status["members"]).iter().map(|member| Seat {
            name: text(&member["name"]).to_owned(),
            state: text(&member["stateStr"]).to_owned(),
            position: number(&member["optimeDate"]["$date"]) / 1000,
        });
        Self {
            term: number(&status["term"]),
            voters: number(&status["votingMembersCount"]) as usize,
            too_stale: status["tooStale"] == true,
            seats: seats.collect(),
        }
    }

    pub(super) fn seat(&self, name: &str) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.name == name)
    }

    pub(super) fn primary(&self) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.is_primary())
    }

    pub(super) fn is_caught_up(&self, name: &str) -> bool {
        self.seat(name).zip(self.primary()).is_some_and(|(seat, primary)| {
            seat.has_data() && primary.position.saturating_sub(seat.position) <= CAUGHT_UP_SECONDS
        })
    }

    /// Whether all members with the data vote. The primary gives a new one its vote shortly after it has copied them.
    pub(super) fn all_copies_vote(&self) -> bool {
        self.voters >= self.seats.iter().filter(|seat| seat.has_data()).count()
    }

    /// Whether every registered member has the data and votes.
    pub(super) fn is_complete(&self, registered: &[Instance]) -> bool {
        let joined = |one: &Instance| self.seat(meta(one, META_NAME)).is_some_and(Seat::has_data);
        self.voters == self.seats.len() && registered.iter().all(joined)
    }
}

/// The configuration of a new set.
pub(super) fn first_config(name: &str) -> Value {
    // With the defaults of 10 s and 2 s, writes pause for 11 s when the primary fails.
    let settings = json!({"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500, "catchUpTimeoutMillis": 2000});
    json!({"_id": REPLICA_SET, "members": [{"_id": 0, "host": name}], "settings": settings})
}

/// What a member with an empty volume does.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Founding {
    /// It competes for the right to initiate the set, by creating the service's metadata.
    Claim,
    Initiate,
    /// It waits for the primary to add it, because a second set would hide the data of the first.
    Wait,
}

/// A claim is a state without `init_wal`, which the first primary replaces.
pub(super) fn founding(
    id: &str,
    state: Option<&ClusterState>,
    registered: &[Instance],
) -> Founding {
    let is_mine = |state: &ClusterState| state.primary.iter().any(|one| meta(one, META_ID) == id);
    match state {
        _ if registered.iter().any(|one| meta(one, META_INITIALIZED) == "true") => Founding::Wait,
        None => Founding::Claim,
        Some(state) if state.init_wal.is_empty() && is_mine(state) => Founding::Initiate,
        Some(_) => Founding::Wait,
    }
}

/// One change of the set's members. MongoDB keeps majority writes only if they change one at a time.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Membership {
    Add(String),
    Remove(String),
}

pub(super) fn next_change(set: &Set, registered: &[Instance]) -> Option<Membership> {
    let is_registered =
        |seat: &Seat| registered.iter().any(|one| meta(one, META_NAME) == seat.name);
    let gone = set.seats.iter().find(|seat| !seat.has_data() && !is_registered(seat));
    let copies = set.seats.iter().filter(|seat| seat.has_data()).count();
    if let Some(seat) = gone.filter(|_| copies >= COPIES) {
        return Some(Membership::Remove(seat.name.clone()));
    }
    let running = registered.iter().filter(|one| one.meta.contains_key(META_INITIALIZED));
    let new = running.map(|one| meta(one, META_NAME)).find(|name| set.seat(name).is_none());
    new.filter(|_| set.seats.len() < MAX_MEMBERS).map(|name| Membership::Add(name.to_owned()))
}

/// The next version of a configuration from `replSetGetConfig`, with the members that `keep` accepts and `add`.
pub(super) fn next_config(config: &Value, keep: impl Fn(&str) -> bool, add: Option<&str>) -> Value {
    let old = items(&config["members"]);
    let id = old.iter().filter_map(|member| integer(&member["_id"])).max().unwrap_or(0) + 1;
    let kept = old.iter().filter(|member| keep(text(&member["host"]))).cloned();
    let members: Vec<_> = kept.chain(add.map(|host| json!({"_id": id, "host": host}))).collect();
    let version = integer(&config["version"]).unwrap_or(0) + 1;
    json!({"_id": REPLICA_SET, "version": version, "members": members, "settings": config["settings"]})
}

/// The state that the primary `me` publishes, unless a later primary has done so. `now` is in RFC 3339 format.
pub(super) fn cluster_state(
    set: &Set,
    me: &Instance,
    stored: Option<&ClusterState>,
    registered: &[Instance],
    now: &str,
) -> Option<ClusterState> {
    let stored = stored.cloned().unwrap_or_default();
    let name = |instance: &Instance| meta(instance, META_NAME).to_owned();
    let former = stored.primary.as_ref().filter(|former| name(former) != name(me));
    let is_running = |former: &Instance| registered.iter().any(|one| one.id == former.id);
    // A set that was initiated again starts with a low term, but the former primary is gone then.
    if stored.generation > set.term && former.is_some_and(is_running) {
        return None;
    }
    // Secondaries keep their order, and a former primary comes last, as deployments expect.
    let before: Vec<_> = stored.instances().skip(1).chain(&stored.primary).collect();
    let mut seats: Vec<_> = set.seats.iter().filter(|seat| seat.name != name(me)).collect();
    let place = |seat: &Seat| before.iter().position(|one| name(one) == seat.name);
    seats.sort_by_key(|seat| (!seat.has_data(), place(seat).unwrap_or(usize::MAX)));
    let mut others = seats.iter().filter_map(|seat| {
        let mut known = registered.iter().rev().chain(before.iter().copied());
        known.find(|one| name(one) == seat.name).cloned()
    });
    let reason = format!("elected in term {}", set.term);
    let elected = former.map(|_| Change { at: now.to_owned(), reason, failover: true });
    let is_new = stored.generation != set.term || stored.init_wal.is_empty();
    let position = set.primary()?.position.to_string();
    Some(ClusterState {
        generation: set.term,
        singleton: set.seats.len() == 1,
        init_wal: if is_new { position } else { stored.init_wal.clone() },
        primary: Some(me.clone()),
        sync: others.next(),
        r#async: Some(others.collect()),
        synced: seats.first().is_some_and(|seat| seat.has_data()),
        change: elected.or_else(|| stored.change.clone()),
        ..ClusterState::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One letter for each member, from `a` on: primary, secondary, copying or down.
    fn set(states: &str) -> Set {
        let seat = |(name, state): (char, char)| {
            let state = match state {
                'P' => "PRIMARY",
                'S' => "SECONDARY",
                'c' => "STARTUP2",
                _ => "(not reachable/healthy)",
            };
            Seat { name: name.to_string(), state: state.to_owned(), position: 1 }
        };
        let seats: Vec<_> = ('a'..='z').zip(states.chars()).map(seat).collect();
        Set { term: 2, voters: seats.len(), too_stale: false, seats }
    }

    fn instances(names: &str, initialized: &str) -> Vec<Instance> {
        let instance = |name: String| {
            let instance = Instance::new("tcp", &format!("{name}:1")).with_meta(META_ID, &name);
            instance.with_meta(META_NAME, &name).with_meta(META_INITIALIZED, initialized)
        };
        names.chars().map(String::from).map(instance).collect()
    }

    #[test]
    fn a_member_is_removed_only_after_its_replacement_has_the_data() {
        let add = |name: &str| Some(Membership::Add(name.to_owned()));
        for (states, registered, expected) in [
            ("P", "abc", add("b")),
            ("Pc", "abc", add("c")),
            ("PS-", "ab", None),
            ("PS-", "abd", add("d")),
            ("PS-c", "abd", None),
            ("PS-S", "abd", Some(Membership::Remove("c".to_owned()))),
            ("PS-S", "abcd", None),
            ("PSSS", "a", None),
            ("PSSSSSS", "abcdefgh", None),
        ] {
            assert_eq!(
                next_change(&set(states), &instances(registered, "true")),
                expected,
                "{states}"
            );
        }
    }

    #[test]
    fn an_empty_member_never_starts_a_second_set() {
        let empty = instances("ab", "false");
        let claim = ClusterState { primary: empty.first().cloned(), ..ClusterState::default() };
        let elected = ClusterState { init_wal: "1".to_owned(), ..claim.clone() };
        assert_eq!(founding("a", None, &empty), Founding::Claim);
        assert_eq!(founding("a", Some(&claim), &empty), Founding::Initiate);
        assert_eq!(founding("b", Some(&claim), &empty), Founding::Wait);
        assert_eq!(founding("a", Some(&elected), &empty), Founding::Wait);
        assert_eq!(founding("a", None, &instances("b", "true")), Founding::Wait);
    }

    #[test]
    fn a_former_primary_goes_last_and_cannot_publish() {
        let all = instances("abc", "true");
        let order = |state: &ClusterState| {
            state.instances().map(|one| meta(one, META_ID)).collect::<String>()
        };
        let first = cluster_state(&set("PSS"), &all[0], None, &all, "t1").unwrap();
        assert_eq!(
            cluster_state(&set("PSS"), &all[0], Some(&first), &all, "t2"),
            Some(first.clone())
        );
        let elected = Set { term: 3, ..set("-SP") };
        let second = cluster_state(&elected, &all[2], Some(&first), &all[1..], "t3").unwrap();
        assert_eq!((order(&first), order(&second)), ("abc".to_owned(), "cba".to_owned()));
        assert_eq!(cluster_state(&set("PSS"), &all[0], Some(&second), &all, "t4"), None);
    }
}
