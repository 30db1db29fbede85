//! The samples of one scrape, and their text through `prometheus-client`. Not here: which metrics
//! there are.

use std::borrow::Borrow;
use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet, prometheus_text, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use tarn_types::{Counter, DurationHistogram};

/// How a scrape is written.
#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    OpenMetrics,
    /// The older text format, for callers who do not ask for OpenMetrics.
    Prometheus,
}

impl Format {
    pub(super) fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// What one series has now.
#[derive(Debug)]
pub(super) enum Value {
    /// It is left out.
    Absent,
    Number(f64),
    /// Sum and buckets.
    Histogram(f64, Vec<(f64, u64)>),
}

macro_rules! numbers {
    ($($type:ty)*) => {$(
        impl From<$type> for Value {
            fn from(number: $type) -> Value {
                Value::Number(number as f64)
            }
        }
    )*};
}

numbers!(i32 i64 u64 usize f64);

impl From<bool> for Value {
    fn from(holds: bool) -> Value {
        Value::Number(holds.into())
    }
}

impl From<&Counter> for Value {
    fn from(counter: &Counter) -> Value {
        counter.get().into()
    }
}

impl From<&DurationHistogram> for Value {
    fn from(histogram: &DurationHistogram) -> Value {
        Value::Histogram(histogram.sum().as_secs_f64(), histogram.buckets())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Absent, Into::into)
    }
}

/// Prometheus counts time in seconds.
pub(super) fn seconds(ms: i64) -> f64 {
    ms as f64 / 1e3
}

pub(super) type Labels = Vec<(&'static str, String)>;

pub(super) fn labels<const N: usize>(pairs: [(&'static str, &str); N]) -> Labels {
    pairs.map(|(name, value)| (name, value.to_owned())).into()
}

#[derive(Clone, Copy, Debug)]
struct Descriptor {
    kind: MetricType,
    name: &'static str,
    help: &'static str,
}

/// A metric whose value is read from a `T`.
pub(super) struct Metric<T>(Descriptor, Read<T>);

type Read<T> = fn(&T) -> Value;

pub(super) const fn gauge<T>(name: &'static str, read: Read<T>, help: &'static str) -> Metric<T> {
    let kind = MetricType::Gauge;
    Metric(Descriptor { kind, name, help }, read)
}

/// `name` ends in `_total`, as in queries.
pub(super) const fn counter<T>(name: &'static str, read: Read<T>, help: &'static str) -> Metric<T> {
    let kind = MetricType::Counter;
    Metric(Descriptor { kind, name, help }, read)
}

pub(super) const fn histogram<T>(
    name: &'static str,
    read: Read<T>,
    help: &'static str,
) -> Metric<T> {
    let kind = MetricType::Histogram;
    Metric(Descriptor { kind, name, help }, read)
}

/// The metrics collected so far, each with its series.
#[derive(Debug, Default)]
pub(super) struct Scrape(Vec<(Descriptor, Vec<(Labels, Value)>)>);

impl Scrape {
    /// Adds each metric with one series for each row.
    pub(super) fn add<T>(
        &mut self,
        metrics: &[Metric<T>],
        rows: impl IntoIterator<Item = (Labels, impl Borrow<T>)>,
    ) {
        let rows: Vec<_> = rows.into_iter().collect();
        for Metric(descriptor, read) in metrics {
            let series = rows
                .iter()
                .map(|(labels, row)| (labels.clone(), read(row.borrow())));
            self.0.push((*descriptor, series.collect()));
        }
    }

    /// Adds metrics without labels.
    pub(super) fn add_one<T>(&mut self, metrics: &[Metric<T>], of: &T) {
        self.add(metrics, [(Labels::new(), of)]);
    }

    pub(super) fn encode(self, format: Format) -> Result<String, fmt::Error> {
        let (mut registry, mut out) = (Registry::default(), String::new());
        registry.register_collector(Box::new(self));
        match format {
            Format::OpenMetrics => text::encode(&mut out, &registry)?,
            Format::Prometheus => prometheus_text::encode(&mut out, &registry)?,
        }
        Ok(out)
    }
}

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for (Descriptor { kind, name, help }, series) in &self.0 {
            // The encoder appends it where the format wants it.
            let name = name.trim_end_matches("_total");
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, value) in series {
                let mut sample = family.encode_family(labels)?;
                match (value, kind) {
                    (Value::Absent, _) => {}
                    (Value::Number(number), MetricType::Counter) => {
                        sample.encode_counter::<NoLabelSet, _, f64>(number, None)?;
                    }
                    (Value::Number(number), _) => sample.encode_gauge(number)?,
                    (Value::Histogram(sum, buckets), _) => {
                        let count = buckets.iter().map(|(_, count)| count).sum();
                        sample.encode_histogram::<NoLabelSet>(*sum, count, buckets, None)?;
                    }
                }
            }
        }
        Ok(())
    }
}
