//! Unit tests of `identity::auth::lookups`.

use controller::internals::token_lookups::Lookups;
use futures_util::FutureExt as _;

#[test]
fn a_flood_from_one_network_does_not_delay_other_addresses() {
    let lookups = Lookups::default();
    let acquire = |address: &str| Box::pin(lookups.acquire(address.parse().ok()));
    let mut flood = Vec::from_iter((0..100).map(|host| acquire(&format!("2001:db8::{host}"))));
    let mut running = Vec::from_iter(flood.iter_mut().filter_map(|it| it.now_or_never()));
    assert!(acquire("192.0.2.1").now_or_never().is_some());
    let next = &mut flood[running.len()];
    running.pop();
    assert!(next.now_or_never().is_some());
}
