//! The network baseline: two namespaces connected by a veth pair.

use kubus_tests::testbed::command::run;
use std::net::Ipv4Addr;
use std::path::PathBuf;

/// Two connected network namespaces, deleted on drop.
pub struct VethPair {
    names: [String; 2],
}

impl VethPair {
    /// The address in the second namespace.
    pub const FAR: Ipv4Addr = Ipv4Addr::new(198, 18, 75, 2);

    /// Creates the namespaces and the veth pair.
    pub fn new() -> anyhow::Result<Self> {
        let id = std::process::id();
        let veth = Self { names: [format!("kubus-bench-{id}-a"), format!("kubus-bench-{id}-b")] };
        let [near, far] = &veth.names;
        for name in &veth.names {
            run(&format!("ip netns add {name}"))?;
        }
        run(&format!("ip -n {near} link add eth0 type veth peer name eth0 netns {far}"))?;
        for (name, address) in [(near, Ipv4Addr::new(198, 18, 75, 1)), (far, Self::FAR)] {
            run(&format!("ip -n {name} addr add {address}/24 dev eth0"))?;
            run(&format!("ip -n {name} link set eth0 up"))?;
        }
        Ok(veth)
    }

    /// The paths of both namespaces.
    pub fn ends(&self) -> [PathBuf; 2] {
        self.names.each_ref().map(|name| PathBuf::from(format!("/run/netns/{name}")))
    }
}

impl Drop for VethPair {
    fn drop(&mut self) {
        for name in &self.names {
            if let Err(error) = run(&format!("ip netns del {name}")) {
                eprintln!("{error:#}");
            }
        }
    }
}
