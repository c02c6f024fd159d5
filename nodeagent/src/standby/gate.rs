//! The nftables table that fences pods. The kernel ends a lease, so it also ends if the agent hangs.
//!
//! A renewal first starts a timer in the kernel, and is then requested. A grant attaches a pod's address to that timer.
//! So no delay between the two, as of a paused agent, makes a lease longer.

use crate::network::{KernelError, nft};
use kubus_failover::{LEASE, Lease, RENEWAL_INTERVAL};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// A timer has run out before it is started again.
const TIMERS: usize = (LEASE.as_secs() / RENEWAL_INTERVAL.as_secs()) as usize + 1;
/// The keyword and the address type of each family.
const FAMILIES: [(&str, &str); 2] = [("ip", "ipv4_addr"), ("ip6", "ipv6_addr")];

/// What the table is to enforce.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The node's pods that need a lease.
    pub gated: BTreeMap<IpAddr, Lease>,
    /// Other nodes' pods that were failed over. A machine that was paused may not know that its lease has expired.
    pub refused: BTreeSet<IpAddr>,
}

pub struct Gate {
    table: String,
    /// When this agent started each timer.
    timers: [Option<Duration>; TIMERS],
    /// `None` after a failure, and before the first load.
    loaded: Option<Rules>,
    is_defined: bool,
}

/// By the clock, so that the next agent does not restart the timer of the newest lease.
fn timer_at(time: Duration) -> usize {
    (time.as_secs() / RENEWAL_INTERVAL.as_secs()) as usize % TIMERS
}

fn family(address: &IpAddr) -> &'static str {
    if address.is_ipv4() { "ip" } else { "ip6" }
}

impl Gate {
    pub fn new(table: String) -> Self {
        Self { table, timers: [None; TIMERS], loaded: None, is_defined: false }
    }

    /// Starts the timer of a renewal. This also repairs the table after a firewall has removed it.
    pub async fn start_timer(&mut self, rules: Rules, now: Duration) -> Result<(), KernelError> {
        let table = &self.table;
        let timer = timer_at(now);
        let seconds = LEASE.as_secs();
        let mut start = format!(
            "flush set inet {table} timer-{timer}
flush set inet {table} granted-ip-{timer}
flush set inet {table} granted-ip6-{timer}
add element inet {table} timer-{timer} {{ ipv4 timeout {seconds}s, ipv6 timeout {seconds}s }}
"
        );
        // The kernel's timers stand still while the machine is suspended, and `now` does not.
        for (other, started_at) in self.timers.iter().enumerate() {
            if other != timer && started_at.is_some_and(|time| now >= time + LEASE) {
                start += &format!("flush set inet {table} timer-{other}\n");
            }
        }
        self.timers[timer] = None;
        self.run(rules, &start).await?;
        self.timers[timer] = Some(now);
        Ok(())
    }

    /// Loads the rules if they have changed. Without any, it removes the table unless `keeps_timers`.
    pub async fn load(&mut self, rules: Rules, keeps_timers: bool) -> Result<(), KernelError> {
        if rules != Rules::default() || keeps_timers {
            return if self.loaded.as_ref() == Some(&rules) { Ok(()) } else { self.run(rules, "").await };
        }
        if self.is_defined || self.loaded.is_none() {
            *self = Self { loaded: Some(rules), ..Self::new(self.table.clone()) };
            nft(&format!("add table inet {0}\ndelete table inet {0}\n", self.table)).await?;
        }
        Ok(())
    }

    async fn run(&mut self, rules: Rules, first: &str) -> Result<(), KernelError> {
        let script = format!("{first}{}", self.elements(&rules));
        self.loaded = None;
        if !self.is_defined || nft(&script).await.is_err() {
            self.is_defined = false;
            nft(&(self.definition() + &script)).await?;
        }
        self.is_defined = true;
        self.loaded = Some(rules);
        Ok(())
    }

    /// It keeps the timers and the grants of the previous agent.
    fn definition(&self) -> String {
        let mut sets = String::new();
        let mut sources = String::new();
        let mut destinations = String::new();
        let mut refusals = String::new();
        for timer in 0..TIMERS {
            sets += &format!("  set timer-{timer} {{ type nf_proto; flags timeout; }}\n");
        }
        for (family, address_type) in FAMILIES {
            let granted = (0..TIMERS).map(|timer| format!("granted-{family}-{timer}"));
            for name in granted.chain([format!("gated-{family}"), format!("refused-{family}")]) {
                sets += &format!("  set {name} {{ type {address_type}; }}\n");
            }
            for (rules, field) in [(&mut sources, "saddr"), (&mut destinations, "daddr")] {
                for timer in 0..TIMERS {
                    *rules +=
                        &format!("    {family} {field} @granted-{family}-{timer} meta nfproto @timer-{timer} accept\n");
                }
            }
            // A client that waits on an old connection would otherwise do so for minutes.
            refusals += &format!("    {family} daddr @refused-{family} meta l4proto tcp reject with tcp reset\n");
            refusals += &format!("    {family} daddr @refused-{family} drop\n");
        }
        let table = &self.table;
        format!(
            "add table inet {table}
flush table inet {table}
table inet {table} {{
{sets}  chain leased-source {{
{sources}    drop
  }}
  chain leased-destination {{
{destinations}    drop
  }}
  chain from-pods {{
    type filter hook prerouting priority -250; policy accept;
    ip saddr @refused-ip drop
    ip6 saddr @refused-ip6 drop
    ip saddr @gated-ip jump leased-source
    ip6 saddr @gated-ip6 jump leased-source
  }}
  chain to-pods {{
    type filter hook postrouting priority 0; policy accept;
    ip daddr @gated-ip jump leased-destination
    ip6 daddr @gated-ip6 jump leased-destination
  }}
  chain refuse-forwarded {{
    type filter hook forward priority -5; policy accept;
{refusals}  }}
  chain refuse-local {{
    type filter hook output priority -5; policy accept;
{refusals}  }}
}}
"
        )
    }

    fn elements(&self, rules: &Rules) -> String {
        let table = &self.table;
        let mut script = String::new();
        for (family, _) in FAMILIES {
            script += &format!("flush set inet {table} gated-{family}\nflush set inet {table} refused-{family}\n");
        }
        for address in &rules.refused {
            script += &format!("add element inet {table} refused-{} {{ {address} }}\n", family(address));
        }
        for (address, lease) in &rules.gated {
            let family = family(address);
            script += &format!("add element inet {table} gated-{family} {{ {address} }}\n");
            for (timer, started_at) in self.timers.iter().enumerate() {
                let element = format!("element inet {table} granted-{family}-{timer} {{ {address} }}\n");
                match lease {
                    Lease::Granted(time) if *started_at == Some(*time) => script += &format!("add {element}"),
                    // Deleting an element that does not exist is an error.
                    Lease::Revoked => script += &format!("add {element}delete {element}"),
                    _ => {}
                }
            }
        }
        script
    }
}

/// The lease of a pod with two volumes.
pub fn weaker(first: Lease, second: Lease) -> Lease {
    match (first, second) {
        (Lease::Revoked, _) | (_, Lease::Revoked) => Lease::Revoked,
        (Lease::Unknown, _) | (_, Lease::Unknown) => Lease::Unknown,
        (Lease::Granted(first), Lease::Granted(second)) => Lease::Granted(first.min(second)),
        (Lease::NotNeeded, other) | (other, Lease::NotNeeded) => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_never_attaches_to_a_later_timer() {
        let requested_at = Duration::from_secs(100);
        let address = "10.0.0.2".parse().expect("an address");
        let rules = Rules { gated: [(address, Lease::Granted(requested_at))].into(), ..Rules::default() };
        let mut gate = Gate::new("t".to_owned());
        gate.timers[timer_at(requested_at)] = Some(requested_at);
        assert!(gate.elements(&rules).contains("add element inet t granted-ip-3 { 10.0.0.2 }"));
        let later = requested_at + RENEWAL_INTERVAL * TIMERS as u32;
        gate.timers[timer_at(later)] = Some(later);
        assert!(!gate.elements(&rules).contains("granted"));
    }
}
