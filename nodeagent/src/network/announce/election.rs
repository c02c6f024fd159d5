//! Elects the node that holds one load balancer address. The holder's announcements are the only messages, so this
//! works without the control plane, and fails over when outside clients lose the holder. Pure.

use kubus_host::internal::arp::Mac;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::Instant;

const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);
/// The silence after which the holder counts as gone.
const TIMEOUT: Duration = Duration::from_millis(1_600);
/// How long the address waits for an agent that restarts. Its rules keep serving meanwhile.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// Candidates wait up to this much longer, each for its own time, so that usually only one claims the address.
const SKEW_LIMIT_MS: u32 = 400;

/// What an announcement says about its sender. Of two holders, the greater one stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Resigned,
    Restarting,
    /// It cannot reach the API, so its rules may be stale.
    Isolated,
    Connected,
}

impl Standing {
    /// The value of an unused field of an announcement.
    pub fn tag(self) -> Mac {
        [0, b'k', b'u', b'b', b'e', self as u8]
    }

    pub fn of(tag: Mac) -> Option<Self> {
        [Self::Resigned, Self::Restarting, Self::Isolated, Self::Connected].into_iter().find(|own| own.tag() == tag)
    }
}

/// One node's state for one address.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub is_holder: bool,
    /// When it announces the address next, unless another node does.
    due: Instant,
    mac: Mac,
    skew: Duration,
}

impl Candidate {
    pub fn new(address: IpAddr, mac: Mac, now: Instant) -> Self {
        let skew = crate::network::routes::metric(&format!("{address}{mac:?}")) % SKEW_LIMIT_MS;
        let skew = Duration::from_millis(skew.into());
        Self { is_holder: false, due: now + TIMEOUT + skew, mac, skew }
    }

    /// Handles another node's announcement.
    pub fn receive(&mut self, own: Standing, sender: (Standing, Mac), now: Instant) {
        if self.is_holder && (own, self.mac) > sender {
            // Clients have just been sent to the other node.
            self.due = now;
            return;
        }
        self.is_holder = false;
        self.due = match sender.0 {
            Standing::Restarting => now + RESTART_TIMEOUT + self.skew,
            other if other < own => self.due.min(now + self.skew),
            _ => now + TIMEOUT + self.skew,
        };
    }

    /// Returns whether to announce the address now.
    pub fn tick(&mut self, now: Instant) -> bool {
        let is_due = self.due <= now;
        if is_due {
            (self.is_holder, self.due) = (true, now + ANNOUNCE_INTERVAL);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng, SeedableRng};

    /// Runs the nodes that have a standing, and returns the holders among them.
    fn run(nodes: &mut [(Candidate, Option<Standing>)], now: &mut Instant, milliseconds: u32) -> Vec<usize> {
        for _ in 0..milliseconds / 100 {
            *now += Duration::from_millis(100);
            let ticked = nodes
                .iter_mut()
                .filter_map(|(own, standing)| standing.filter(|_| own.tick(*now)).map(|standing| (standing, own.mac)));
            for sender in ticked.collect::<Vec<_>>() {
                for (own, standing) in nodes.iter_mut().filter(|(own, _)| own.mac != sender.1) {
                    standing.inspect(|standing| own.receive(*standing, sender, *now));
                }
            }
        }
        (0..nodes.len()).filter(|index| nodes[*index].0.is_holder && nodes[*index].1.is_some()).collect()
    }

    #[test]
    fn one_node_holds_the_address_and_only_a_failure_moves_it() {
        for seed in 0..200 {
            let (mut rng, mut now) = (rand::rngs::StdRng::seed_from_u64(seed), Instant::now());
            let address = IpAddr::V4(rng.random::<u32>().into());
            let mut nodes = [(); 4].map(|()| (Candidate::new(address, rng.random(), now), Some(Standing::Connected)));
            let [first] = run(&mut nodes, &mut now, 2_500)[..] else { panic!("seed {seed}") };
            nodes[first].1 = None;
            let [second] = run(&mut nodes, &mut now, 2_500)[..] else { panic!("seed {seed}") };
            nodes.iter_mut().filter(|node| node.1.is_some()).for_each(|node| node.1 = Some(Standing::Isolated));
            assert_eq!(run(&mut nodes, &mut now, 20_000), [second], "seed {seed}: the control plane is down");
            nodes[first] = (Candidate::new(address, nodes[first].0.mac, now), Some(Standing::Connected));
            assert_eq!(run(&mut nodes, &mut now, 2_500), [first], "seed {seed}: only one node reaches the API");
        }
    }
}
