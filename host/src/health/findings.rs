//! The published findings of the control planes, which are in the status of their ClusterHosts.

use crate::Home;
use kubus_api::host::{ClusterHost, FailedCheck, control_plane_name};
use kubus_client::{Bus, Credentials};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use serde_json::json;
use std::collections::BTreeMap;

/// A list of findings, and the member whose host has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    Host(u64),
    Cluster(u64),
}

pub type Findings = BTreeMap<Scope, Vec<FailedCheck>>;

pub struct Store<'a> {
    pub home: &'a Home,
    pub bus: &'a Bus,
    /// This host's member.
    pub replica: u64,
}

impl Store<'_> {
    pub async fn read(&self) -> anyhow::Result<Findings> {
        let mut findings = Findings::new();
        for host in crate::cluster_settings::hosts::list(self.bus).await? {
            let Some(member) = host.member() else { continue };
            findings.insert(Scope::Host(member), host.status.failed_checks);
            findings.insert(Scope::Cluster(member), host.status.failed_cluster_checks);
        }
        findings.retain(|_, checks| !checks.is_empty());
        Ok(findings)
    }

    pub async fn write(&self, scope: Scope, checks: &[FailedCheck]) -> anyhow::Result<()> {
        self.send(patch(scope, checks)?).await
    }

    /// Sends as a component, so that `kubus undo` does not take the write for a user's change.
    async fn send(&self, request: ApiRequest) -> anyhow::Result<()> {
        let credentials = Credentials::load(&self.home.credentials(&format!("controllers-{}", self.replica)))?;
        Bus::connect(&credentials).await?.request_ok(request).await?;
        Ok(())
    }
}

fn patch(scope: Scope, checks: &[FailedCheck]) -> anyhow::Result<ApiRequest> {
    let (member, field) = match scope {
        Scope::Host(member) => (member, "failedChecks"),
        Scope::Cluster(member) => (member, "failedClusterChecks"),
    };
    Ok(ApiRequest {
        content_type: "application/merge-patch+json".to_owned(),
        body: codec::encode(&json!({"status": {field: checks}}))?.into(),
        ..ApiRequest::new(Method::Patch, format!("{}/status", ClusterHost::path_of("", &control_plane_name(member))))
    })
}
