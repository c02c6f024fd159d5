//! Finds NATS servers that lack the route between them, and tells nodes to leave both.
//!
//! Both may still reach the leader. But NATS relays over only one route, so logs, exec and queries would fail between a
//! client of one and a node on the other. Each API server reports whose reports it receives, and one that receives both
//! sides sees the gap. A server that is down causes no such gap.

use futures::StreamExt;
use kubus_client::Bus;
use kubus_client::bus::transport::Transport;
use kubus_client::connection::{MISSING_ROUTES, current_server};
use kubus_proto::{codec, subject};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

const REPORTS: &str = "kubus.api.*.routes";
/// The length of a round, in which each API server sends one report.
const ROUND: Duration = Duration::from_millis(1_500);
/// A member is forgotten after this many rounds without its report.
const SILENT_ROUNDS: u32 = 2;
/// Rounds in a row that must show a gap. Members notice a start or a failure in different rounds.
const GAP_ROUNDS: u32 = 3;

#[derive(Serialize, Deserialize)]
struct Report {
    /// The URL of the sender's NATS server.
    server: String,
    /// The identities whose reports it receives.
    receives: Vec<String>,
}

#[derive(Default)]
struct Routes {
    /// Each other member's last report, and its age in rounds.
    reports: BTreeMap<String, (Report, u32)>,
    gap_rounds: u32,
}

impl Routes {
    /// Ends a round, and returns the servers that nodes should leave.
    fn end_round(&mut self) -> BTreeSet<String> {
        self.reports.retain(|_, (_, age)| {
            *age += 1;
            *age <= SILENT_ROUNDS
        });
        let mut servers = BTreeSet::new();
        for (receiver, _) in self.reports.values() {
            for (identity, (sender, _)) in &self.reports {
                if sender.server != receiver.server && !receiver.receives.contains(identity) {
                    servers.extend([sender.server.clone(), receiver.server.clone()]);
                }
            }
        }
        self.gap_rounds = if servers.is_empty() { 0 } else { self.gap_rounds.saturating_add(1) };
        if self.gap_rounds >= GAP_ROUNDS { servers } else { BTreeSet::new() }
    }
}

/// Runs until the connection is closed. `transport` is that of `bus`.
pub async fn monitor_routes(bus: Bus, transport: Arc<dyn Transport>) {
    let Ok(mut reports) = transport.subscribe(REPORTS.into()).await else { return };
    let own_subject = REPORTS.replace('*', &subject::token(bus.identity()));
    let mut routes = Routes::default();
    let mut rounds = tokio::time::interval(ROUND);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = rounds.tick() => {}
            message = reports.next() => {
                let Some(message) = message else { return };
                // Every identity may publish on such a subject.
                let sender = subject::api_identity(&message.subject).filter(|sender| sender.starts_with("apiserver-"));
                if let Some(sender) = sender.filter(|sender| sender != bus.identity())
                    && let Ok(report) = codec::decode(&message.payload)
                {
                    routes.reports.insert(sender, (report, 0));
                }
                continue;
            }
        }
        let unrouted = routes.end_round();
        if routes.gap_rounds == GAP_ROUNDS {
            tracing::warn!(servers = ?unrouted, "NATS servers lack a route between them; nodes will use the others");
        }
        let Some(server) = current_server(&bus).filter(|_| bus.is_connected()) else { continue };
        // The next round repeats a message that is lost.
        if let Ok(report) = codec::encode(&Report { server, receives: routes.reports.keys().cloned().collect() }) {
            _ = transport.publish(own_subject.as_str().into(), None, report.into()).await;
        }
        if !unrouted.is_empty()
            && let Ok(servers) = codec::encode(&unrouted)
        {
            _ = transport.publish(MISSING_ROUTES.into(), None, servers.into()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each report is a member, which names its server too, and one letter for each member that it receives.
    fn round(routes: &mut Routes, reports: &[(&str, &str)]) -> String {
        for (member, receives) in reports {
            let report = Report { server: member.to_string(), receives: receives.chars().map(String::from).collect() };
            routes.reports.insert(member.to_string(), (report, 0));
        }
        routes.end_round().into_iter().collect()
    }

    #[test]
    fn lasting_one_way_gap_names_both_servers_until_it_closes() {
        let mut routes = Routes::default();
        let named = [(); 3].map(|()| round(&mut routes, &[("a", "c"), ("b", "ac"), ("c", "ab")]));
        assert_eq!(named, ["", "", "ab"]);
        assert_eq!(round(&mut routes, &[("a", "bc"), ("b", "ac"), ("c", "ab")]), "");
    }

    #[test]
    fn failed_member_is_no_missing_route() {
        let mut routes = Routes::default();
        round(&mut routes, &[("a", ""), ("b", "a")]);
        assert_eq!([(); 5].map(|()| round(&mut routes, &[("a", "")])), [""; 5]);
    }
}
