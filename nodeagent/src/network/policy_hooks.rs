//! The chains that send pods' traffic to their NetworkPolicy chains, in either IP family. Pure.

use super::family::Family;

/// Accepts neighbor discovery between pods on one bridge. It passes through the table but belongs to no connection.
pub const NEIGHBOR_DISCOVERY: &str = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept";

/// The chains `leave` and `arrive`.
pub fn chains(family: Family) -> String {
    let exempt = match family {
        Family::Ipv4 => String::new(),
        Family::Ipv6 => format!("    {NEIGHBOR_DISCOVERY}\n"),
    };
    let chain = |name: &str, priority: i32, lookup: &str| {
        format!(
            "  chain {name} {{
    type filter hook forward priority {priority}; policy accept;
    ct state established,related accept
{exempt}    {family} saddr . {family} daddr @selves accept
    {family} {lookup}
  }}
"
        )
    };
    chain("leave", -4, "saddr vmap @leaving") + &chain("arrive", -3, "daddr vmap @arriving")
}
