//! NodePorts: rejects nodes on which a requested host port is in use.

use super::{CycleState, PLAIN, Plugin, Rejection};
use crate::cluster_event::ClusterEvent;
use crate::host_port::collide;
use crate::node::NodeInfo;
use crate::pod::PodInfo;

const REASON: &str = "node(s) didn't have free ports for the requested pod ports";

pub(super) const PLUGIN: Plugin = Plugin { name: "NodePorts", filter: Some(filter), helps, ..PLAIN };

fn filter(_: &CycleState, pod: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    if collide(&pod.ports, &node.usage.ports) {
        return Err(Rejection::resolvable(REASON));
    }
    Ok(())
}

fn helps(pod: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    match event {
        ClusterEvent::NodeAdded(node) => !collide(&pod.ports, &node.usage.ports),
        ClusterEvent::PodRemoved { pod: removed, .. } => collide(&pod.ports, &removed.ports),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, pod};

    #[test]
    fn a_taken_port_refuses() {
        let filter = |pod: &PodInfo, node| filter(&CycleState::default(), pod, node);
        let busy = node("n").with(&[pod("a").port(80)]);
        assert!(filter(&pod("b").port(80).info(), &busy).is_err_and(|r| r.curable_by_preemption));
        assert_eq!(filter(&pod("b").port(81).info(), &busy), Ok(()));
        assert_eq!(filter(&pod("b").info(), &busy), Ok(()));
    }

    #[test]
    fn the_port_given_back_helps() {
        let wants = pod("b").port(80).info();
        for (port, expected) in [(80, true), (81, false)] {
            let removed = pod("a").port(port).info();
            assert_eq!(helps(&wants, &ClusterEvent::PodRemoved { pod: &removed, node: None }), expected);
        }
        let free = node("n").with(&[]);
        assert!(helps(&wants, &ClusterEvent::NodeAdded(&free)));
        assert!(!helps(&wants, &ClusterEvent::NodeUpdated { before: &free.spec, after: &free }));
    }
}
