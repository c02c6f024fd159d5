//! The priority levels and FlowSchemas that every cluster starts with, under Kubernetes' names.

use kubus_proto::KindRow;
use kubus_proto::kinds::{flow_schema, priority_level_configuration};
use serde_json::{Value, json};

/// Name, shares, lendable percentage, queues and hand size.
const LEVELS: [(&str, u32, u32, u32, u32); 7] = [
    ("leader-election", 10, 0, 16, 4),
    ("node-high", 40, 25, 64, 6),
    ("system", 30, 33, 64, 6),
    ("workload-high", 40, 50, 128, 6),
    ("workload-low", 100, 90, 128, 6),
    ("global-default", 20, 50, 128, 6),
    ("catch-all", 5, 0, 0, 0),
];
const QUEUE_LENGTH_LIMIT: u32 = 50;

/// Every default object with its kind.
pub fn objects() -> impl Iterator<Item = (&'static KindRow, Value)> {
    let exempt = json!({"metadata": {"name": "exempt"}, "spec": {"type": "Exempt"}});
    let levels = LEVELS.map(level).into_iter().chain([exempt]).map(|level| (&priority_level_configuration::ROW, level));
    levels.chain(schemas().into_iter().map(|schema| (&flow_schema::ROW, schema)))
}

fn level((name, shares, lendable, queues, hand_size): (&str, u32, u32, u32, u32)) -> Value {
    let response = match queues {
        0 => json!({"type": "Reject"}),
        _ => {
            json!({"type": "Queue", "queuing": {"queues": queues, "handSize": hand_size, "queueLengthLimit": QUEUE_LENGTH_LIMIT}})
        }
    };
    let limited = json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response});
    json!({"metadata": {"name": name}, "spec": {"type": "Limited", "limited": limited}})
}

fn schemas() -> Vec<Value> {
    let group = |name: &str| json!({"kind": "Group", "group": {"name": name}});
    let user = |name: &str| json!({"kind": "User", "user": {"name": name}});
    let (controllers, scheduler) = (&user("system:kube-controller-manager"), &user("system:kube-scheduler"));
    let system_accounts =
        &json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": "kube-system", "name": "*"}});
    let (nodes, everyone) =
        (&group("system:nodes"), &[&group("system:authenticated"), &group("system:unauthenticated")]);
    let (by_user, by_namespace, all) = (Some("ByUser"), Some("ByNamespace"), &["*"]);
    vec![
        schema("exempt", 1, "exempt", None, &[&group("system:masters")], all),
        schema("system-leader-election", 100, "leader-election", by_user, &[controllers, scheduler], &["leases"]),
        schema("workload-leader-election", 200, "leader-election", by_user, &[system_accounts], &["leases"]),
        schema("system-node-high", 400, "node-high", by_user, &[nodes], &["nodes", "nodes/status", "leases"]),
        schema("system-nodes", 500, "system", by_user, &[nodes], all),
        schema("kube-controller-manager", 800, "workload-high", by_namespace, &[controllers], all),
        schema("kube-scheduler", 800, "workload-high", by_namespace, &[scheduler], all),
        schema("kube-system-service-accounts", 900, "workload-high", by_namespace, &[system_accounts], all),
        schema("service-accounts", 9_000, "workload-low", by_user, &[&group("system:serviceaccounts")], all),
        schema("global-default", 9_900, "global-default", by_user, everyone, all),
        schema("catch-all", 10_000, "catch-all", by_user, everyone, all),
    ]
}

fn schema(
    name: &str,
    precedence: u32,
    level: &str,
    distinguisher: Option<&str>,
    subjects: &[&Value],
    resources: &[&str],
) -> Value {
    let rule = json!({
        "subjects": subjects,
        "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": resources, "namespaces": ["*"], "clusterScope": true}],
        "nonResourceRules": (resources == ["*"]).then(|| json!([{"verbs": ["*"], "nonResourceURLs": ["*"]}])),
    });
    json!({"metadata": {"name": name}, "spec": {
        "matchingPrecedence": precedence, "priorityLevelConfiguration": {"name": level},
        "distinguisherMethod": distinguisher.map(|method| json!({"type": method})), "rules": [rule],
    }})
}
