//! Rules that pick a connection's backend, at random or by session affinity. The backends of all Services share a few
//! maps, so loading them takes seconds and a change costs the same with ten Services or thousands. Pure.

use super::content::Content;
use super::family::Family;
use super::frontend::Frontend;
use super::marks::SERVICE;
use std::net::{IpAddr, SocketAddr};

/// Marks external traffic for masquerading, so that replies return through this node.
pub const MASQUERADE_MARK: u32 = 0x4000;
/// Backend `i` is selected by the mark `BACKEND_MARK + i`, far from commonly used marks. The maps are keyed by mark
/// because `nft` rejects a second rule that looks up a random number directly.
const BACKEND_MARK: u32 = 0x4b00_0000;

/// A class of traffic with its own maps and chains.
#[derive(Clone, Copy, Debug)]
pub struct EntryPoint {
    /// Prefix of its chain names.
    name: &'static str,
    /// Verdict map by destination.
    verdicts: &'static str,
    /// Map from destination and backend number to the backend.
    backends: &'static str,
    /// Whether its map keys start with the destination address, which those of node ports do not.
    has_address: bool,
    /// Whether its clients are outside the cluster.
    is_outside: bool,
}

/// Traffic to Service addresses from pods and the node itself.
pub const INSIDE: EntryPoint =
    EntryPoint { name: "inside", verdicts: "services", backends: "backends", has_address: true, is_outside: false };
/// The same to external addresses, where `internalTrafficPolicy` gives them other backends than the cluster IP.
pub const INSIDE_EXTERNAL: EntryPoint = EntryPoint { name: "to-external", ..INSIDE };
/// Traffic to Service addresses from anywhere else.
pub const OUTSIDE: EntryPoint = EntryPoint {
    name: "outside",
    verdicts: "external",
    backends: "external_backends",
    has_address: true,
    is_outside: true,
};
/// Traffic to node ports.
pub const NODE: EntryPoint = EntryPoint {
    name: "node",
    verdicts: "node_ports",
    backends: "node_backends",
    has_address: false,
    is_outside: true,
};
/// The same from pods and the node itself, which `externalTrafficPolicy: Local` does not restrict.
pub const INSIDE_NODE: EntryPoint = EntryPoint {
    name: "to-node",
    verdicts: "inside_ports",
    backends: "inside_port_backends",
    is_outside: false,
    ..NODE
};

impl EntryPoint {
    /// Declares the map of its backends.
    pub fn map(&self, family: Family) -> String {
        let address = family.address_type();
        let first = if self.has_address { format!("{address} . ") } else { String::new() };
        format!("map {} {{ type {first}inet_proto . inet_service . mark : {address} . inet_service; }}", self.backends)
    }

    /// Adds the rules that forward the destinations `keys` to `backends`. Adds nothing if there are no backends.
    pub fn add_backends(&self, content: &mut Content, frontend: &Frontend, backends: &[SocketAddr], keys: Vec<String>) {
        if backends.is_empty() || keys.is_empty() {
            return;
        }
        // Pods have routes back to clients in the cluster. Replies to other clients must pass through this node.
        let is_outside = self.is_outside;
        let hides_source = is_outside && !frontend.keeps_source;
        let (chain, rules) = match frontend.affinity_s {
            Some(affinity_s) => {
                let mark = hides_source.then(|| format!("meta mark set meta mark or {MASQUERADE_MARK:#x}"));
                let choice = affinity_rules(content, frontend, affinity_s, backends);
                (format!("{}-{}", self.name, frontend.name), mark.into_iter().chain(choice).collect())
            }
            None => {
                let first = BACKEND_MARK + if hides_source { MASQUERADE_MARK } else { 0 };
                for key in &keys {
                    let marked = (first..).zip(backends);
                    let marked = marked.map(|(mark, to)| format!("{key} . {mark:#x} : {} . {}", to.ip(), to.port()));
                    content.put(self.backends, marked);
                }
                let kind = if is_outside && !hides_source { "-as-they-are" } else { "" };
                let chain = format!("{}-{}-{}{kind}", self.name, frontend.protocol, backends.len());
                (chain, self.any(frontend, first, backends.len()))
            }
        };
        content.chains.insert(chain.clone(), rules);
        content.put(self.verdicts, keys.into_iter().map(|key| format!("{key} : goto {chain}")));
    }

    /// The chain shared by all destinations with `count` backends whose marks start at `first`.
    fn any(&self, Frontend { family, protocol, .. }: &Frontend, first: u32, count: usize) -> Vec<String> {
        let map = self.backends;
        let address = if self.has_address { format!("{family} daddr . ") } else { String::new() };
        let one_of = |count: usize| {
            let mark = format!("meta mark set numgen random mod {count} offset {first:#x}");
            let key = format!("{address}meta l4proto . {protocol} dport . meta mark");
            format!("meta l4proto {protocol} {} {mark} dnat {family} to {key} map @{map}", SERVICE.set())
        };
        // A backend may be removed between the two lookups. The first one always exists.
        vec![one_of(count), one_of(1)]
    }
}

/// Rules that send each client to its previous backend.
fn affinity_rules(content: &mut Content, frontend: &Frontend, affinity_s: u32, backends: &[SocketAddr]) -> Vec<String> {
    let family = frontend.family;
    let (mut known, mut any) = (Vec::new(), Vec::new());
    for (i, backend) in backends.iter().enumerate() {
        let name = format!("{}/{}-{}", frontend.name, name_part(backend.ip()), backend.port());
        // A set's timeout cannot be changed, so it is part of the set's name.
        let (chain, clients) = (format!("backend-{name}"), format!("clients-{affinity_s}-{name}"));
        known.push(format!("{family} saddr @{clients} goto {chain}"));
        any.push(format!("{i} : goto {chain}"));
        let dnat = format!("meta l4proto {} {} dnat {family} to {backend}", frontend.protocol, SERVICE.set());
        content.chains.insert(chain, vec![format!("update @{clients} {{ {family} saddr }}"), dnat]);
        content.clients.insert(clients, affinity_s);
    }
    known.push(format!("numgen random mod {} vmap {{ {} }}", backends.len(), any.join(", ")));
    known
}

/// An address within a name, which may have no colons and at most 255 characters.
fn name_part(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("{:032x}", u128::from(address)),
    }
}
