//! The chains that send pods' traffic to their NetworkPolicy chains, in either IP family. Pure.

/// The chains `leave` and `arrive` of a family (`ip` or `ip6`). The rules `exempt` accept what no policy restricts.
pub fn chains(family: &str, exempt: &[&str]) -> String {
    let exempt: String = exempt.iter().flat_map(|&rule| ["    ", rule, "\n"]).collect();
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
