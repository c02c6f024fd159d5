//! Marks ServiceCIDRs as ready, and keeps a deleted one until no Service depends on it for an address.
//! <https://kubernetes.io/docs/tasks/network/extend-service-ip-ranges/>

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::object::{self, Key};
use crate::plan::{Action, Found, Lookup, Plan, Target};
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::ServiceCIDR;
use kubus_proto::kinds::service_cidr;
use kubus_proto::network::SERVICE_CIDR;
use serde_json::json;
use std::net::IpAddr;
use std::time::Duration;

const FINALIZER: &str = "networking.k8s.io/service-cidr-finalizer";
/// How often the Services of a deleted ServiceCIDR are counted.
const TERMINATING_INTERVAL: Duration = Duration::from_secs(5);

/// Row of the controllers table. It has one key, since the ranges may cover each other.
pub static CONTROLLER: Controller = Controller {
    name: "service-cidr-controller",
    watches: &[Watch { row: Some(&service_cidr::ROW), keys: |_, _| vec![Key::default()] }],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn reconcile(o: &Observation<'_>, _: &Key) -> Plan {
    let lookup = Lookup::list(&service_cidr::ROW);
    let Some(Found::Object(list)) = o.live.get(&lookup) else {
        return Plan { lookups: vec![lookup], ..Plan::nothing() };
    };
    let all = list["items"].as_array().into_iter().flatten();
    let all: Vec<ServiceCIDR> = all.filter_map(|cidr| kubus_client::stored::from_value(cidr).ok()).collect();
    let mut plan = Plan::nothing();
    for cidr in &all {
        let (target, is_deleting) =
            (Target::exact(&service_cidr::ROW, &cidr.metadata), object::is_deleting(&cidr.metadata));
        let mut finalizers = cidr.metadata.finalizers.clone().unwrap_or_default();
        let is_needed = !is_deleting || is_in_use(o, cidr, &all);
        if is_deleting && is_needed {
            plan.again_after(TERMINATING_INTERVAL);
        }
        let has_finalizer = finalizers.iter().any(|name| name == FINALIZER);
        if has_finalizer && !is_needed || !has_finalizer && !is_deleting {
            finalizers.retain(|name| name != FINALIZER);
            finalizers.extend(is_needed.then(|| FINALIZER.to_owned()));
            plan.act(Action::Patch { target, subresource: "", patch: json!({"metadata": {"finalizers": finalizers}}) });
            continue;
        }
        let (status, reason, message) = match is_deleting {
            false => ("True", "", "Kubernetes Service CIDR is ready"),
            true => {
                ("False", "Terminating", "Services use this range; delete them or add a ServiceCIDR that covers them")
            }
        };
        let conditions = || cidr.status.iter().flat_map(|status| status.conditions.iter().flatten());
        if is_needed && !conditions().any(|condition| condition.type_ == "Ready" && condition.status == status) {
            let ready = json!({"type": "Ready", "status": status, "reason": reason, "message": message,
                "lastTransitionTime": object::timestamp(o.now.wall)});
            let others = conditions().filter(|condition| condition.type_ != "Ready").map(|condition| json!(condition));
            let patch = json!({"status": {"conditions": others.chain([ready]).collect::<Vec<_>>()}});
            plan.act(Action::Patch { target, subresource: "status", patch });
        }
    }
    plan
}

/// Whether a Service has an address that only this ServiceCIDR covers. The default one also configures the cluster.
fn is_in_use(o: &Observation<'_>, cidr: &ServiceCIDR, all: &[ServiceCIDR]) -> bool {
    let is_covered = |ip: IpAddr| all.iter().any(|other| !object::is_deleting(&other.metadata) && contains(other, ip));
    let services = o.caches.services.all();
    let specs = services.iter().filter_map(|service| service.spec.as_ref());
    let mut ips = specs.flat_map(|spec| spec.cluster_ips.iter().flatten()).filter_map(|ip| ip.parse().ok());
    object::name(&cidr.metadata) == SERVICE_CIDR || ips.any(|ip| contains(cidr, ip) && !is_covered(ip))
}

fn contains(cidr: &ServiceCIDR, ip: IpAddr) -> bool {
    let mut ranges = cidr.spec.iter().flat_map(|spec| spec.cidrs.iter().flatten());
    ranges.any(|range| range.parse::<IpNet>().is_ok_and(|range| range.contains(&ip)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Simulation;
    use kubus_proto::kinds::service;

    #[test]
    fn a_range_is_ready_until_deleted_and_stays_while_in_use() {
        let mut simulation = Simulation::new(&[CONTROLLER.name]);
        let ready = |simulation: &mut Simulation| {
            simulation.pass(TERMINATING_INTERVAL.as_secs());
            simulation.settle();
            let cidr = simulation.get(&service_cidr::ROW, "", "more")?;
            Some(cidr["status"]["conditions"][0]["status"].as_str()?.to_owned())
        };
        simulation
            .create(&service_cidr::ROW, json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.2.0.0/24"]}}));
        let web = json!({"metadata": {"namespace": "ns", "name": "web"}, "spec": {"clusterIPs": ["10.2.0.9"]}});
        simulation.create(&service::ROW, web);
        assert_eq!(ready(&mut simulation).as_deref(), Some("True"));
        simulation.delete(&service_cidr::ROW, "", "more", None);
        assert_eq!(ready(&mut simulation).as_deref(), Some("False"));
        simulation.delete(&service::ROW, "ns", "web", None);
        assert_eq!(ready(&mut simulation), None);
    }
}
