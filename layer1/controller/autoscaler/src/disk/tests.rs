//! Each rule on both sides of its threshold, and a writer that outruns a small volume.

use super::*;

const MB: u64 = 1 << 20;
const UNLIMITED: (u64, Limit) = (16 << 40, Limit::Maximum);

/// As on a real volume, 2 % go to the file system and 640 MB are reserved.
fn replica(size: u64, used: u64, host_available: u64, grows_online: bool) -> Replica {
    let usable = (percent(size, 98) - 640 * MB).saturating_sub(used);
    Replica { size, mounted_size: size, used, usable, host_available, grows_online }
}

fn server(replicas: &[Replica]) -> Server {
    Server { size: replicas[0].size, allowed: UNLIMITED, replicas: replicas.to_vec() }
}

fn online(size: u64, used: u64) -> Server {
    server(&[replica(size, used, 1 << 42, true)])
}

#[test]
fn a_slow_server_grows_at_the_threshold_in_generous_steps() {
    assert_eq!(online(2 * GB, 900 * MB).decide(0), None);
    for (size, next) in [(2, 4), (32, 64), (64, 96), (400, 500)] {
        assert_eq!(online(size * GB, percent(size * GB, 70)).decide(0), Some(next * GB));
    }
}

#[test]
fn a_fast_writer_makes_it_grow_earlier_and_earliest_with_a_rolling_restart() {
    assert_eq!(online(2 * GB, 600 * MB).decide(600 * MB), None);
    assert_eq!(online(2 * GB, 700 * MB).decide(700 * MB), Some(4 * GB));
    let offline = replica(2 * GB, 400 * MB, 100 * GB, false);
    assert_eq!(server(&[offline]).decide(400 * MB), None);
    assert_eq!(server(&[offline; 3]).decide(400 * MB), Some(4 * GB));
    assert_eq!(online(8 * GB, 4 * GB).decide(20 * GB), Some(27 * GB));
}

#[test]
fn the_quota_the_hosts_and_the_setting_limit_the_step() {
    let full = |available| replica(2 * GB, 1200 * MB, available, true);
    for (allowed, replicas, size, limit) in [
        ((3 * GB, Limit::Quota), [full(9 * GB); 2], 3 * GB, Limit::Quota),
        ((2 * GB + MB, Limit::Quota), [full(9 * GB); 2], 2 * GB, Limit::Quota),
        ((2 * GB, Limit::Setting), [full(0); 2], 2 * GB, Limit::Setting),
        (UNLIMITED, [full(9 * GB), full(600 * MB)], 2 * GB + 512 * MB, Limit::Host),
        (UNLIMITED, [full(9 * GB), full(200 * MB)], 2 * GB, Limit::Host),
    ] {
        let server = Server { allowed, ..server(&replicas) };
        assert_eq!(server.reach(), (size, limit));
        assert_eq!(server.decide(0), (size > 2 * GB).then_some(size));
        assert_eq!(server.decide_for_load(u64::MAX), server.decide(0));
    }
}

#[test]
fn a_restart_needs_the_space_of_a_whole_copy() {
    let next = |available| server(&[replica(2 * GB, GB, available, false)]).decide(0);
    assert_eq!(next(2 * GB), None);
    assert_eq!(next(3 * GB), Some(3 * GB));
    // After a step to 4 GB, it could only reach 5 GB.
    assert_eq!(next(7 * GB), Some(7 * GB));
    assert_eq!(next(8 * GB), Some(4 * GB));
}

#[test]
fn growth_that_has_begun_counts() {
    let waiting = Replica { size: 4 * GB, ..replica(2 * GB, 1300 * MB, 20 * GB, false) };
    assert_eq!(server(&[waiting]).decide(GB), None);
    assert_eq!(server(&[waiting]).reach().0, 24 * GB);
    let behind = replica(2 * GB, 1300 * MB, GB, true);
    assert_eq!(Server { size: 4 * GB, ..server(&[behind]) }.decide(GB), None);
    assert_eq!(behind.step_towards(4 * GB), Some(3 * GB));
    assert_eq!(behind.step_towards(2 * GB + MB), Some(2 * GB + MB));
    assert_eq!(Replica { host_available: MB, ..behind }.step_towards(4 * GB), None);
}

#[test]
fn a_load_gets_space_in_one_step_and_causes_no_further_one() {
    assert_eq!(online(2 * GB, 50 * MB).decide_for_load(400 * MB), None);
    for bytes in [GB, 5 * GB, 300 * GB] {
        let size = online(2 * GB, 50 * MB).decide_for_load(bytes).unwrap();
        assert!(size <= 2 * bytes + 2 * GB, "{size}");
        assert_eq!(online(size, 50 * MB + bytes + GB).decide(0), None);
    }
}

#[test]
fn a_writer_of_100_mb_per_second_never_runs_out_of_space_online() {
    let mut history = History::default();
    let mut size = 2 * GB;
    let mut pending = None;
    // A step takes effect one poll after its decision.
    for second in (0..600).step_by(2) {
        let server = online(size, second * 100 * MB);
        assert!(server.replicas[0].usable > 0, "after {second} s");
        let now = Mono::from_origin(Duration::from_secs(second));
        let recent = history.add(now, server.replicas[0].used);
        assert_eq!(recent, second.min(60) * 100 * MB);
        match pending.take() {
            Some(next) => size = next,
            None => pending = server.decide(recent),
        }
    }
    assert!(size <= 128 * GB, "{size}");
}
