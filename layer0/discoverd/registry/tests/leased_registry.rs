//! Tests the registry with its leases: what expires when a server leads, loses the leadership or is
//! paused.

use std::collections::BTreeMap;
use std::time::Duration;

use discoverd_registry::{
    Command, Election, InstanceRef, LeaderStatus, LeaseConfig, LeasedRegistry, Registration,
    Registry,
};
use kit_clock::Mono;

const LONGEST: Duration = Duration::from_secs(1);

/// A server with one instance, which is registered at second 0. The test controls its clock.
struct Driver {
    leased: LeasedRegistry,
    now: Duration,
    looked: Duration,
}

impl Driver {
    fn new() -> Self {
        let leased = LeasedRegistry::new(Registry::new(), LeaseConfig::default());
        let mut driver = Self { leased, now: Duration::ZERO, looked: Duration::ZERO };
        let (service, id) = ("web".into(), "a".into());
        let add = Command::AddService { service, election: Election::Oldest };
        assert!(driver.leased.apply(add, driver.mono()).0.is_ok());
        let service = "web".into();
        let put = Command::AddInstance { service, id, registration: registration() };
        assert!(driver.leased.apply(put, driver.mono()).0.is_ok());
        driver
    }

    fn mono(&self) -> Mono {
        Mono::from_origin(self.now)
    }

    fn check_leases(&mut self, term: u64) -> Vec<InstanceRef> {
        let since_check = self.now - self.looked;
        self.looked = self.now;
        let look =
            LeaderStatus { leads: Some(term), since_check, since_quorum: Some(Duration::ZERO) };
        let lapsed = self.leased.find_expired(look, self.mono());
        self.leased.check_invariants();
        lapsed
    }

    /// Checks the leases regularly until an instance expires, or until this second.
    fn run(&mut self, term: u64, until: u64) -> Vec<InstanceRef> {
        let until = Duration::from_secs(until);
        while self.now < until {
            let pause = self.leased.next_check(LONGEST, self.mono());
            self.now = (self.now + pause).min(until);
            let lapsed = self.check_leases(term);
            if !lapsed.is_empty() {
                return lapsed;
            }
        }
        Vec::new()
    }

    fn heartbeat(&mut self) -> bool {
        self.leased.heartbeat("web", "a", &registration(), self.mono())
    }
}

fn registration() -> Registration {
    Registration { addr: "10.0.0.1:80".to_owned(), proto: "tcp".to_owned(), meta: BTreeMap::new() }
}

#[test]
fn renewed_leases_cause_no_extra_checks() {
    let mut driver = Driver::new();
    for round in 0..60 {
        assert_eq!(driver.check_leases(1), []);
        if round % 4 == 0 {
            assert!(driver.heartbeat());
        }
        assert_eq!(driver.leased.next_check(LONGEST, driver.mono()), LONGEST, "{round}");
        driver.now += Duration::from_millis(900);
    }
}

#[test]
fn instances_expire_once_the_servers_sockets_were_read() {
    let mut driver = Driver::new();
    assert_eq!(driver.run(1, 17), []);
    assert!(driver.heartbeat());
    let lapsed = driver.run(1, 40);
    assert_eq!(lapsed.len(), 1);
    let read_delay = LeaseConfig::default().read_delay();
    let over = Duration::from_secs(27);
    assert!(
        driver.now >= over + read_delay && driver.now <= over + 2 * read_delay,
        "{:?}",
        driver.now
    );
    assert!(!driver.heartbeat(), "the heartbeat has to go through the log");
}

/// Found by simulation: a server lost the leadership and got it back between two checks. It had
/// missed the heartbeats to the other leader and expired instances.
#[test]
fn a_leader_of_another_term_grants_all_instances_the_grace_period() {
    let mut driver = Driver::new();
    assert_eq!(driver.run(1, 18), []);
    assert_eq!(driver.run(2, 38), [], "the grace period of the second term has not ended");
    assert_eq!(driver.run(2, 40).len(), 1);
}

/// Found by simulation: after a short pause, a leader checked its leases before it read a heartbeat
/// that had arrived in time.
#[test]
fn heartbeats_that_arrived_during_a_pause_are_read_before_instances_expire() {
    let mut driver = Driver::new();
    assert_eq!(driver.run(1, 20), []);
    assert!(driver.heartbeat());
    assert_eq!(driver.run(1, 29), []);
    // The server is paused from second 29 to 31. A heartbeat arrives at 29.9, before the lease ends
    // at 30.
    driver.now = Duration::from_secs(31);
    assert_eq!(driver.check_leases(1), [], "it has not read its sockets yet");
    assert!(driver.heartbeat());
    assert_eq!(driver.run(1, 40), []);
}

#[test]
fn a_leader_that_was_paused_grants_all_instances_the_grace_period() {
    let mut driver = Driver::new();
    assert_eq!(driver.run(1, 20), []);
    assert!(driver.heartbeat());
    assert_eq!(driver.run(1, 25), []);
    driver.now = Duration::from_secs(33);
    assert_eq!(driver.check_leases(1), []);
    assert_eq!(driver.run(1, 52), []);
    assert_eq!(driver.run(1, 54).len(), 1);
}

/// The rest of a large expiry follows at once, without another delay.
#[test]
fn the_second_batch_does_not_wait() {
    let config = LeaseConfig { batch: 1, ..LeaseConfig::default() };
    let mut driver =
        Driver { leased: LeasedRegistry::new(Registry::new(), config), ..Driver::new() };
    let service = || "web".into();
    let add = Command::AddService { service: service(), election: Election::Oldest };
    assert!(driver.leased.apply(add, driver.mono()).0.is_ok());
    for id in ["a", "b"] {
        let (id, registration) = (id.into(), registration());
        let put = Command::AddInstance { service: service(), id, registration };
        assert!(driver.leased.apply(put, driver.mono()).0.is_ok());
    }
    let first = driver.run(1, 30);
    let at = driver.now;
    let second = driver.run(1, 30);
    assert_eq!((first.len(), second.len()), (1, 1));
    assert!(driver.now - at < config.read_delay(), "{:?}", driver.now - at);
}
