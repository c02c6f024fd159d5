//! The seats and requests of the priority levels, under kube-apiserver's metric names.

use super::FlowControl;
use super::config::Config;
use kubus_storage::store::Consensus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Reads the levels from the store at each scrape.
pub struct SeatMetrics(pub Arc<dyn Consensus>);

impl SeatMetrics {
    /// The lines that a gateway adds to `/metrics`. They are the same on every API server.
    pub fn lines(self) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(self));
        kubus_client::metrics::text(&registry).trim_end_matches("# EOF\n").to_owned()
    }
}

impl fmt::Debug for SeatMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("SeatMetrics")
    }
}

impl Collector for SeatMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let name = "apiserver_flowcontrol_nominal_limit_seats";
        let mut family = encoder.encode_descriptor(name, "Seats of each priority level.", None, MetricType::Gauge)?;
        for (level, limits) in Config::read(&self.0.state()).levels {
            family.encode_family(&[("priority_level", &*level)])?.encode_gauge(&(limits.nominal as i64))?;
        }
        Ok(())
    }
}

/// The names of a FlowSchema and its priority level.
pub(super) type FlowKey = (Arc<str>, Arc<str>);

/// The requests of one [`FlowKey`].
#[derive(Clone, Default)]
pub(super) struct Counts {
    pub queued: i64,
    pub executing: i64,
    pub dispatched: u64,
    /// By reason.
    pub rejected: BTreeMap<&'static str, u64>,
}

/// The requests of one API server.
pub struct FlowMetrics(pub Arc<FlowControl>);

impl fmt::Debug for FlowMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("FlowMetrics")
    }
}

fn labels((schema, level): &FlowKey) -> Vec<(&str, &str)> {
    vec![("flow_schema", &**schema), ("priority_level", &**level)]
}

impl Collector for FlowMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let flows = self.0.lock().counts.clone();
        let name = "apiserver_flowcontrol_current_inqueue_requests";
        let mut family = encoder.encode_descriptor(name, "Requests that wait for a seat.", None, MetricType::Gauge)?;
        for (flow, counts) in &flows {
            family.encode_family(&labels(flow))?.encode_gauge(&counts.queued)?;
        }
        let name = "apiserver_flowcontrol_current_executing_requests";
        let mut family = encoder.encode_descriptor(name, "Requests that have a seat.", None, MetricType::Gauge)?;
        for (flow, counts) in &flows {
            family.encode_family(&labels(flow))?.encode_gauge(&counts.executing)?;
        }
        let name = "apiserver_flowcontrol_dispatched_requests";
        let mut family = encoder.encode_descriptor(name, "Requests that got a seat.", None, MetricType::Counter)?;
        for (flow, counts) in &flows {
            ConstCounter::new(counts.dispatched).encode(family.encode_family(&labels(flow))?)?;
        }
        let name = "apiserver_flowcontrol_rejected_requests";
        let mut family = encoder.encode_descriptor(name, "Requests that got 429.", None, MetricType::Counter)?;
        for (flow, counts) in &flows {
            for (reason, count) in &counts.rejected {
                let mut labels = labels(flow);
                labels.push(("reason", *reason));
                ConstCounter::new(*count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}
