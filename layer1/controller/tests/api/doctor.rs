//! `GET /hosts` and `GET /doctor`, with fixed checks.

use std::sync::atomic::{AtomicUsize, Ordering};

use controller::Doctor;
use controller_api::Diagnosis;
use futures_util::future::{FutureExt as _, try_join_all};
use serde_json::{from_value, json};

use crate::support::Server;

/// Its results have every optional field.
pub(crate) const DOCTOR: Doctor = Doctor {
    hosts: || {
        let capacity = json!({"total": 2000, "reserved": 100});
        let hosts = json!([{"id": "host0", "address": "192.0.2.1", "state": "ready", "version": "1", "jobs": 3,
            "memory": capacity, "cpu": capacity, "tags": {"disk": "ssd"}}]);
        async { from_value(hosts).unwrap() }.boxed()
    },
    diagnose: || async { diagnosis() }.boxed(),
};

fn diagnosis() -> Diagnosis {
    let finding = json!({"code": "disk-low", "severity": "warning", "host": "host0", "seen": "little space",
        "why": "builds fail", "next": [{"when": "always", "on": "host0", "command": "flynn-host disk"}]});
    let diagnosis = json!({"healthy": false, "summary": "not healthy", "findings": [finding],
        "checked_at": "2026-01-01T00:00:00Z"});
    serde_json::from_str(&diagnosis.to_string()).unwrap()
}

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
