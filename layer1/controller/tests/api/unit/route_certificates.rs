//! Unit tests of `apps::routes::certificates`.

use std::time::Duration;

use controller::internals::route_certificates::problems;
use kit_clock::Wall;
use kit_tls::Leaf;

#[test]
fn invalid_certificates_cause_warnings() {
    let day = |day: u64| Wall::from_epoch(Duration::from_secs(day * 86_400));
    let names = vec!["a.example".to_owned(), "*.b.example".to_owned()];
    let leaf = Leaf { names, not_before: day(10), not_after: day(20) };
    let refuses = "browsers will reject it";
    for (domain, now, want) in [
        ("a.example", 15, vec![]),
        ("x.b.example", 15, vec![]),
        ("a.example", 21, vec![format!("the certificate expired on 1970-01-21: {refuses}")]),
        (
            "a.example",
            9,
            vec![format!("the certificate is not valid before 1970-01-11: {refuses} until then")],
        ),
        (
            "c.example",
            15,
            vec![format!(
                "the certificate is for a.example, *.b.example, not for c.example: {refuses}"
            )],
        ),
    ] {
        assert_eq!(problems(&leaf, domain, day(now)), want, "{domain} on day {now}");
    }
}
