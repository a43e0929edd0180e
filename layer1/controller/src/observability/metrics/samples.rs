//! The samples that one caller may see, and their text format for Prometheus.

use std::collections::BTreeMap;
use std::fmt;

use access::Role;
use kit_ids::AppId;
use logaggregator_api::LATENCY_BOUNDS_MICROS;

use super::definitions::{ALL, Audience, Kind, Metric};
use crate::identity::auth::Visible;
use crate::store::metrics::AppName;

/// The values of a metric's labels, in the order of its definition.
pub(super) type Labels = Vec<String>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Sample {
    /// For a histogram, the sum of its observations.
    pub(super) value: f64,
    /// A histogram's count in each bucket, not cumulative. The last bucket has no upper bound.
    pub(super) buckets: Vec<u64>,
}

impl From<f64> for Sample {
    fn from(value: f64) -> Self {
        Self { value, buckets: Vec::new() }
    }
}

impl From<u64> for Sample {
    fn from(value: u64) -> Self {
        Self::from(value as f64)
    }
}

impl From<i64> for Sample {
    fn from(value: i64) -> Self {
        Self::from(value as f64)
    }
}

impl From<bool> for Sample {
    fn from(value: bool) -> Self {
        Self::from(u64::from(value))
    }
}

/// The upper bounds of a histogram's buckets, in seconds.
pub(super) fn bounds() -> impl Iterator<Item = f64> {
    LATENCY_BOUNDS_MICROS.into_iter().map(|micros| micros as f64 / 1e6)
}

/// Discards every sample that its caller may not see. `Display` is the text format 0.0.4.
#[derive(Debug)]
pub(super) struct Samples {
    is_cluster_admin: bool,
    /// The names of the apps that the caller sees.
    apps: BTreeMap<AppId, String>,
    by_metric: BTreeMap<&'static str, BTreeMap<Labels, Sample>>,
}

impl Samples {
    pub(super) fn new(visible: &Visible, apps: &BTreeMap<AppId, AppName>) -> Self {
        let apps = apps.iter().filter(|(id, _)| visible.can(id, Role::Viewer));
        Self {
            is_cluster_admin: visible.is_all(),
            apps: apps.map(|(id, app)| (id.clone(), app.name.clone())).collect(),
            by_metric: BTreeMap::new(),
        }
    }

    /// `None` for an app that is hidden or was deleted.
    pub(super) fn app_name(&self, app: &AppId) -> Option<String> {
        self.apps.get(app).cloned()
    }

    /// Adds a sample of an app. `labels` are those after the app's name.
    pub(super) fn add_for(
        &mut self,
        app: &AppId,
        metric: &Metric,
        labels: &[&str],
        sample: impl Into<Sample>,
    ) {
        if let Some(name) = self.app_name(app) {
            self.insert(metric, &[&[name.as_str()][..], labels].concat(), sample.into());
        }
    }

    /// Adds a sample that belongs to no app.
    pub(super) fn add(&mut self, metric: &Metric, labels: &[&str], sample: impl Into<Sample>) {
        if self.is_cluster_admin || metric.audience == Audience::Everybody {
            self.insert(metric, labels, sample.into());
        }
    }

    fn insert(&mut self, metric: &Metric, labels: &[&str], sample: Sample) {
        debug_assert_eq!(labels.len(), metric.labels.len(), "{}", metric.name);
        let labels = labels.iter().map(|label| (*label).to_owned()).collect();
        self.by_metric.entry(metric.name).or_default().insert(labels, sample);
    }

    /// The metrics that the caller may see.
    pub(super) fn metrics(&self) -> impl Iterator<Item = &'static Metric> {
        let is_cluster_admin = self.is_cluster_admin;
        ALL.iter()
            .copied()
            .filter(move |it| is_cluster_admin || it.audience != Audience::ClusterAdmin)
    }

    pub(super) fn of(&self, metric: &Metric) -> impl Iterator<Item = (&Labels, &Sample)> {
        self.by_metric.get(metric.name).into_iter().flatten()
    }
}

impl fmt::Display for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for metric in self.metrics() {
            let Metric { name, help, .. } = metric;
            let kind = match metric.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
                Kind::Histogram => "histogram",
            };
            writeln!(f, "# HELP {name} {help}\n# TYPE {name} {kind}")?;
            for (labels, Sample { value, buckets }) in self.of(metric) {
                let labels = label_pairs(metric, labels);
                if labels.is_empty() {
                    writeln!(f, "{name} {value}")?;
                } else if metric.kind == Kind::Histogram {
                    let bounds = bounds().map(|bound| bound.to_string()).chain(["+Inf".to_owned()]);
                    let mut count = 0_u64;
                    for (bound, in_bucket) in bounds.zip(buckets) {
                        count = count.saturating_add(*in_bucket);
                        writeln!(f, "{name}_bucket{{{labels},le=\"{bound}\"}} {count}")?;
                    }
                    writeln!(
                        f,
                        "{name}_sum{{{labels}}} {value}\n{name}_count{{{labels}}} {count}"
                    )?;
                } else {
                    writeln!(f, "{name}{{{labels}}} {value}")?;
                }
            }
        }
        Ok(())
    }
}

/// The format has only these three escapes.
fn label_pairs(metric: &Metric, values: &Labels) -> String {
    let pairs = metric.labels.iter().zip(values).map(|(name, value)| {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        format!("{name}=\"{value}\"")
    });
    pairs.collect::<Vec<_>>().join(",")
}
