//! Tests of `ui::chart`.

use askama::Template as _;
use controller_api::{MetricsHistory, MetricsPoint, MetricsSeries};
use dashboard::internals::ui_chart::{Chart, Range, Unit};

#[test]
fn axes_have_round_labels() {
    for (unit, max, top) in [
        (Unit::Count, 0.0, "3"),
        (Unit::Count, 1234.0, "1.5k"),
        (Unit::Count, 100.0, "100"),
        (Unit::Cores, 0.031, "0.04"),
        (Unit::Bytes, 130.0 * 1024.0 * 1024.0, "150 MB"),
        (Unit::Seconds, 0.17, "200 ms"),
    ] {
        assert_eq!(unit.format(unit.axis(max).0), top, "{unit:?} {max}");
    }
}

#[test]
fn missing_intervals_are_gaps_and_names_stay_text() {
    let now = chrono::Utc::now().timestamp().unsigned_abs();
    let point = |age| MetricsPoint { time: now - age, requests: 3, ..MetricsPoint::default() };
    let series = MetricsSeries { name: "<b>".to_owned(), points: [600, 540, 60].map(point).into() };
    let history = MetricsHistory { step_seconds: 60, series: vec![series] };
    let requests = |point: &MetricsPoint| Some(point.requests as f64);
    let mut chart = Chart::new("Requests", Unit::Count, &Range::default(), &history, requests);
    chart.now = now;
    let (stroke, dots, _) = chart.paths(&chart.lines[0]);
    assert_eq!([stroke, dots], ["M 833,0 850,0", "M 983,0h0"]);
    assert!(!chart.render().unwrap().contains("<b>"));
}
