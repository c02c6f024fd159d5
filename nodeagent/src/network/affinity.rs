//! Carries session affinity over from the old nftables table to its replacement, so that clients keep their backends
//! when the agent restarts.

use super::kernel;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::net::Ipv4Addr;

/// The script that copies the clients of the current table into `sets` of the new one.
pub async fn carry_over(table: &str, sets: &BTreeSet<&str>) -> String {
    if sets.is_empty() {
        return String::new();
    }
    // A missing table has no clients.
    let listed = kernel::output("nft", &["list", "table", "ip", table]).await.unwrap_or_default();
    script(table, sets, &listed)
}

/// Builds that script from the output of `nft list`. Each client's timeout restarts, as it does with every connection.
fn script(table: &str, sets: &BTreeSet<&str>, listed: &str) -> String {
    let mut script = String::new();
    for part in listed.split("\n\tset ").skip(1) {
        let Some((name, rest)) = part.split_once(" {") else { continue };
        let own = rest.split("\n\t}").next().unwrap_or_default();
        let Some((_, elements)) = own.split_once("elements = {").filter(|_| sets.contains(name)) else { continue };
        // Each address is followed by its expiry.
        let addresses = elements.split(',').filter_map(|element| element.split_whitespace().next());
        let addresses: Vec<&str> = addresses.filter(|word| word.parse::<Ipv4Addr>().is_ok()).collect();
        if !addresses.is_empty() {
            writeln!(script, "add element ip {table} {name} {{ {} }}", addresses.join(", ")).unwrap_or_default();
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_taken_over_where_their_backends_are_still_there() {
        let set = |name: &str, elements: &str| {
            format!(
                "\tset {name} {{\n\t\ttype ipv4_addr\n\t\tsize 65536\n\t\tflags dynamic,timeout\n{elements}\t}}\n\n"
            )
        };
        let three = "\t\telements = { 10.0.0.1 expires 59s12ms, 10.0.0.2 timeout 2m expires 3s,\n\
                     \t\t\t     10.0.0.3 expires 1s }\n";
        let sets = [
            set("pods", "\t\telements = { 10.0.0.7 }\n"),
            set("clients-a", three),
            set("clients-b", ""),
            set("clients-gone", three),
        ];
        let map = "\tmap services {\n\t\telements = { 10.96.0.7 . tcp . 80 : goto x }\n\t}\n";
        let listed = format!("table ip t {{\n{}{map}}}\n", sets.concat());
        let wanted = ["clients-a", "clients-b", "clients-new"].into();
        let expected = "add element ip t clients-a { 10.0.0.1, 10.0.0.2, 10.0.0.3 }\n";
        assert_eq!(script("t", &wanted, &listed), expected);
        assert_eq!(script("t", &wanted, ""), "");
    }
}
