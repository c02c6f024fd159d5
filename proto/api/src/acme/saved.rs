//! Reads the saved state of all namespaces.

use crate::acme::state::{AcmeLedger, NamespaceState};
use kubus_proto::json::text;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The content of the ledgers.
#[derive(Debug, Default)]
pub struct Saved {
    /// By namespace.
    pub state: BTreeMap<String, NamespaceState>,
    /// For each object that cannot be read, a message with the next step.
    pub damage: Vec<String>,
}

impl Saved {
    pub fn new(ledgers: &[Value]) -> Self {
        let mut saved = Self::default();
        for object in ledgers {
            let name = text(&object["metadata"]["name"]);
            match AcmeLedger::deserialize(object) {
                Ok(ledger) => _ = saved.state.insert(name.to_owned(), ledger.status),
                Err(_) => saved.damage.push(format!("the ACME state is damaged; run: kubus delete acmeledger {name}")),
            }
        }
        saved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn damaged_state_is_not_read_as_empty() {
        let saved = Saved::new(&[json!({"metadata": {"name": "shop"}, "status": {"orders": [{"ca": "x"}]}})]);
        assert!(saved.state.is_empty() && saved.damage.len() == 1, "{saved:?}");
    }
}
