//! Samples, and how those of one interval become a point.

use crate::bytes::{DecodeError, Reader};

pub const LATENCY_BUCKETS: usize = 14;

/// The upper bounds of all latency buckets but the last, in microseconds.
pub type LatencyBounds = [u64; LATENCY_BUCKETS - 1];

/// What happened since the previous sample.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    /// The time since the previous sample.
    pub seconds: f64,
    pub cpu_seconds: f64,
    /// The value at the time of the sample.
    pub memory_bytes: u64,
    /// The value at the time of the sample.
    pub jobs: u64,
    pub restarts: u64,
    pub oom_kills: u64,
    pub requests_4xx: u64,
    pub requests_5xx: u64,
    /// All requests, each in one bucket.
    pub requests_by_latency: [u64; LATENCY_BUCKETS],
}

/// One interval: averages of CPU, memory and jobs, sums of events, and estimated latency quantiles.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Point {
    pub cpu_cores: f32,
    pub memory_bytes: f32,
    pub memory_max_bytes: f32,
    pub jobs: f32,
    pub restarts: f32,
    pub oom_kills: f32,
    pub requests: f32,
    pub requests_4xx: f32,
    pub requests_5xx: f32,
    /// The 50th, 95th and 99th percentile.
    pub latency_seconds: [f32; 3],
}

impl Point {
    /// Marks an interval without samples. Real averages are never negative.
    pub(crate) fn missing() -> Self {
        Self { jobs: -1.0, ..Self::default() }
    }

    pub(crate) fn is_missing(&self) -> bool {
        self.jobs < 0.0
    }

    /// The values in the order of their encoding.
    fn values(&mut self) -> impl Iterator<Item = &mut f32> {
        let values = [
            &mut self.cpu_cores,
            &mut self.memory_bytes,
            &mut self.memory_max_bytes,
            &mut self.jobs,
            &mut self.restarts,
            &mut self.oom_kills,
            &mut self.requests,
            &mut self.requests_4xx,
            &mut self.requests_5xx,
        ];
        values.into_iter().chain(&mut self.latency_seconds)
    }

    pub(crate) fn encode(mut self, out: &mut Vec<u8>) {
        out.push(u8::from(!self.is_missing()));
        if !self.is_missing() {
            self.values().for_each(|value| out.extend(value.to_le_bytes()));
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut point = Self::missing();
        if reader.array()? != [0] {
            for value in point.values() {
                *value = f32::from_le_bytes(reader.array()?);
            }
        }
        Ok(point)
    }
}

/// The samples of the interval that is still open. Quantiles cannot be merged, so it keeps the whole histogram.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sums {
    seconds: f64,
    cpu_seconds: f64,
    byte_seconds: f64,
    memory_max: f64,
    job_seconds: f64,
    restarts: f64,
    oom_kills: f64,
    requests_4xx: f64,
    requests_5xx: f64,
    by_latency: [f64; LATENCY_BUCKETS],
}

impl Sums {
    pub(crate) fn add(&mut self, sample: &Sample) {
        self.seconds += sample.seconds;
        self.cpu_seconds += sample.cpu_seconds;
        self.byte_seconds += sample.memory_bytes as f64 * sample.seconds;
        self.memory_max = self.memory_max.max(sample.memory_bytes as f64);
        self.job_seconds += sample.jobs as f64 * sample.seconds;
        self.restarts += sample.restarts as f64;
        self.oom_kills += sample.oom_kills as f64;
        self.requests_4xx += sample.requests_4xx as f64;
        self.requests_5xx += sample.requests_5xx as f64;
        for (sum, count) in self.by_latency.iter_mut().zip(sample.requests_by_latency) {
            *sum += count as f64;
        }
    }

    pub(crate) fn point(&self, bounds: &LatencyBounds) -> Point {
        let average = |sum: f64| if self.seconds > 0.0 { (sum / self.seconds) as f32 } else { 0.0 };
        Point {
            cpu_cores: average(self.cpu_seconds),
            memory_bytes: average(self.byte_seconds),
            memory_max_bytes: self.memory_max as f32,
            jobs: average(self.job_seconds),
            restarts: self.restarts as f32,
            oom_kills: self.oom_kills as f32,
            requests: self.by_latency.iter().sum::<f64>() as f32,
            requests_4xx: self.requests_4xx as f32,
            requests_5xx: self.requests_5xx as f32,
            latency_seconds: [0.5, 0.95, 0.99].map(|q| (self.quantile(q, bounds) / 1e6) as f32),
        }
    }

    /// Interpolates linearly within a bucket, like Prometheus's `histogram_quantile`. A quantile in the last bucket
    /// is reported as the highest bound.
    fn quantile(&self, quantile: f64, bounds: &LatencyBounds) -> f64 {
        let mut rank = quantile * self.by_latency.iter().sum::<f64>();
        if rank == 0.0 {
            return 0.0;
        }
        let mut lower = 0.0;
        for (count, upper) in self.by_latency.into_iter().zip(bounds.map(|bound| bound as f64)) {
            if rank <= count {
                return lower + (upper - lower) * rank / count;
            }
            (rank, lower) = (rank - count, upper);
        }
        lower
    }

    /// The values in the order of their encoding.
    pub(crate) fn values(&mut self) -> impl Iterator<Item = &mut f64> {
        let values = [
            &mut self.seconds,
            &mut self.cpu_seconds,
            &mut self.byte_seconds,
            &mut self.memory_max,
            &mut self.job_seconds,
            &mut self.restarts,
            &mut self.oom_kills,
            &mut self.requests_4xx,
            &mut self.requests_5xx,
        ];
        values.into_iter().chain(&mut self.by_latency)
    }
}
