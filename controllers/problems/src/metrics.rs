//! The open problems and the work on them, as Prometheus metrics.

use crate::lock;
use crate::progress::Progress;
use kubus_api::problems::Problem;
use kubus_api::problems::checker::Report;
use kubus_proto::clock;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

type Labels = [(&'static str, String); 7];

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    /// Replaced at once, so that no scrape misses a problem.
    open: Arc<Mutex<Vec<Labels>>>,
    pub(crate) progress: Arc<Mutex<Progress>>,
    pub(crate) evaluations: Counter,
    pub(crate) evaluation_seconds: Counter<f64, AtomicU64>,
    pub(crate) sent: Counter,
    pub(crate) failed: Counter,
    pub(crate) dropped: Counter,
}

impl Metrics {
    /// Adds them to a registry.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register_collector(Box::new(metrics.clone()));
        for (name, help, counter) in [
            ("kubus_problem_evaluations", "Diagnoses of objects", &metrics.evaluations),
            ("kubus_notifications_sent", "Messages that a receiver accepted", &metrics.sent),
            ("kubus_notifications_failed", "Attempts to send a message that failed", &metrics.failed),
            ("kubus_notifications_dropped", "Problems that left the history undelivered", &metrics.dropped),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "kubus_problem_evaluation_seconds",
            "Estimated CPU time of diagnoses",
            metrics.evaluation_seconds.clone(),
        );
        metrics
    }

    pub(crate) fn show(&self, problems: &[Problem]) {
        let labels = |problem: &Problem| {
            let pairs = [
                ("id", problem.id.as_str()),
                ("namespace", &problem.object.namespace),
                ("kind", &problem.object.kind),
                ("name", &problem.object.name),
                ("reason", &problem.finding.reason),
                ("severity", problem.severity.as_str()),
                ("silenced", if problem.silenced_until.is_some() { "true" } else { "false" }),
            ];
            // A custom resource chooses its own reason.
            pairs.map(|(name, value)| (name, value.replace(['"', '\\', '\n'], "_")))
        };
        *lock(&self.open) = problems.iter().filter(|problem| problem.is_open()).map(labels).collect();
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder) -> std::fmt::Result {
        let report = lock(&self.progress).report(clock::now());
        let help = "Whether this replica checks for problems and stores them";
        let known = encoder.encode_descriptor("kubus_problem_state_known", help, None, MetricType::Gauge);
        known?.encode_gauge(&i64::from(report == Report::Current))?;
        if let Report::Failing(unknown) = report {
            let help = "The Unix time since which the problems are unknown";
            let since = encoder.encode_descriptor("kubus_problem_unknown_since_seconds", help, None, MetricType::Gauge);
            since?.encode_gauge(&unknown.since.as_second())?;
        }
        let mut family = encoder.encode_descriptor("kubus_problem_open", "An open problem", None, MetricType::Gauge)?;
        lock(&self.open).iter().try_for_each(|labels| family.encode_family(labels)?.encode_gauge(&1_i64))
    }
}
