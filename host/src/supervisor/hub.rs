//! Runs the federation controller on the control planes of a cluster that has members.

use crate::backup::record::Record;
use crate::backup::takeover;
use crate::config::spec::ClusterSpec;
use crate::processes::{federation, process};
use crate::{Home, home};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kubus_client::{Api, Bus};
use serde::de::IgnoredAny;

const MEMBERS_CRD: &str = "memberclusters.federation.kubus.io";

/// Whether a member has ever joined the cluster. The members of a drill are the original's, so it is no hub.
pub async fn is_hub(bus: &Bus) -> bool {
    let definitions = Api::<CustomResourceDefinition>::all(bus).cast::<IgnoredAny>().last_known();
    definitions.get(MEMBERS_CRD).await.is_ok() && Record::read(bus).await.is_ok_and(|record| record.drill_of.is_none())
}

/// Starts this host's controller. The other control planes start theirs when they see the CRD.
pub fn enable(home: &Home) -> anyhow::Result<()> {
    anyhow::ensure!(!takeover::is_drill(home), "this cluster is a drill, so it runs no federation controller");
    let _lock = home::lock(home)?;
    let spec = ClusterSpec { is_hub: true, ..ClusterSpec::existing(home)? };
    spec.save(home)?;
    federation::process(&spec, home).iter().try_for_each(|process| process::start(home, process).map(drop))
}
