//! The list of all controllers. To add one, define a [`Controller`] and list it here.

use crate::controller::Controller;
use crate::{
    autoscaler, certificates, cluster_role_aggregation, control_planes, cron_job, daemon_set, deployment, disruption,
    domain_owners, endpoints, garbage, ingress_status, job, load_balancer, namespace, network_policies, node_ipam,
    node_lifecycle, pod_gc, replicas, root_ca, service_account, service_cidrs, snapshots, standbys, stateful_set,
    taint_eviction, token_secrets, ttl_after_finished, volumes,
};

/// The controllers.
pub static CONTROLLERS: &[&Controller] = &[
    &deployment::CONTROLLER,
    &replicas::replica_set::CONTROLLER,
    &replicas::replication_controller::CONTROLLER,
    &daemon_set::CONTROLLER,
    &stateful_set::CONTROLLER,
    &volumes::attachments::CONTROLLER,
    &volumes::claims::CONTROLLER,
    &volumes::expansion::CONTROLLER,
    &volumes::ephemeral::CONTROLLER,
    &volumes::local_data::CONTROLLER,
    &volumes::phases::CONTROLLER,
    &volumes::protection::CLAIMS,
    &volumes::protection::VOLUMES,
    &volumes::standard_class::CONTROLLER,
    &volumes::unused::CONTROLLER,
    &snapshots::binding::CONTROLLER,
    &snapshots::contents::CONTROLLER,
    &snapshots::sources::CONTROLLER,
    &standbys::CONTROLLER,
    &standbys::fences::CONTROLLER,
    &standbys::retirement::CONTROLLER,
    &job::CONTROLLER,
    &job::orphans::CONTROLLER,
    &cron_job::CONTROLLER,
    &ttl_after_finished::CONTROLLER,
    &endpoints::legacy::CONTROLLER,
    &endpoints::slices::CONTROLLER,
    &endpoints::mirroring::CONTROLLER,
    &control_planes::CONTROLLER,
    &load_balancer::CONTROLLER,
    &service_cidrs::CONTROLLER,
    &crate::flow_schemas::CONTROLLER,
    &ingress_status::CONTROLLER,
    &domain_owners::CONTROLLER,
    &network_policies::CONTROLLER,
    &disruption::CONTROLLER,
    &autoscaler::CONTROLLER,
    &garbage::CONTROLLER,
    &namespace::CONTROLLER,
    &service_account::CONTROLLER,
    &root_ca::CONTROLLER,
    &token_secrets::CONTROLLER,
    &cluster_role_aggregation::CONTROLLER,
    &certificates::CONTROLLER,
    &certificates::pod_requests::CONTROLLER,
    &certificates::serving_bundle::CONTROLLER,
    &node_lifecycle::CONTROLLER,
    &node_ipam::CONTROLLER,
    &taint_eviction::CONTROLLER,
    &pod_gc::CONTROLLER,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::autoscaler::behavior::Recommendations;
    use crate::back_offs::BackOffs;
    use crate::controller::Observation;
    use crate::expectations::InFlight;
    use crate::informer::{Caches, is_followed};
    use crate::node_lifecycle::heartbeats::Heartbeats;
    use crate::object::Key;
    use crate::plan::{Live, Now};
    use crate::pod_gc::Absences;
    use crate::settings::Settings;
    use std::collections::BTreeSet;
    use std::time::Duration;

    #[test]
    fn every_row_is_whole() {
        let names: BTreeSet<_> = CONTROLLERS.iter().map(|c| c.name).collect();
        assert_eq!(names.len(), CONTROLLERS.len(), "names are different");
        let caches = Caches::default();
        for controller in CONTROLLERS {
            assert!(controller.workers > 0 && !controller.watches.is_empty(), "{}", controller.name);
            for watch in controller.watches {
                assert!(watch.row.is_none_or(is_followed), "{} watches a kind without informer", controller.name);
            }
            let observation = Observation {
                now: Now { wall: jiff::Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO },
                caches: &caches,
                in_flight: &InFlight::default(),
                live: &Live::default(),
                failure: None,
                heartbeats: &Heartbeats::default(),
                absences: &Absences::default(),
                back_offs: &BackOffs::default(),
                looks: &Recommendations::default(),
                settings: &Settings::default(),
                seed: 0,
            };
            let plan = (controller.plan)(&observation, &Key::new("ns", "gone"));
            assert!(plan.steps.is_empty(), "{} acts on what is not there", controller.name);
        }
    }
}
