//! To which backend a connection is led: any, or the one that its client was led to before. Backends of all services stand in a
//! few maps, so that loading them takes seconds and a change of one costs the same whether there are ten services or
//! thousands. Pure.

use super::content::Content;
use super::frontend::Frontend;
use std::net::SocketAddrV4;

/// Marks packets that must come back through this node, because they came from outside.
pub const MASQUERADE_MARK: u32 = 0x4000;
/// Marks that stand for the backend with number 0, 1, … begin here, far from what people mark their packets with. Maps can be
/// asked by mark; asked by a random number itself, `nft` refuses the second rule that does so.
const BACKEND_MARK: u32 = 0x4b00_0000;

/// A way for connections to come in.
#[derive(Clone, Copy, Debug)]
pub struct EntryPoint {
    /// Begins the names of its chains.
    name: &'static str,
    /// Map that tells what becomes of a connection to a place.
    verdicts: &'static str,
    /// Map of the backends of each place, which are numbered.
    backends: &'static str,
    /// What a packet's place begins with, and the type of that.
    address: (&'static str, &'static str),
}

const ADDRESS: (&str, &str) = ("ip daddr . ", "ipv4_addr . ");

/// To addresses of services, from pods and the node itself.
pub const INSIDE: EntryPoint =
    EntryPoint { name: "inside", verdicts: "services", backends: "backends", address: ADDRESS };
/// To addresses of services, from anywhere else.
pub const OUTSIDE: EntryPoint =
    EntryPoint { name: "outside", verdicts: "external", backends: "external_backends", address: ADDRESS };
/// To ports of the node.
pub const NODE: EntryPoint =
    EntryPoint { name: "node", verdicts: "node_ports", backends: "node_backends", address: ("", "") };

impl EntryPoint {
    /// Declares the map of its backends.
    pub fn map(&self) -> String {
        let Self { backends, address: (_, kind), .. } = self;
        format!("map {backends} {{ type {kind}inet_proto . inet_service . mark : ipv4_addr . inet_service; }}")
    }

    /// Adds to `content` what leads connections to `places` (without their ports' backends: nowhere) to `backends`.
    pub fn add_backends(
        &self,
        content: &mut Content,
        frontend: &Frontend,
        backends: &[SocketAddrV4],
        keys: Vec<String>,
    ) {
        if backends.is_empty() || keys.is_empty() {
            return;
        }
        // Pods know the way back to clients in the cluster; others are answered by the node that they spoke to.
        let is_outside = self.name != INSIDE.name;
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

    /// The same for all places with so many backends, whose marks begin with `first`.
    fn any(&self, Frontend { protocol, .. }: &Frontend, first: u32, count: usize) -> Vec<String> {
        let Self { backends: map, address: (address, _), .. } = self;
        let one_of = |count: usize| {
            let mark = format!("meta mark set numgen random mod {count} offset {first:#x}");
            let key = format!("{address}meta l4proto . {protocol} dport . meta mark");
            format!("meta l4proto {protocol} {mark} dnat ip to {key} map @{map}")
        };
        // A backend may go between the look at the place and the look at the map: the first one is always there.
        vec![one_of(count), one_of(1)]
    }
}

/// Rules that lead each client to the backend that it had before.
fn affinity_rules(
    content: &mut Content,
    frontend: &Frontend,
    affinity_s: u32,
    backends: &[SocketAddrV4],
) -> Vec<String> {
    let (mut known, mut any) = (Vec::new(), Vec::new());
    for (i, backend) in backends.iter().enumerate() {
        let name = format!("{}/{}-{}", frontend.name, backend.ip(), backend.port());
        // The kernel keeps the time that a set was made with, so another time is another set.
        let (chain, clients) = (format!("backend-{name}"), format!("clients-{affinity_s}-{name}"));
        known.push(format!("ip saddr @{clients} goto {chain}"));
        any.push(format!("{i} : goto {chain}"));
        let dnat = format!("meta l4proto {} dnat ip to {backend}", frontend.protocol);
        content.chains.insert(chain, vec![format!("update @{clients} {{ ip saddr }}"), dnat]);
        content.clients.insert(clients, affinity_s);
    }
    known.push(format!("numgen random mod {} vmap {{ {} }}", backends.len(), any.join(", ")));
    known
}
