//! Notices that Helm is waiting for a release. After an undo it would find the workload ready, report success, and keep
//! the release's other objects instead of rolling them back.

use crate::api::{self, Result};
use kubus_proto::json::items;
use kubus_proto::path::encode;
use kubus_why::Source;
use serde_json::Value;

/// Where Helm's two drivers keep its records.
const STORES: [&str; 2] = ["secrets", "configmaps"];

pub async fn is_waiting_for(source: &dyn Source, workload: &Value) -> Result<bool> {
    let annotation = |key: &str| workload["metadata"]["annotations"][key].as_str();
    let release = annotation("meta.helm.sh/release-name").zip(annotation("meta.helm.sh/release-namespace"));
    let Some((name, namespace)) = release else { return Ok(false) };
    let selector = format!("owner=helm,name={name},status notin (superseded,failed)");
    for store in STORES {
        let path = format!("/api/v1/namespaces/{}/{store}", encode(namespace));
        // An author who may not read them has not run Helm.
        let records: Option<Value> = api::optional(api::get(source, &path, &[("labelSelector", &selector)]).await)?;
        if records.as_ref().is_some_and(is_pending) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Only the newest record counts, since that of a killed command stays pending.
fn is_pending(records: &Value) -> bool {
    let labels = items(&records["items"]).map(|record| &record["metadata"]["labels"]);
    let newest = labels.max_by_key(|labels| labels["version"].as_str()?.parse::<u64>().ok());
    newest.and_then(|labels| labels["status"].as_str()).is_some_and(|status| status.starts_with("pending-"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_the_newest_record_shows_that_helm_waits() {
        let record =
            |version: &str, status: &str| json!({"metadata": {"labels": {"version": version, "status": status}}});
        assert!(is_pending(&json!({"items": [record("10", "pending-upgrade"), record("9", "deployed")]})));
        assert!(!is_pending(&json!({"items": [record("10", "deployed"), record("9", "pending-upgrade")]})));
        assert!(!is_pending(&json!({"items": []})));
    }
}
