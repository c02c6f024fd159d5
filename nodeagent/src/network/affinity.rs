//! Carries session affinity over from the old nftables table to its replacement, so that clients keep their backends
//! when the agent restarts.

use super::family::Family;
use super::listing::Listing;
use std::collections::BTreeSet;
use std::fmt::Write;

/// The script that copies the clients of the current table into `sets` of the new one.
pub async fn carry_over(family: Family, table: &str, sets: &BTreeSet<&str>) -> String {
    if sets.is_empty() {
        return String::new();
    }
    // A missing table has no clients.
    let listed = Listing::read_or_empty(&["list", "table", &family.to_string(), table]).await;
    script(family, table, sets, &listed)
}

/// Builds that script from the output of `nft list`. Each client's timeout restarts, as it does with every connection.
fn script(family: Family, table: &str, sets: &BTreeSet<&str>, listed: &Listing) -> String {
    let mut script = String::new();
    for set in listed.sets().filter(|set| sets.contains(set.name.as_str())) {
        let name = &set.name;
        let addresses: Vec<String> = set.addresses().map(|address| address.to_string()).collect();
        if !addresses.is_empty() {
            writeln!(script, "add element {family} {table} {name} {{ {} }}", addresses.join(", ")).unwrap_or_default();
        }
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn clients_are_taken_over_where_their_backends_are_still_there() {
        let three = json!([
            {"elem": {"val": "10.0.0.1", "expires": 59}},
            {"elem": {"val": "10.0.0.2", "timeout": 120, "expires": 3}},
            "10.0.0.3",
        ]);
        let listed = json!({"nftables": [
            {"metainfo": {"json_schema_version": 1}},
            {"table": {"family": "ip", "name": "t"}},
            {"set": {"table": "t", "name": "pods", "elem": ["10.0.0.7"]}},
            {"set": {"table": "t", "name": "clients-a", "elem": three}},
            {"set": {"table": "t", "name": "clients-b"}},
            {"set": {"table": "t", "name": "clients-gone", "elem": three}},
            {"map": {"table": "t", "name": "services"}},
        ]});
        let listed: Listing = serde_json::from_value(listed).expect("a listing");
        let wanted = ["clients-a", "clients-b", "clients-new"].into();
        let expected = "add element ip t clients-a { 10.0.0.1, 10.0.0.2, 10.0.0.3 }\n";
        assert_eq!(script(Family::Ipv4, "t", &wanted, &listed), expected);
        assert_eq!(script(Family::Ipv4, "t", &wanted, &Listing::default()), "");
    }
}
