//! Decides what a fault excuses. Everything else must keep working.

use super::catalog::{Action, Scenario};
use super::effect::{Effect, Processes};
use super::roles::Roles;
use std::collections::BTreeSet;

/// The hosts and links that a scenario impairs.
#[derive(Clone, Debug, Default)]
pub(super) struct Scope {
    /// Hosts on which a fault is injected.
    pub hit: BTreeSet<usize>,
    /// Hosts whose containers end.
    pub rebooted: BTreeSet<usize>,
    /// Hosts on which Kubus restarts. Their nodes are NotReady until the new agent reports.
    pub restarted: BTreeSet<usize>,
    /// Hosts whose pods are unreachable for long enough to leave their Services.
    pub lost: BTreeSet<usize>,
    /// Hosts that cannot be expected to start a pod in time.
    pub slow: BTreeSet<usize>,
    /// Hosts whose gateway cannot even end a watch in time.
    pub gateways: BTreeSet<usize>,
    /// Hosts whose Ingress controller is impaired.
    pub ingresses: BTreeSet<usize>,
    /// Hosts whose packets are dropped.
    lossy: BTreeSet<usize>,
    links: BTreeSet<(usize, usize)>,
}

impl Scope {
    pub fn new(scenario: &Scenario, roles: &Roles) -> Self {
        let mut scope = Self::default();
        for action in scenario.actions {
            match *action {
                Action::On(role, effect) | Action::For(_, role, effect) => {
                    for host in roles.hosts(role) {
                        scope.add(roles, host, effect, matches!(action, Action::On(..)));
                    }
                }
                Action::Recover => {}
            }
        }
        scope
    }

    fn add(&mut self, roles: &Roles, host: usize, effect: Effect, is_lasting: bool) {
        use Effect::*;
        let is_rebooted = matches!(effect, PowerOff | PowerCut | Journal(_) | NewAddress);
        let is_lost = is_rebooted || matches!(effect, DropIncoming | DropOutgoing | Partition);
        let is_lossy = is_lost || matches!(effect, BriefPartition | Loss(_) | MtuBlackHole | Bandwidth(_));
        // All components write their logs to the API server's disk.
        let is_stalled = matches!(effect, Cpu(_, Processes::Kubus) | Pause(Processes::Kubus) | FreezeDisk);
        let is_impaired = is_lossy || is_stalled;
        let has_no_gateway = matches!(effect, BlockListener(_) | Pause(Processes::Named("apiserver-")));
        for (set, applies) in [
            (&mut self.hit, true),
            (&mut self.rebooted, is_rebooted),
            (&mut self.restarted, effect == Restart),
            (&mut self.lost, is_lost),
            (&mut self.lossy, is_lossy),
            (&mut self.ingresses, is_impaired),
            (&mut self.slow, is_lasting && (is_impaired || matches!(effect, PauseRuntime(_)))),
            (&mut self.gateways, is_lasting && (is_impaired || has_no_gateway)),
        ] {
            set.extend(applies.then_some(host));
        }
        if let CutLink(role) = effect {
            let peer = roles.peer(host, role);
            self.links.extend([(host, peer), (peer, host)]);
        }
    }

    /// Whether a request from one host to a pod on another crosses the fault.
    pub fn crosses(&self, from: usize, to: usize) -> bool {
        let is_lossy = from != to && (self.lossy.contains(&from) || self.lossy.contains(&to));
        is_lossy || self.rebooted.contains(&to) || self.links.contains(&(from, to))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::availability::SCENARIOS;

    fn scope(name: &str) -> Scope {
        let order = vec![3, 2, 1, 0];
        let roles = Roles { leader: 0, controllers: 0, address_holder: 0, worker_server: 0, control_planes: 3, order };
        Scope::new(SCENARIOS.iter().find(|scenario| scenario.name == name).expect("a scenario"), &roles)
    }

    #[test]
    fn cut_routes_excuse_nothing() {
        let scope = scope("routes-cut");
        assert!([scope.lost, scope.slow, scope.gateways, scope.ingresses, scope.lossy].iter().all(BTreeSet::is_empty));
    }

    #[test]
    fn restart_excuses_no_request_and_no_endpoint() {
        let scope = scope("address-holder-restarted");
        assert!(
            [scope.lost, scope.rebooted, scope.gateways, scope.ingresses, scope.lossy].iter().all(BTreeSet::is_empty)
        );
    }

    #[test]
    fn cut_link_excuses_only_requests_between_its_ends() {
        let scope = scope("leader-link-cut");
        assert!(scope.crosses(0, 2) && scope.crosses(2, 0));
        assert!(!scope.crosses(0, 1) && !scope.crosses(3, 2) && scope.lost.is_empty());
    }

    #[test]
    fn partitioned_worker_must_keep_serving_itself() {
        let scope = scope("workers-partitioned");
        assert!(scope.crosses(0, 3) && !scope.crosses(3, 3) && scope.rebooted.is_empty());
    }
}
