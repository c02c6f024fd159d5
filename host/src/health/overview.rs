//! `kubus status` for a machine that has only a kubeconfig: what the API knows, and what the hosts last reported. Pure.

use super::{agreement, status};
use crate::membership::members::health_text;
use kubus_api::condition;
use kubus_api::host::{ClusterHost, SETTINGS_APPLIED};
use kubus_proto::json::{items, text};
use kubus_proto::server_status::{Health, Member};
use serde_json::Value;
use std::net::IpAddr;

pub struct Overview {
    pub members: Vec<Member>,
    hosts: Vec<ClusterHost>,
    nodes: Vec<Value>,
}

impl Overview {
    pub fn new(members: Vec<Member>, hosts: Vec<ClusterHost>, nodes: Vec<Value>) -> Self {
        Self { members, hosts, nodes }
    }

    /// The tables of the members and the hosts.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("{:<6} {:<40} {:<8} {:<12} LAG", "ID", "ADDRESS", "LEADER", "HEALTH")];
        for member @ Member { id, is_leader, .. } in &self.members {
            let address = self.host_of(member).map_or("-", |host| &host.status.address);
            let health = health_text(member);
            let lag = member.lag.map_or("-".to_owned(), |lag| lag.to_string());
            lines.push(format!("{id:<6} {address:<40} {is_leader:<8} {health:<12} {lag}"));
        }
        lines.extend([String::new(), format!("{:<32} {:<24} {:<10} SETTINGS", "HOST", "ADDRESS", "VERSION")]);
        for host in &self.hosts {
            let status = &host.status;
            let applied = condition::find(&status.conditions, SETTINGS_APPLIED).map_or("-", |found| &found.reason);
            let settings = self.silence(host).unwrap_or_else(|| applied.to_owned());
            let line = format!("{:<32} {:<24} {:<10} {settings}", host.name(), status.address, status.version);
            // A worker writes its own status.
            lines.push(line.replace(char::is_control, " "));
        }
        lines
    }

    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        if !self.members.iter().any(|member| member.is_leader) {
            problems.push("the API server reaches no leader; run `kubus status` on a control plane".to_owned());
        }
        for member @ Member { id, health, .. } in &self.members {
            if *health != Health::Healthy {
                problems.push(format!("member {id} is {}; run `kubus status` on its host", health_text(member)));
            }
            if self.host_of(member).is_none() {
                problems.push(format!(
                    "the state of member {id}'s host is unknown: it reports once every host is upgraded; run `kubus status` there"
                ));
            }
        }
        for host in &self.hosts {
            if let Some(silence) = self.silence(host) {
                problems.push(format!("the state of {} is {silence}; run `kubus status` there", host.name()));
            } else if host.member().is_some() {
                let checks = host.status.failed_checks.iter().chain(&host.status.failed_cluster_checks);
                // These have just been checked again.
                let stored = checks.filter(|check| check.name != "settings" && !check.name.starts_with("member-"));
                problems.extend(stored.map(|check| check.message.clone()));
            }
        }
        let control_planes = || self.hosts.iter().filter(|host| host.member().is_some());
        let is_stopped =
            |name: &str| control_planes().any(|host| host.status.stopped_nodes.iter().any(|node| node == name));
        problems.extend(status::node_problems(&self.nodes, is_stopped));
        problems.extend(agreement::compare(&self.hosts, &self.members, &self.nodes));
        problems
    }

    /// A control plane on loopback runs all members.
    fn host_of(&self, member: &Member) -> Option<&ClusterHost> {
        self.hosts.iter().find(|host| host.member().is_some_and(|id| id == member.id || is_on_loopback(host)))
    }

    /// `unknown since…` for a control plane whose API server is silent, and for a worker whose node is.
    fn silence(&self, host: &ClusterHost) -> Option<String> {
        let node = self.nodes.iter().find(|node| node["metadata"]["name"] == host.status.node);
        let mut conditions = node.into_iter().flat_map(|node| items(&node["status"]["conditions"]));
        let unknown = conditions.find(|found| found["type"] == "Ready" && found["status"] == "Unknown");
        let since = unknown.map(|found| format!("unknown since {}", text(&found["lastTransitionTime"])));
        let Some(id) = host.member() else { return since };
        let is_unreachable = self.members.iter().any(|member| member.id == id && member.health == Health::Unreachable);
        (is_unreachable && !is_on_loopback(host))
            .then(|| since.unwrap_or_else(|| "unknown since its API server stopped responding".to_owned()))
    }
}

fn is_on_loopback(host: &ClusterHost) -> bool {
    host.status.address.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}
