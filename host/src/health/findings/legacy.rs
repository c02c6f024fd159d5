//! Release 0.4.0's ConfigMap of findings, which has a key for each member and one for the cluster.

use super::{Findings, Scope, Store, patch};
use crate::membership::members;
use kubus_api::gate;
use kubus_api::host::FailedCheck;
use kubus_api::problems::legacy::{CHECKS_NAME, apply_request, entries, path};
use kubus_client::{Bus, BusError};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};

const CLUSTER: &str = "cluster";

/// Returns the findings while they must stay in the ConfigMap. After that, moves them to the ClusterHosts.
pub async fn read_or_convert(store: &Store<'_>) -> anyhow::Result<Option<Findings>> {
    let is_open = gate::is_open(&get(store.bus, gate::PATH).await?);
    let stored = get(store.bus, &path(CHECKS_NAME)).await?;
    let scope = |key: String| key.parse().map_or(Scope::Cluster(store.replica), Scope::Host);
    let mut findings: Findings = entries(&stored).map(|(key, checks)| (scope(key), checks)).collect();
    if !is_open {
        return Ok(Some(findings));
    }
    if stored.is_null() {
        return Ok(None);
    }
    let members = members::list(store.bus).await?;
    let hosts = crate::cluster_settings::hosts::list(store.bus).await?;
    let member = |(Scope::Host(id) | Scope::Cluster(id)): Scope| id;
    findings.retain(|scope, _| members.iter().any(|current| current.id == member(*scope)));
    // Each host creates its own ClusterHost.
    if findings.keys().any(|scope| hosts.iter().all(|host| host.member() != Some(member(*scope)))) {
        return Ok(Some(findings));
    }
    for (scope, checks) in findings {
        store.send(patch(scope, &checks)?).await?;
    }
    store.send(ApiRequest::new(Method::Delete, path(CHECKS_NAME))).await?;
    Ok(None)
}

pub fn apply(scope: Scope, checks: &[FailedCheck]) -> anyhow::Result<ApiRequest> {
    let key = match scope {
        Scope::Host(member) => member.to_string(),
        Scope::Cluster(_) => CLUSTER.to_owned(),
    };
    let values = if checks.is_empty() { json!({}) } else { json!({&key: checks}) };
    Ok(apply_request(CHECKS_NAME, &format!("kubus-checks-{key}"), &values)?)
}

/// Null if the object does not exist.
async fn get(bus: &Bus, path: &str) -> Result<Value, BusError> {
    match bus.request_ok(ApiRequest::new(Method::Get, path)).await {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(Value::Null),
        body => Ok(codec::decode(&body?)?),
    }
}
