//! Runs the federation controller on the control planes of a cluster that has members.

use crate::backup::record::Record;
use crate::backup::takeover;
use crate::config::spec::ClusterSpec;
use crate::processes::{federation, process};
use crate::{Home, home};
use kubus_client::Bus;
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;

const MEMBERS_CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/memberclusters.federation.kubus.io";

/// Whether a member has ever joined the cluster. The members of a drill are the original's, so it is no hub.
pub async fn is_hub(bus: &Bus) -> bool {
    let request = ApiRequest { query: "resourceVersion=0".to_owned(), ..ApiRequest::new(Method::Get, MEMBERS_CRD) };
    bus.request_ok(request).await.is_ok() && Record::read(bus).await.is_ok_and(|record| record.drill_of.is_none())
}

/// Starts this host's controller. The other control planes start theirs when they see the CRD.
pub fn enable(home: &Home) -> anyhow::Result<()> {
    anyhow::ensure!(!takeover::is_drill(home), "this cluster is a drill, so it runs no federation controller");
    let _lock = home::lock(home)?;
    let spec = ClusterSpec { is_hub: true, ..ClusterSpec::existing(home)? };
    spec.save(home)?;
    federation::process(&spec, home).iter().try_for_each(|process| process::start(home, process).map(drop))
}
