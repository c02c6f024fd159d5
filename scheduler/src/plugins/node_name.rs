//! NodeName: restricts a pod to the node in `spec.nodeName`.
//!
//! Such a pod is already bound and never enters the queue, so this filter only matters for dry runs and admission
//! checks.

use super::{CycleState, PLAIN, Plugin, Rejection};
use crate::node::NodeInfo;
use crate::pod::PodInfo;

const REASON: &str = "node(s) didn't match the requested node name";

pub(super) const PLUGIN: Plugin = Plugin { name: "NodeName", filter: Some(filter), ..PLAIN };

fn filter(_: &CycleState, pod: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    match &pod.rules.node_name {
        Some(name) if *name != node.spec.name => Err(Rejection::unresolvable(REASON)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, pod};

    #[test]
    fn only_the_named_node_will_do() {
        let filter = |pod: &PodInfo, name| filter(&CycleState::default(), pod, &node(name).with(&[]));
        let mut named = pod("p").info();
        assert_eq!(filter(&named, "n1"), Ok(()));
        named.rules.node_name = Some("n1".into());
        assert_eq!(filter(&named, "n1"), Ok(()));
        assert_eq!(filter(&named, "n2"), Err(Rejection::unresolvable(REASON)));
    }
}
