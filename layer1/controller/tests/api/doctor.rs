//! `GET /hosts` and `GET /doctor`, with fixed checks.

use std::sync::atomic::{AtomicUsize, Ordering};

use controller::Doctor;
use fixture::doctor::{DOCTOR, diagnosis};
use futures_util::future::try_join_all;

use crate::support::Server;

#[tokio::test]
async fn concurrent_requests_share_one_check() {
    static CHECKS: AtomicUsize = AtomicUsize::new(0);
    let diagnose = || {
        CHECKS.fetch_add(1, Ordering::Relaxed);
        (DOCTOR.diagnose)()
    };
    let server = Server::start_with(|it| it.doctor = Some(Doctor { diagnose, ..DOCTOR })).await;
    let api = server.api();
    let started = std::time::Instant::now();
    let results = try_join_all((0..20).map(|_| api.diagnose())).await.unwrap();
    assert_eq!(results, vec![diagnosis(); 20]);
    // A result expires after ten seconds.
    let allowed = 1 + started.elapsed().as_secs() / 10;
    assert!((1..=allowed).contains(&(CHECKS.load(Ordering::Relaxed) as u64)), "{CHECKS:?}");
    assert_eq!(api.hosts().await.unwrap()[0].name(), "host0");
}
