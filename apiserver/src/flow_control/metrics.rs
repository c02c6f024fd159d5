//! The seats of the priority levels, under kube-apiserver's metric name.

use super::config::Config;
use kubus_storage::store::Consensus;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use std::fmt;
use std::sync::Arc;

/// Reads the levels from the store at each scrape.
pub struct SeatMetrics(pub Arc<dyn Consensus>);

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
