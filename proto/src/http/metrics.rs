//! Metrics in the text format of Prometheus. `docs/metrics.md` lists their names.
//!
//! The library refuses invalid names, which are constants here. A test scrapes every metric.

use super::{Answer, StatusCode, document, text};
use crate::transport::Tls;
use prometheus::core::Collector;
use prometheus::proto::MetricFamily;
use prometheus::{CounterVec, GaugeVec, HistogramOpts, HistogramVec, Opts, Registry, TextEncoder};
use regent_runtime::{log, task, version};
use std::collections::HashMap;
use std::time::Duration;

/// Prometheus 3 refuses an answer without it.
const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// In seconds: from the flush of a quick disk to a slow failover.
const BUCKETS: [f64; 13] = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.15, 0.25, 0.5, 1.0, 2.5, 10.0];

/// Durations that a process has measured since its start.
#[derive(Clone)]
pub struct Durations(Option<HistogramVec>);

impl Durations {
    pub fn new(name: &str, help: &str, labels: &[&str]) -> Durations {
        let durations =
            Durations(HistogramVec::new(HistogramOpts::new(name, help).buckets(BUCKETS.into()), labels).ok());
        if labels.is_empty() {
            durations.export(&[]);
        }
        durations
    }

    /// Exports the series with these labels before its first value. Otherwise `increase` would miss that value.
    pub fn export(&self, labels: &[&str]) {
        self.0.iter().for_each(|histogram| drop(histogram.get_metric_with_label_values(labels)));
    }

    pub fn observe(&self, labels: &[&str], duration: Duration) {
        if let Some(Ok(series)) =
            self.0.as_ref().map(|histogram| histogram.get_metric_with_label_values(labels))
        {
            series.observe(duration.as_secs_f64());
        }
    }
}

/// The metrics of one answer.
pub struct Scrape(prometheus::Result<Registry>);

impl Scrape {
    /// Begins with what every process has. `labels` stand on every series.
    pub fn new(program: &str, labels: &[(&str, &str)], tls: Option<&Tls>) -> Scrape {
        let labels: HashMap<String, String> =
            labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let mut scrape = Scrape(Registry::new_custom(None, Some(labels)));
        let build = [([program, version::RELEASE, version::COMMIT].map(str::to_owned), 1.0)];
        scrape.gauges(
            "regent_build_info",
            "The program and its version.",
            ["program", "version", "commit"],
            build,
        );
        scrape.counter(
            "regent_log_lines_dropped_total",
            "Log lines that could not be written.",
            log::dropped_lines(),
        );
        scrape.gauge(
            "regent_crashed_tasks",
            "Background tasks that have crashed.",
            task::failed().len() as f64,
        );
        let expiry = tls.map(|tls| tls.expires_unix_ms() as f64 / 1e3);
        scrape.gauge("regent_certificate_expiry_timestamp_seconds", "When its certificate expires.", expiry);
        scrape
    }

    /// Without a value, the metric is left out.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.gauges(name, help, [], value.into().map(|value| ([], value)));
    }

    pub fn flag(&mut self, name: &str, help: &str, is_set: bool) {
        self.gauge(name, help, f64::from(is_set));
    }

    /// Values with the same labels are added.
    pub fn gauges<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([String; N], f64)>,
    ) {
        let gauges = GaugeVec::new(Opts::new(name, help), &labels);
        if let Ok(gauges) = &gauges {
            series.into_iter().for_each(|(labels, value)| gauges.with_label_values(&labels).add(value));
        }
        self.add(gauges);
    }

    pub fn counter(&mut self, name: &str, help: &str, count: u64) {
        self.counters(name, help, [], [([], count)]);
    }

    pub fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        labels: [&str; N],
        series: impl IntoIterator<Item = ([String; N], u64)>,
    ) {
        let counters = CounterVec::new(Opts::new(name, help), &labels);
        if let Ok(counters) = &counters {
            series
                .into_iter()
                .for_each(|(labels, count)| counters.with_label_values(&labels).inc_by(count as f64));
        }
        self.add(counters);
    }

    pub fn durations(&mut self, durations: &Durations) {
        self.add(
            durations.0.clone().ok_or_else(|| prometheus::Error::Msg("a histogram is invalid".to_owned())),
        );
    }

    fn add(&mut self, metric: prometheus::Result<impl Collector + 'static>) {
        if let Ok(registry) = &self.0
            && let Err(error) = metric.and_then(|metric| registry.register(Box::new(metric)))
        {
            self.0 = Err(error);
        }
    }

    pub fn answer(self) -> Answer {
        let families: prometheus::Result<Vec<MetricFamily>> = self.0.map(|registry| registry.gather());
        match families.and_then(|families| TextEncoder::new().encode_to_string(&families)) {
            Ok(body) => document(StatusCode::OK, CONTENT_TYPE, body),
            Err(error) => {
                let why = format!("a defect of Regent in its metrics: {error}. Please report this line");
                text(StatusCode::INTERNAL_SERVER_ERROR, &why)
            }
        }
    }
}
