//! The text of the rules annotation. An object's annotations may have 256 KiB, and a peer takes 38 bytes as JSON, so large
//! rules are packed to about 3 bytes a peer.

use super::Rules;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer};

/// Larger JSON is packed. It leaves some space for other annotations.
const JSON_BYTES: usize = 240 << 10;
/// The start of packed rules.
const PACKED: &str = "packed:";
/// Added to the prefix length of an IPv6 CIDR.
const IPV6: u8 = 33;

impl Rules {
    /// The annotation's text: JSON, in which each list of peers is packed into one `cidr` if the text would be too large.
    pub fn to_annotation(&self) -> String {
        let json = serde_json::json!(self).to_string();
        if json.len() <= JSON_BYTES {
            return json;
        }
        let mut packed = self.clone();
        for peers in packed.peer_lists() {
            let cidrs = peers.iter().filter_map(|peer| peer.ip_block.as_ref()?.cidr.parse().ok());
            *peers = vec![peer(pack(cidrs))];
        }
        format!("{PACKED}{}", serde_json::json!(packed))
    }

    /// Reverses [`Rules::to_annotation`].
    pub fn from_annotation(text: &str) -> Option<Self> {
        let Some(json) = text.strip_prefix(PACKED) else { return serde_json::from_str(text).ok() };
        let mut rules: Self = serde_json::from_str(json).ok()?;
        for peers in rules.peer_lists() {
            // An empty list would allow all.
            let cidrs = unpack(&peers.first()?.ip_block.as_ref()?.cidr).filter(|cidrs| !cidrs.is_empty())?;
            *peers = cidrs.iter().map(|cidr| peer(cidr.to_string())).collect();
        }
        Some(rules)
    }

    fn peer_lists(&mut self) -> impl Iterator<Item = &mut Vec<NetworkPolicyPeer>> {
        let sources = self.ingress.iter_mut().flat_map(|rule| &mut rule.from);
        sources.chain(self.egress.iter_mut().flat_map(|rule| &mut rule.to))
    }
}

pub(super) fn peer(cidr: String) -> NetworkPolicyPeer {
    NetworkPolicyPeer { ip_block: Some(IPBlock { cidr, except: None }), ..NetworkPolicyPeer::default() }
}

/// Each CIDR is its prefix length, then its distance from the previous one in LEB128.
fn pack(cidrs: impl Iterator<Item = IpNet>) -> String {
    let (mut out, mut previous) = (Vec::new(), 0);
    for cidr in cidrs {
        let (length, address) = match cidr {
            IpNet::V4(cidr) => (cidr.prefix_len(), cidr.addr().to_bits().into()),
            IpNet::V6(cidr) => (cidr.prefix_len() + IPV6, cidr.addr().to_bits()),
        };
        out.push(length);
        let mut distance: u128 = address.wrapping_sub(std::mem::replace(&mut previous, address));
        while distance >= 0x80 {
            out.push(distance as u8 | 0x80);
            distance >>= 7;
        }
        out.push(distance as u8);
    }
    STANDARD_NO_PAD.encode(out)
}

fn unpack(text: &str) -> Option<Vec<IpNet>> {
    let mut bytes = STANDARD_NO_PAD.decode(text).ok()?.into_iter();
    let (mut cidrs, mut address) = (Vec::new(), 0_u128);
    while let Some(length) = bytes.next() {
        for shift in (0..).step_by(7) {
            let byte = bytes.next()?;
            address = address.wrapping_add(u128::from(byte & 0x7f).checked_shl(shift)?);
            if byte < 0x80 {
                break;
            }
        }
        cidrs.push(match length.checked_sub(IPV6) {
            None => Ipv4Net::new(u32::try_from(address).ok()?.into(), length).ok()?.into(),
            Some(length) => Ipv6Net::new(address.into(), length).ok()?.into(),
        });
    }
    Some(cidrs)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyIngressRule};
    use std::net::Ipv4Addr;

    /// Every other one of the 30 pods of each of `nodes` nodes, which is the most CIDRs that they can take.
    fn rules(nodes: u32) -> Rules {
        let pods = (0..nodes).flat_map(|node| (1..=15).map(move |pod| 0x0a00_0000 + (node << 8) + 2 * pod));
        let cidrs = pods.map(|address| format!("{}/32", Ipv4Addr::from_bits(address)));
        let to = ["0.0.0.0/0", "::/0", "ffff::1/128", "10.0.0.0/8"].map(|cidr| peer(cidr.to_owned())).to_vec();
        Rules {
            ingress: vec![NetworkPolicyIngressRule { from: Some(cidrs.map(peer).collect()), ports: None }],
            egress: vec![NetworkPolicyEgressRule { to: Some(to), ports: None }, NetworkPolicyEgressRule::default()],
        }
    }

    #[test]
    fn rules_over_150_000_pods_fit_into_an_annotation() {
        for (nodes, is_json) in [(100, true), (5_000, false)] {
            let text = rules(nodes).to_annotation();
            assert!(text.len() <= JSON_BYTES, "{}", text.len());
            assert_eq!(serde_json::from_str::<Rules>(&text).is_ok(), is_json);
            assert!(Rules::from_annotation(&text) == Some(rules(nodes)));
        }
    }

    #[test]
    fn damaged_packed_rules_are_not_read() {
        let packed = |bytes: &[u8]| format!(r#"[{{"ipBlock":{{"cidr":"{}"}}}}]"#, STANDARD_NO_PAD.encode(bytes));
        for peers in
            ["[]".to_owned(), "[{}]".to_owned(), packed(&[]), packed(&[32]), packed(&[200, 1]), packed(&[0x80; 40])]
        {
            assert_eq!(
                Rules::from_annotation(&format!(r#"packed:{{"ingress":[{{"from":{peers}}}]}}"#)),
                None,
                "{peers}"
            );
        }
    }
}
