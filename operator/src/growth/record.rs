//! What a cluster remembers of its growth, and the rules that choose new voters. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use super::Joined;

pub(super) type Addresses = BTreeSet<Ipv4Addr>;

/// The metadata of the service `flynn-growth`.
///
/// A host becomes a candidate once, when it joins, and stops being one when it votes or an operator demotes it. So no
/// other host is ever promoted, and none twice. Each join triggers a plan: the one or two candidates that complete three
/// or five voters. A plan is stored before it is executed, so that hosts that join at the same time agree on it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    /// The ID of each host's last join.
    pub(super) joins: BTreeMap<Ipv4Addr, String>,
    pub(super) candidates: Addresses,
    /// Whether a join has happened whose plans are not complete.
    pub(super) is_planning: bool,
    /// The candidates that are being promoted.
    pub(super) plan: Addresses,
    /// Whether a host has joined when the cluster had only one.
    pub(super) began_alone: bool,
    /// The hosts that joined when it had fewer than three.
    pub(super) early_hosts: Addresses,
    /// The apps that need no more scaling, until all are done.
    pub(super) scaled_apps: BTreeSet<String>,
    pub(super) is_scaled: bool,
}

/// The hosts at one moment.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// Empty if discoverd's store has no voters.
    pub(super) voters: Addresses,
    /// The hosts that run discoverd and the overlay, and accept jobs.
    pub(super) ready: Addresses,
    /// The hosts that discoverd knows. A member that was admitted but never started is not among them.
    pub(super) known: Addresses,
}

impl Record {
    /// Notes a join, unless it is known. A new host's discoverd serves reads before it has received the log, so a view
    /// without this host and another one says nothing about the cluster's size, and is ignored.
    pub(super) fn enroll(&mut self, joined: &Joined, view: &View) {
        if !view.known.contains(&joined.address) || view.known.len() < 2 {
            return;
        }
        if self.joins.insert(joined.address, joined.id.clone()).as_ref() == Some(&joined.id) {
            return;
        }
        self.candidates.insert(joined.address);
        self.is_planning = true;
        let earlier = joined.peers.iter().filter(|ip| view.known.contains(ip)).count();
        self.began_alone |= earlier == 1;
        self.early_hosts.extend((earlier < 3).then_some(joined.address));
    }

    /// An operator has demoted or removed the host. A plan with it is cancelled.
    pub(super) fn withdraw(&mut self, ip: Ipv4Addr) {
        self.candidates.remove(&ip);
        self.early_hosts.remove(&ip);
        if self.plan.contains(&ip) {
            (self.plan, self.is_planning) = (Addresses::new(), false);
        }
    }

    /// Whether the platform went from one host to three by joins, and still has the counts of one.
    pub(super) fn needs_scaling(&self) -> bool {
        !self.is_scaled && self.began_alone && self.early_hosts.len() >= 2
    }

    /// Removes what is complete, and chooses the next voters.
    pub(super) fn replan(&mut self, View { voters, ready, .. }: &View) {
        if self.plan.is_subset(voters) {
            self.plan.clear();
        }
        self.candidates.retain(|ip| !voters.contains(ip) || self.plan.contains(ip));
        let needed = match voters.difference(&self.plan).count() {
            count @ 1..=2 if self.is_planning => 3 - count,
            count @ 3..=4 if self.is_planning => 5 - count,
            _ => 0,
        };
        let mut ranked: Vec<_> = self.candidates.iter().copied().collect();
        ranked.sort_by_key(|ip| [voters, ready, &self.plan].map(|set| !set.contains(ip)));
        self.plan = ranked.get(..needed).unwrap_or_default().iter().copied().collect();
        self.is_planning = !self.plan.is_empty();
    }

    /// The planned host that votes while the other one does not, which makes the number of voters even.
    pub(super) fn lone_voter(&self, view: &View) -> Option<Ipv4Addr> {
        let voter = self.plan.intersection(&view.voters).next().copied();
        voter.filter(|_| !self.plan.is_subset(&view.voters))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: u8) -> Ipv4Addr {
        Ipv4Addr::new(192, 0, 2, number)
    }

    fn ips(numbers: &[u8]) -> Addresses {
        numbers.iter().copied().map(ip).collect()
    }

    /// Host N joins as the Nth host.
    fn join(record: &mut Record, number: u8) {
        join_among(record, number, &[1, 2, 3, 4, 5, 6, 7, 8]);
    }

    fn join_among(record: &mut Record, number: u8, known: &[u8]) {
        let (id, address, peers) = (number.to_string(), ip(number), (1..number).map(ip).collect());
        record
            .enroll(&Joined { id, address, peers }, &View { known: ips(known), ..View::default() });
    }

    fn plan(record: &mut Record, voters: &[u8], down: &[u8]) -> Vec<u8> {
        let ready = (1..10).filter(|number| !down.contains(number)).map(ip).collect();
        record.replan(&View { voters: ips(voters), ready, ..View::default() });
        record.plan.iter().map(|ip| ip.octets()[3]).collect()
    }

    #[test]
    fn voters_grow_to_three_and_five_and_never_to_an_even_number() {
        let (mut record, mut voters, mut counts) = (Record::default(), vec![1], Vec::new());
        for number in 2..=7 {
            join(&mut record, number);
            voters.extend(plan(&mut record, &voters, &[]));
            assert!(plan(&mut record, &voters, &[]).is_empty() && !record.is_planning);
            counts.push((voters.len(), record.needs_scaling()));
        }
        assert_eq!(counts, [(1, false), (3, true), (3, true), (5, true), (5, true), (5, true)]);
        // An operator shrinks the cluster: the waiting candidates do not fill the gap until the next join.
        assert!(plan(&mut record, &[1, 2, 3, 4], &[]).is_empty());
        join(&mut record, 8);
        assert_eq!(plan(&mut record, &[1, 2, 3, 4], &[]), [6]);
    }

    #[test]
    fn hosts_that_join_at_once_are_promoted_in_pairs() {
        let mut record = Record::default();
        [5, 4, 3].into_iter().for_each(|number| join(&mut record, number));
        assert_eq!(plan(&mut record, &[1], &[]), [3, 4]);
        join(&mut record, 2);
        assert_eq!(plan(&mut record, &[1], &[]), [3, 4], "the plan is kept");
        assert_eq!(plan(&mut record, &[1, 3, 4], &[]), [2, 5]);
    }

    #[test]
    fn an_interrupted_plan_is_completed_with_another_host_if_one_is_down() {
        let mut record = Record::default();
        [2, 3].into_iter().for_each(|number| join(&mut record, number));
        assert_eq!(plan(&mut record, &[1], &[]), [2, 3]);
        assert_eq!(plan(&mut record, &[1, 2], &[3]), [2, 3]);
        let lone = |voters| record.lone_voter(&View { voters: ips(voters), ..View::default() });
        assert_eq!([lone(&[1]), lone(&[1, 2]), lone(&[1, 2, 3])], [None, Some(ip(2)), None]);
        assert_eq!(plan(&mut record, &[1], &[3]), [2, 3], "it is kept after a rollback");
        join(&mut record, 4);
        assert_eq!(plan(&mut record, &[1, 2], &[3]), [2, 4]);
    }

    #[test]
    fn demoted_and_manually_added_hosts_are_never_promoted() {
        let mut record = Record::default();
        join(&mut record, 3);
        assert!(plan(&mut record, &[1], &[]).is_empty() && !record.needs_scaling());
        join(&mut record, 4);
        assert_eq!(plan(&mut record, &[1], &[]), [3, 4]);
        record.withdraw(ip(4));
        join(&mut record, 4);
        assert!(plan(&mut record, &[1, 3], &[]).is_empty(), "the join was only repeated");
        join(&mut record, 5);
        assert!(plan(&mut record, &[1], &[]).is_empty(), "host 3 was demoted through the API");
    }

    #[test]
    fn a_member_that_never_started_does_not_count() {
        let mut record = Record::default();
        join_among(&mut record, 3, &[1, 3]);
        assert!(!record.needs_scaling());
        join_among(&mut record, 4, &[1, 3, 4]);
        assert!(record.needs_scaling());
    }

    #[test]
    fn a_join_is_noted_only_when_the_hosts_own_discoverd_has_the_log() {
        for known in [&[][..], &[1], &[2]] {
            let mut record = Record::default();
            join_among(&mut record, 2, known);
            assert_eq!(record, Record::default());
            [2, 3].into_iter().for_each(|number| join(&mut record, number));
            assert!(record.needs_scaling(), "{known:?}");
        }
    }

    #[test]
    fn without_voters_only_the_platform_grows() {
        let mut record = Record::default();
        [2, 3].into_iter().for_each(|number| join(&mut record, number));
        assert!(plan(&mut record, &[], &[]).is_empty() && record.needs_scaling());
    }
}
