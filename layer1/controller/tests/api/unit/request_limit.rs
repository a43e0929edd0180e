//! Unit tests of `server::request_limit`.

use controller::internals::request_limit::RequestLimit;

#[test]
fn a_few_addresses_cannot_block_logins_or_webhooks() {
    let limit = RequestLimit::new();
    for pool in [&limit.anonymous, &limit.webhooks] {
        let attempts = (0..32 * 32).map(|n| pool.requests.try_take(&(n / 32).to_string()));
        let _held = Vec::from_iter(attempts);
        pool.requests.try_take("other").unwrap();
    }
}
