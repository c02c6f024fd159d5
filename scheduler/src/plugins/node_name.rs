//! NodeName: a pod that names a node goes there and nowhere else.
//!
//! A pod that names its node is bound already and passes the scheduler by, so this row refuses only where a pod is asked
//! about that is not in the queue (a what-if, an admission check).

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
