//! Line charts of metrics as SVG.
//!
//! Labels are placed in percent and only the lines are stretched, so the text keeps its size at every width. A page
//! with charts includes `ui/chart_head.html` in its head; `assets/chart.js` labels the time axis in the visitor's
//! zone, and shows the values under the pointer.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::time::Duration;

use askama::Template;
use askama::filters::HtmlSafe;
use controller_api::{MetricsHistory, MetricsPoint};
use serde::Deserialize;

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
/// The name in the query, the seconds, and the seconds between two labels of the time axis.
const RANGES: [(&str, u64, u64); 6] = [
    ("15m", HOUR / 4, HOUR / 12),
    ("1h", HOUR, HOUR / 4),
    ("3h", 3 * HOUR, HOUR),
    ("24h", DAY, 6 * HOUR),
    ("7d", 7 * DAY, 2 * DAY),
    ("30d", 30 * DAY, 10 * DAY),
];
/// The number of colours in `assets/chart.css`.
const COLORS: usize = 8;
/// The width and height of the lines' coordinate system.
const SIZE: f64 = 1000.0;

/// The period that a page's charts show, from the query `?range=24h`. It renders as links to all periods.
#[derive(Debug, Default, Deserialize, Template)]
#[template(
    ext = "html",
    source = r#"<nav class="tabs" aria-label="Period">{% for (name, is_current) in self.choices() %}<a href="?range={{ name }}"{% if is_current %} aria-current="true"{% endif %}>{{ name }}</a>{% endfor %}</nav>"#
)]
pub struct Range {
    #[serde(default)]
    range: String,
}

impl HtmlSafe for Range {}

impl Range {
    fn entry(&self) -> (&'static str, u64, u64) {
        RANGES.into_iter().find(|entry| entry.0 == self.range).unwrap_or(RANGES[1])
    }

    pub(crate) fn name(&self) -> &'static str {
        self.entry().0
    }

    pub(crate) fn span(&self) -> Duration {
        Duration::from_secs(self.entry().1)
    }

    fn choices(&self) -> [(&'static str, bool); RANGES.len()] {
        RANGES.map(|(name, ..)| (name, name == self.name()))
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Unit {
    Count,
    Cores,
    Bytes,
    Seconds,
}

impl Unit {
    /// The value with about three digits.
    pub fn format(self, value: f64) -> String {
        let (scale, suffix) = self.scale(value);
        let scaled = value / scale;
        let decimals = [100.0, 10.0, 0.1].iter().filter(|limit| scaled < **limit).count();
        let digits = format!("{scaled:.decimals$}");
        match if decimals == 0 {
            &digits
        } else {
            digits.trim_end_matches('0').trim_end_matches('.')
        } {
            "0" => "0".to_owned(),
            digits => format!("{digits}{suffix}"),
        }
    }

    fn scale(self, value: f64) -> (f64, &'static str) {
        const KIB: f64 = 1024.0;
        let scales: &[(f64, &str)] = match self {
            Self::Count => &[(1.0, ""), (1e3, "k"), (1e6, "M")],
            Self::Cores => &[(1.0, "")],
            Self::Bytes => {
                &[(1.0, " B"), (KIB, " KB"), (KIB * KIB, " MB"), (KIB * KIB * KIB, " GB")]
            }
            Self::Seconds => &[(1e-3, " ms"), (1.0, " s")],
        };
        *scales.iter().rfind(|(scale, _)| value >= *scale).unwrap_or(&scales[0])
    }

    /// The top of an axis that shows `max`, and the round distance between its grid lines.
    pub fn axis(self, max: f64) -> (f64, f64) {
        let max = max.max(match self {
            Self::Count => 3.0,
            Self::Cores => 0.01,
            Self::Bytes => 3.0 * 1024.0 * 1024.0,
            Self::Seconds => 0.003,
        });
        let scale = self.scale(max).0;
        let power = scale * 10_f64.powf((max / scale / 4.0).log10().floor());
        let steps = [1.0, 2.0, 5.0].map(|factor| factor * power);
        let step = steps.into_iter().find(|step| max <= 4.0 * step).unwrap_or(10.0 * power);
        ((max / step).ceil() * step, step)
    }
}

/// A card with one line for each series of a history.
#[derive(Debug, Template)]
#[template(path = "ui/chart.html")]
pub struct Chart {
    title: String,
    note: String,
    unit: Unit,
    pub now: u64,
    span: u64,
    label_every: u64,
    step: u64,
    top: f64,
    grid_step: f64,
    pub lines: Vec<Line>,
    markers: Vec<(u64, String)>,
}

impl HtmlSafe for Chart {}

#[derive(Debug)]
pub struct Line {
    name: String,
    color: usize,
    /// By the start of their interval.
    values: BTreeMap<u64, f64>,
}

impl Chart {
    /// Where `value` returns `None`, the line has a gap. A series has the same colour in all charts of a history.
    pub fn new(
        title: impl Display,
        unit: Unit,
        range: &Range,
        history: &MetricsHistory,
        value: impl Fn(&MetricsPoint) -> Option<f64>,
    ) -> Self {
        let now = chrono::Utc::now().timestamp().unsigned_abs();
        let (_, span, label_every) = range.entry();
        let lines = history.series.iter().enumerate().map(|(index, series)| {
            let points = series.points.iter().filter(|point| point.time + span >= now);
            let values = points.filter_map(|point| Some((point.time, value(point)?)));
            Line {
                name: super::plain(super::process_type(&series.name)),
                color: index % COLORS,
                values: values.collect(),
            }
        });
        let lines: Vec<_> = lines.filter(|line| !line.values.is_empty()).collect();
        let max = lines.iter().flat_map(|line| line.values.values().copied()).fold(0.0, f64::max);
        let (top, grid_step) = unit.axis(max);
        Self {
            title: title.to_string(),
            note: String::new(),
            unit,
            now,
            span,
            label_every,
            step: history.step_seconds.max(1),
            top,
            grid_step,
            lines,
            markers: Vec::new(),
        }
    }

    /// What the values mean, such as `per minute`.
    pub(crate) fn note(self, note: impl Display) -> Self {
        Self { note: note.to_string(), ..self }
    }

    /// Marks deployments, each with its Unix time and its label.
    pub(crate) fn markers(self, markers: &[(u64, String)]) -> Self {
        let markers = markers.iter().filter(|(time, _)| time + self.span >= self.now);
        Self { markers: markers.cloned().collect(), ..self }
    }

    /// The position of a time, from 0 to 1.
    fn x(&self, time: u64) -> f64 {
        (1.0 - self.now.saturating_sub(time) as f64 / self.span as f64).max(0.0)
    }

    fn grid(&self) -> Vec<(String, String)> {
        let count = (self.top / self.grid_step).round() as u32;
        let values = (0..=count).map(|index| f64::from(index) * self.grid_step);
        values.map(|value| (percent(1.0 - value / self.top), self.unit.format(value))).collect()
    }

    fn marker_positions(&self) -> Vec<String> {
        self.markers.iter().map(|(time, _)| percent(self.x(*time))).collect()
    }

    /// The SVG paths of a line, of its points that have no neighbour, and of the area below it.
    pub fn paths(&self, line: &Line) -> (String, String, String) {
        let (mut stroke, mut dots, mut area) = (String::new(), String::new(), String::new());
        let values: Vec<_> = line.values.iter().collect();
        for run in values.chunk_by(|a, b| b.0 - a.0 <= self.step) {
            let mut points = String::new();
            for &(&time, &value) in run {
                let (x, y) = (SIZE * self.x(time), SIZE * (1.0 - value / self.top));
                let _ = write!(points, " {x:.0},{y:.0}");
            }
            let _ = match run {
                [_] => write!(dots, "M{points}h0"),
                _ => write!(stroke, "M{points}"),
            };
            if self.lines.len() == 1 {
                let _ = write!(area, "M{points}V{SIZE}H{:.0}z", SIZE * self.x(*run[0].0));
            }
        }
        (stroke, dots, area)
    }

    /// The current value, unless the series has ended.
    fn latest(&self, line: &Line) -> String {
        let last =
            line.values.last_key_value().filter(|(time, _)| **time + 2 * self.step >= self.now);
        last.map_or("–".to_owned(), |(_, value)| self.unit.format(*value))
    }

    /// What `assets/chart.js` reads.
    fn json(&self) -> String {
        let times = self.lines.iter().flat_map(|line| line.values.keys().copied());
        let times = std::collections::BTreeSet::from_iter(times);
        let lines = self.lines.iter().map(|line| {
            let text = |time| line.values.get(time).map(|value| self.unit.format(*value));
            let values: Vec<_> = times.iter().map(|time| text(time).unwrap_or_default()).collect();
            serde_json::json!({ "name": line.name, "color": line.color, "values": values.join("|") })
        });
        let Self { now, span, step, markers, .. } = self;
        let lines: Vec<_> = lines.collect();
        serde_json::json!({ "now": now, "span": span, "step": step, "times": times, "lines": lines, "markers": markers })
            .to_string()
    }
}

fn percent(fraction: f64) -> String {
    format!("{:.1}%", 100.0 * fraction)
}
