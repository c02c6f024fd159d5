//! Exceptions for pod traffic in the tables of Docker's nftables backend, which has no `DOCKER-USER` chain. It drops what is
//! forwarded to unpublished ports, and an `accept` in another table cannot override that. Each rule's comment names the
//! node's table.
//! <https://docs.docker.com/engine/network/firewall-nftables/>

use super::firewall::Openings;
use super::kernel::{self, KernelError};
use super::marks::TO_POD;

const TABLE: &str = "docker-bridges";
/// Docker rewrites the chains of its networks whenever a container starts, but not this one, which leads to them.
const FORWARD: &str = "filter-FORWARD";
/// Drops traffic that is routed to a container, in the networks that a Docker before 28 created.
const RAW: &str = "raw-PREROUTING";
/// How much of the table's name is in a comment, which may have 128 bytes.
const OWNER_LIMIT_BYTES: usize = 80;

/// A label for the comment, and the match to accept. Versions of `nft` list a match differently, so the label identifies it.
type Rule = (String, String);

fn wanted(openings: &Openings, family: &str, chain: &str) -> Vec<Rule> {
    let cidrs = openings.pod_cidrs.iter().filter(|cidr| cidr.addr().is_ipv6() == (family == "ip6"));
    match chain {
        FORWARD => vec![("pods".to_owned(), TO_POD.test("=="))],
        _ => cidrs.map(|cidr| (cidr.to_string(), format!("{family} daddr {cidr}"))).collect(),
    }
}

/// The script that turns the rules of `owner` in the listing of `chain` into `wanted`.
fn plan(chain: &str, listing: &str, owner: &str, wanted: &[Rule]) -> String {
    let comment = format!("comment \"{owner:.OWNER_LIMIT_BYTES$} ");
    let own = listing.lines().filter_map(|line| line.split_once(&comment)?.1.split_once("\" # handle "));
    let present: Vec<(&str, &str)> = own.collect();
    let missing = wanted.iter().filter(|(label, _)| present.iter().all(|(known, _)| known != label));
    let stale = present.iter().filter(|(known, _)| wanted.iter().all(|(label, _)| known != label));
    let insertions = missing.map(|(label, rule)| format!("insert rule {chain} {rule} accept {comment}{label}\"\n"));
    insertions.chain(stale.map(|(_, handle)| format!("delete rule {chain} handle {handle}\n"))).collect()
}

/// Reconciles the rules of `owner` with `openings`; `None` removes them all. Does nothing with the iptables backend.
pub async fn apply(owner: &str, openings: Option<&Openings>) -> Result<(), KernelError> {
    let has_ipv6 = openings.is_none_or(|openings| openings.pod_cidrs.iter().any(|cidr| cidr.addr().is_ipv6()));
    for family in ["ip"].into_iter().chain(has_ipv6.then_some("ip6")) {
        for chain in [FORWARD, RAW] {
            let listing = kernel::list("nft", &["--handle", "list", "chain", family, TABLE, chain]).await?;
            if listing.is_empty() {
                return Ok(());
            }
            let wanted = openings.map(|openings| wanted(openings, family, chain)).unwrap_or_default();
            let script = plan(&format!("{family} {TABLE} {chain}"), &listing, owner, &wanted);
            if !script.is_empty() {
                kernel::nft(&script).await?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_owners_rules_change() {
        let listing = "table ip docker-bridges {
            chain filter-FORWARD { # handle 1
                ct mark 0x4b000000/8 accept comment \"kubus-a-n1 pods\" # handle 7
                oifname vmap @filter-forward-in-jumps # handle 2
            }
        }";
        let rules = wanted(&Openings::default(), "ip", FORWARD);
        assert_eq!(plan("c", listing, "kubus-a-n1", &rules), "");
        assert_eq!(plan("c", listing, "kubus-a-n1", &[]), "delete rule c handle 7\n");
        let inserted = "insert rule c ct mark and 0xff000000 == 0x4b000000 accept comment \"kubus-a-n pods\"\n";
        assert_eq!(plan("c", listing, "kubus-a-n", &rules), inserted);
    }
}
