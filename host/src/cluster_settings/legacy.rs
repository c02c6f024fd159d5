//! The reports of release 0.4.0, which hosts use until all are upgraded: a control plane's is in a ConfigMap, and a
//! worker's in an annotation of its Node. Each host then writes its `ClusterHost` from its own settings.

use super::{api, values};
use crate::Home;
use crate::config::HostConfig;
use crate::config::field::Field;
use crate::config::spec::ClusterSpec;
use kubus_api::settings::Values;
use kubus_client::Bus;
use kubus_proto::json::text;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::Path;

/// Its keys are the IDs of the Raft members.
const CONFIG_MAP: &str = "kubus-host-settings";
const PATH: &str = "/api/v1/namespaces/kube-system/configmaps/kubus-host-settings";
const ANNOTATION: &str = "kubus.io/host-settings";

/// A host's address and its cluster settings.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report {
    pub host: String,
    pub settings: Values,
}

/// This host's report. That release has the flags' names, no empty lists, and no backup settings.
pub(super) fn report(spec: &ClusterSpec, home: &Home) -> String {
    let convert = |(name, value): (String, Value)| {
        let field = values::field_of(&name).filter(|_| !name.starts_with("backup-"))?;
        Some((field.name.clone(), if value == json!([]) { json!("") } else { value }))
    };
    let settings = values::reported(&values::saved(spec, home)).into_iter().filter_map(convert).collect();
    json!(Report { host: spec.advertised_address().to_string(), settings }).to_string()
}

/// A stored report, with its settings as a `ClusterHost` has them.
pub(super) fn read(stored: &str) -> Option<Report> {
    let report: Report = serde_json::from_str(stored).ok()?;
    let convert = |field: &'static Field| {
        let value = report.settings.get(&field.name)?;
        Some((values::name_of(field).to_owned(), if field.is_list && value == "" { json!([]) } else { value.clone() }))
    };
    let settings = values::shared().filter_map(convert).collect();
    Some(Report { host: report.host, settings })
}

/// Publishes a control plane's report. Server-side apply leaves the other members' keys alone.
pub(super) async fn publish(spec: &ClusterSpec, home: &Home, bus: &Bus) -> anyhow::Result<()> {
    let Some(id) = spec.replica().filter(|_| !spec.is_on_one_machine()) else { return Ok(()) };
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": CONFIG_MAP},
        "data": {id.to_string(): report(spec, home)}});
    api::apply::<Value>(bus, PATH, &format!("kubus-member-{id}"), object).await.map(drop)
}

/// Sets or removes a worker's report.
pub(super) async fn annotate(bus: &Bus, node: &Value, report: Option<String>) -> anyhow::Result<()> {
    if node["metadata"]["annotations"][ANNOTATION].as_str() == report.as_deref() {
        return Ok(());
    }
    let path = format!("/api/v1/nodes/{}", text(&node["metadata"]["name"]));
    api::patch::<Value>(bus, &path, json!({"metadata": {"annotations": {ANNOTATION: report}}})).await.map(drop)
}

pub(super) async fn remove_config_map(bus: &Bus) -> anyhow::Result<()> {
    if api::get::<Value>(bus, PATH).await?.is_some() {
        api::delete(bus, PATH, json!({})).await?;
    }
    Ok(())
}

/// The reports of the control planes with these IDs.
pub async fn of_members(bus: &Bus, ids: &[u64]) -> anyhow::Result<Vec<Report>> {
    let stored: Value = api::get(bus, PATH).await?.unwrap_or_default();
    Ok(ids.iter().filter_map(|id| read(text(&stored["data"][id.to_string()]))).collect())
}

/// Only a worker's Node has a report.
pub fn of_node(node: &Value) -> Option<Report> {
    read(text(&node["metadata"]["annotations"][ANNOTATION]))
}

/// The settings about which the `others` agree with each other, but not with a `joining` host.
pub(super) fn agreed_changes(joining: &Values, others: &[Report]) -> anyhow::Result<HostConfig> {
    let mut changes = HostConfig::default();
    for (name, inherited) in &values::reported(joining) {
        let mut values = others.iter().filter_map(|report| report.settings.get(name));
        let current = values.next().filter(|first| *first != inherited && values.all(|value| value == *first));
        // A CA has no field of that name, and a report has only its digest.
        if let Some((field, value)) = Field::find(name).zip(current) {
            field.set_from_file(&mut changes, value, Path::new("/"))?;
        }
    }
    Ok(changes)
}
