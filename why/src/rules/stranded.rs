//! The claims whose data is on a node that is down, and where else that data can be had.

use super::storage;
use crate::cache::Filter;
use crate::phrase::{Name, Phrase, phrase};
use crate::typed::{Claim, Node, OrEmpty, Volume};
use crate::view::{Kind, Lookup, View};
use jiff::Timestamp;
use kubus_api::backups::{LedgerSpec, VOLUMES_LEDGER};
use kubus_api::outage::Fallback;
use kubus_api::standby::{VolumeStandby, VolumeStandbySpec};
use kubus_api::{API_VERSION, Kind as _};
use kubus_proto::storage::{HOSTNAME, LOCAL_FINALIZER, directory_of};

pub const STANDBY: Kind = (API_VERSION, VolumeStandbySpec::KIND);
const LEDGER: Kind = (API_VERSION, LedgerSpec::KIND);
/// The most claims of a node that are described. Each can cost a list of its namespace's pods.
const DESCRIBED_LIMIT: usize = 20;

/// The node that has the data of a local volume.
pub fn host_of<'a>(volume: Volume<'a>) -> Option<&'a str> {
    if volume.spec.local.is_none() && !volume.finalizers().contains(&LOCAL_FINALIZER) {
        return None;
    }
    let [term] = &volume.spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms[..] else { return None };
    let mut expressions = term.match_expressions.or_empty().iter();
    let [host] = expressions.find(|found| found.key == HOSTNAME && found.operator == "In")?.values.or_empty() else {
        return None;
    };
    Some(host)
}

/// When a node stopped being ready.
pub fn failure_time(node: Node) -> Option<Timestamp> {
    node.conditions().find(|condition| condition.kind == "Ready")?.since
}

/// `None` if the user may not read a source that the volume could have.
pub fn fallback(view: &View, volume: Volume, host: &str) -> Option<Fallback> {
    let standby = view.optional(|| view.get(STANDBY, "", volume.name()));
    let ledger = view.optional(|| view.get(LEDGER, "", VOLUMES_LEDGER));
    let is_unknown = matches!(standby, Lookup::Unknown) || matches!(ledger, Lookup::Unknown);
    let standby = standby.found().and_then(|standby| standby.decoded::<VolumeStandby>());
    let ledger = ledger.found().map_or(&serde_json::Value::Null, |ledger| &ledger.json);
    let nodes: Vec<Node> = view.optional(|| view.list_of("", Filter::All)).unwrap_or_default();
    let ready = nodes.iter().filter(|node| node.has_condition("Ready")).map(|node| &node.whole.metadata);
    let path = directory_of(volume.whole).unwrap_or_default();
    match Fallback::without_standby(volume.name(), path, ledger, ready).unless_standby(host, standby) {
        Fallback::Nothing if is_unknown => None,
        found => Some(found),
    }
}

/// The lines about the claims on a node, those that lose the most first.
#[derive(Default)]
pub struct Stranded {
    pub lines: Vec<Phrase>,
    /// The number of claims, including those without a line.
    pub count: usize,
}

pub fn on_node(view: &View, node: Node) -> Stranded {
    let volumes: Vec<Volume> = view.optional(|| view.list_of("", Filter::All)).unwrap_or_default();
    let is_there = |volume: &Volume| volume.status.phase.or_empty() == "Bound" && host_of(*volume) == Some(node.name());
    let mut found: Vec<(Volume, Option<Fallback>)> =
        volumes.into_iter().filter(is_there).map(|volume| (volume, fallback(view, volume, node.name()))).collect();
    found.sort_by_key(|(_, fallback)| match fallback {
        None | Some(Fallback::Nothing) => 0,
        Some(Fallback::Standby { obstacle: Some(_), .. }) => 1,
        Some(Fallback::Backup { .. } | Fallback::OldCopy { .. }) => 2,
        Some(Fallback::Standby { .. }) => 3,
        Some(Fallback::Takeover(_)) => 4,
    });
    let describe = |(volume, fallback): &(Volume, Option<Fallback>)| {
        let reference = volume.spec.claim_ref.as_ref()?;
        let namespace = reference.namespace.or_empty();
        let name = reference.name.or_empty();
        let workload = view.optional(|| {
            let claim: Claim = view.get_of(namespace, name).found()?;
            Some(phrase!(" of {}", storage::consumers(view, claim)?.first()?.workload()))
        });
        let source =
            fallback.as_ref().map(|fallback| phrase!(", and {}", Name(fallback.predicate(failure_time(node)))));
        Some(phrase!("claim {}/{}{} is on {}{}", Name(namespace), Name(name), workload, Name(node.name()), source))
    };
    Stranded { lines: found.iter().take(DESCRIBED_LIMIT).filter_map(describe).collect(), count: found.len() }
}
