//! Reads the saved state of all namespaces, wherever it is during an upgrade.

use crate::acme::legacy;
use crate::acme::state::{AcmeLedger, NamespaceState};
use kubus_proto::json::text;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The content of the ledgers and of 0.4.0's ConfigMaps.
#[derive(Debug, Default)]
pub struct Saved {
    /// By namespace.
    pub state: BTreeMap<String, NamespaceState>,
    /// For each object that cannot be read, a message with the next step.
    pub damage: Vec<String>,
}

impl Saved {
    /// A namespace has both after an interrupted conversion or a rollback. The orders of both then count, and the
    /// ConfigMap's records are the newer ones.
    pub fn new(ledgers: &[Value], config_maps: &[Value]) -> Self {
        let name = |object: &Value| text(&object["metadata"]["name"]).to_owned();
        let mut saved = Self::default();
        for config_map in config_maps {
            let (namespace, state) = legacy::from_config_map(config_map);
            saved.add(namespace, state, &format!("configmap -n kube-system {}", name(config_map)));
        }
        for ledger in ledgers {
            let state = AcmeLedger::deserialize(ledger).map(|ledger| ledger.status);
            saved.add(&name(ledger), state, &format!("acmeledger {}", name(ledger)));
        }
        saved
    }

    fn add(&mut self, namespace: &str, found: serde_json::Result<NamespaceState>, object: &str) {
        let Ok(mut found) = found else {
            return self.damage.push(format!("the ACME state is damaged; run: kubus delete {object}"));
        };
        let state = self.state.entry(namespace.to_owned()).or_default();
        for (secret, record) in found.certificates {
            let newer = state.certificates.entry(secret).or_insert_with(|| record.clone());
            // After a rollback, 0.4.0 does not know the names that were issued before.
            if newer.held.is_empty() {
                newer.held = record.held;
                newer.dropped = record.dropped;
            }
        }
        found.orders.retain(|new| !state.orders.iter().any(|old| old.time == new.time && old.secret == new.secret));
        for order in found.orders {
            let position = state.orders.partition_point(|old| old.time <= order.time);
            state.orders.insert(position, order);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const TIME: &str = "2026-01-01T00:00:00.5Z";

    /// Every field, and a Secret that is named like one.
    fn config_map() -> Value {
        let record = json!({"source": "ingress/a", "inputs": u64::MAX, "held": [1], "dropped": [2], "is_partial": true,
            "validity": {"not_before": TIME, "not_after": TIME}, "failed_checks": 1, "failed_orders": 2, "retry_at": TIME,
            "problem": {"reason": "CaaForbids", "message": "7"}, "failing": {"3": {"checks": 1, "orders": 2, "until": TIME}}});
        let order = json!({"time": TIME, "secret": "ca", "ca": 4, "names": [u64::MAX], "domains": [5], "is_renewal": true,
            "is_issued": false, "failed_names": [6], "retry_at": TIME});
        json!({"metadata": {"name": "kubus-acme-shop", "labels": {"kubus.io/acme-state": "shop"}},
            "data": {"state": json!({"certificates": {"ca": record}, "orders": [order]}).to_string()}})
    }

    #[test]
    fn state_of_0_4_0_survives_a_ledger_and_a_rollback() {
        let converted = Saved::new(&[], &[config_map()]).state;
        let ledger = json!({"metadata": {"name": "shop"}, "status": converted["shop"]});
        assert_eq!(ledger["status"]["orders"][0]["names"][0], u64::MAX.to_string());
        let written = legacy::to_config_map("shop", &Saved::new(&[ledger], &[]).state["shop"]);
        let content = |config_map: &Value| text(&config_map["data"]["state"]).parse::<Value>().expect("JSON");
        assert_eq!(content(&written), content(&config_map()));
        assert_eq!(written["metadata"], config_map()["metadata"]);
    }

    #[test]
    fn order_in_either_form_counts_once() {
        for (secret, count) in [("ca", 1), ("other", 2)] {
            let ledger =
                json!({"metadata": {"name": "shop"}, "status": {"orders": [{"time": TIME, "secret": secret}]}});
            assert_eq!(Saved::new(&[ledger], &[config_map()]).state["shop"].orders.len(), count);
        }
    }

    #[test]
    fn damaged_state_is_not_read_as_empty() {
        let ledger = json!({"metadata": {"name": "shop"}, "status": {"orders": [{"ca": "x"}]}});
        let saved = Saved::new(&[ledger], &[json!({"data": {"state": "{"}})]);
        assert!(saved.state.is_empty() && saved.damage.len() == 2, "{saved:?}");
    }
}
