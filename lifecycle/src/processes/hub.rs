//! Runs the federation controller on the control planes of a cluster that has members.

use crate::Home;
use crate::backup::offsite::{Record, takeover};
use crate::config::spec::ClusterSpec;
use crate::processes::process::{self, Process};
use crate::processes::up;
use kubus_client::Bus;
use kubus_proto::ApiRequest;
use kubus_proto::request::Method;

pub const PROCESS: &str = "federation";
const MEMBERS_CRD: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/memberclusters.federation.kubus.io";

pub fn process(spec: &ClusterSpec, home: &Home) -> Option<Process> {
    let arguments = vec![PROCESS.to_owned(), "run".to_owned(), format!("--home={}", home.root().display())];
    spec.is_hub.then(|| Process { name: PROCESS.to_owned(), program: process::binary_path("kubus"), arguments })
}

/// Whether a member has ever joined the cluster. The members of a drill are the original's, so it is no hub.
pub async fn is_hub(bus: &Bus) -> bool {
    let request = ApiRequest { query: "resourceVersion=0".to_owned(), ..ApiRequest::new(Method::Get, MEMBERS_CRD) };
    bus.request_ok(request).await.is_ok() && Record::read(bus).await.is_ok_and(|record| record.drill_of.is_none())
}

/// Starts this host's controller. The other control planes start theirs when they see the CRD.
pub fn enable(home: &Home) -> anyhow::Result<()> {
    anyhow::ensure!(!takeover::is_drill(home), "this cluster is a drill, so it runs no federation controller");
    let _lock = up::lock(home)?;
    let spec = ClusterSpec { is_hub: true, ..ClusterSpec::existing(home)? };
    spec.save(home)?;
    process(&spec, home).iter().try_for_each(|process| process::start(home, process).map(drop))
}
