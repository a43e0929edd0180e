//! Encodes samples as OTLP export requests, in the JSON encoding of OTLP/HTTP: enums are numbers, and 64-bit integers
//! are strings.

use std::collections::BTreeMap;

use controller_api::Temporality;
use serde_json::{Value, json};

use super::definitions::{Kind, Metric};
use super::samples::{Labels, Sample, Samples, bounds};

/// The size of a request's data points. New Relic accepts 1 MB.
const BATCH_BYTES: usize = 400_000;
/// How long the baseline of a series without samples is kept, in nanoseconds.
const BASELINE_LIFETIME: i64 = 3_600_000_000_000;

type Series = (&'static str, Labels);

/// The value of a counter or histogram at the start of the interval that its next point covers.
#[derive(Clone, Debug)]
struct Baseline {
    sample: Sample,
    /// Nanoseconds since the epoch, like all times here.
    since: i64,
    /// The latest sample, to notice resets.
    latest: Sample,
    seen_at: i64,
}

/// Converts cumulative counters, whose start is unknown, into increases over known intervals.
///
/// The first sample of a series only sets its baseline, and so does one after a reset. With delta temporality, the
/// baseline advances when the receiver has accepted a point, so the push after a failure covers both intervals.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    baselines: BTreeMap<Series, Baseline>,
}

/// The content of one request.
#[derive(Debug, Default)]
pub(super) struct Batch {
    metrics: Vec<(&'static Metric, Vec<Value>)>,
    /// The series whose baselines advance.
    deltas: Vec<Series>,
    bytes: usize,
}

impl Encoder {
    pub(super) fn batches(
        &mut self,
        samples: &Samples,
        temporality: Temporality,
        now: i64,
    ) -> Vec<Batch> {
        self.baselines.retain(|_, baseline| now - baseline.seen_at < BASELINE_LIFETIME);
        let (mut batches, mut batch) = (Vec::new(), Batch::default());
        for metric in samples.metrics() {
            for (labels, sample) in samples.of(metric) {
                let Some(point) = self.point(metric, labels, sample, now) else { continue };
                let bytes = point.to_string().len();
                if batch.bytes + bytes > BATCH_BYTES {
                    batches.push(std::mem::take(&mut batch));
                }
                batch.bytes += bytes;
                match batch.metrics.last_mut() {
                    Some((last, points)) if last.name == metric.name => points.push(point),
                    Some(_) | None => batch.metrics.push((metric, vec![point])),
                }
                if metric.kind != Kind::Gauge && temporality == Temporality::Delta {
                    batch.deltas.push((metric.name, labels.clone()));
                }
            }
        }
        batches.push(batch);
        batches
    }

    /// Call it when the receiver has accepted a batch or rejected it for good, before the next call of [`Self::batches`].
    pub(super) fn advance(&mut self, batch: &Batch) {
        for series in &batch.deltas {
            if let Some(baseline) = self.baselines.get_mut(series) {
                (baseline.sample, baseline.since) = (baseline.latest.clone(), baseline.seen_at);
            }
        }
    }

    fn point(
        &mut self,
        metric: &Metric,
        labels: &Labels,
        sample: &Sample,
        now: i64,
    ) -> Option<Value> {
        // Prometheus treats an empty label as absent too.
        let pairs = metric.labels.iter().zip(labels).filter(|(_, value)| !value.is_empty());
        let attributes: Vec<_> = pairs.map(|(key, value)| attribute(key, value)).collect();
        let mut point = json!({"attributes": attributes, "timeUnixNano": now.to_string()});
        if metric.kind == Kind::Gauge {
            point["asDouble"] = sample.value.into();
            return Some(point);
        }
        let (since, increase) = self.increase((metric.name, labels.clone()), sample, now)?;
        point["startTimeUnixNano"] = since.to_string().into();
        if metric.kind == Kind::Counter {
            point["asDouble"] = increase.value.into();
            return Some(point);
        }
        let count = increase.buckets.iter().fold(0_u64, |sum, count| sum.saturating_add(*count));
        point["count"] = count.to_string().into();
        point["sum"] = increase.value.into();
        point["bucketCounts"] = increase.buckets.iter().map(u64::to_string).collect();
        point["explicitBounds"] = bounds().collect();
        Some(point)
    }

    /// The baseline's time, and the increase since. `None` if the sample is the new baseline.
    fn increase(&mut self, series: Series, sample: &Sample, now: i64) -> Option<(i64, Sample)> {
        let continues = |it: &Baseline| it.seen_at < now && subtract(sample, &it.latest).is_some();
        let known = self.baselines.remove(&series).filter(continues);
        let increase =
            known.as_ref().and_then(|it| Some((it.since, subtract(sample, &it.sample)?)));
        let (start, since) =
            known.map_or_else(|| (sample.clone(), now), |it| (it.sample, it.since));
        let baseline = Baseline { sample: start, since, latest: sample.clone(), seen_at: now };
        self.baselines.insert(series, baseline);
        increase
    }
}

impl Batch {
    pub(super) fn points(&self) -> usize {
        self.metrics.iter().map(|(_, points)| points.len()).sum()
    }

    /// An `ExportMetricsServiceRequest`. `cluster` tells apart the clusters that push to one receiver.
    pub(super) fn request(&self, cluster: &str, temporality: Temporality) -> String {
        let temporality = match temporality {
            Temporality::Delta => 1,
            Temporality::Cumulative => 2,
        };
        let metrics = self.metrics.iter().map(|(metric, points)| {
            let (kind, data) = match metric.kind {
                Kind::Gauge => ("gauge", json!({"dataPoints": points})),
                Kind::Counter => (
                    "sum",
                    json!({"dataPoints": points, "aggregationTemporality": temporality, "isMonotonic": true}),
                ),
                Kind::Histogram => {
                    ("histogram", json!({"dataPoints": points, "aggregationTemporality": temporality}))
                }
            };
            json!({"name": metric.name, "description": metric.help, kind: data})
        });
        let attributes =
            [attribute("service.name", "flynn"), attribute("service.instance.id", cluster)];
        let scope = json!({"scope": {"name": "flynn"}, "metrics": metrics.collect::<Vec<_>>()});
        json!({"resourceMetrics": [{"resource": {"attributes": attributes}, "scopeMetrics": [scope]}]})
            .to_string()
    }
}

/// The number of data points that a successful response reports as rejected.
pub(super) fn rejected_points(response: &[u8]) -> u64 {
    let response: Value = serde_json::from_slice(response).unwrap_or_default();
    let count = &response["partialSuccess"]["rejectedDataPoints"];
    count.as_u64().or_else(|| count.as_str()?.parse().ok()).unwrap_or(0)
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

/// `None` if any part has decreased.
fn subtract(later: &Sample, earlier: &Sample) -> Option<Sample> {
    let buckets = later.buckets.iter().zip(&earlier.buckets);
    let buckets = buckets.map(|(later, earlier)| later.checked_sub(*earlier));
    let value = Some(later.value - earlier.value).filter(|increase| *increase >= 0.0)?;
    Some(Sample { value, buckets: buckets.collect::<Option<_>>()? })
}
