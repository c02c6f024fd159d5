//! A range of a load balancer pool, in MetalLB's notation: a CIDR, or the first and the last address.

use ipnet::{IpAddrRange, IpNet, Ipv4AddrRange, Ipv6AddrRange};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

/// Consecutive addresses of one IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange {
    first: IpAddr,
    last: IpAddr,
    /// Set if it was written as a CIDR, which it is then printed as.
    cidr: Option<IpNet>,
}

/// Why a text is no [`AddressRange`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// It is in neither notation.
    #[error("expected a CIDR such as 192.0.2.64/28, or a range such as 192.0.2.200-192.0.2.250")]
    Syntax,
    /// One end is IPv4 and the other IPv6.
    #[error("the first and the last address are of different IP families")]
    Families,
    /// Its ends are swapped.
    #[error("the first address is after the last")]
    Order,
}

impl AddressRange {
    /// Its lowest address.
    pub fn first(&self) -> IpAddr {
        self.first
    }

    /// Its highest address.
    pub fn last(&self) -> IpAddr {
        self.last
    }

    /// Whether it includes `address`. Every IPv4 address sorts before every IPv6 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// Whether the two have an address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// All its addresses in order, with a CIDR's first and last.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let range: Option<IpAddrRange> = match (self.first, self.last) {
            (IpAddr::V4(first), IpAddr::V4(last)) => Some(Ipv4AddrRange::new(first, last).into()),
            (IpAddr::V6(first), IpAddr::V6(last)) => Some(Ipv6AddrRange::new(first, last).into()),
            _ => None,
        };
        range.into_iter().flatten()
    }
}

impl From<IpNet> for AddressRange {
    fn from(cidr: IpNet) -> Self {
        Self { first: cidr.network(), last: cidr.broadcast(), cidr: Some(cidr) }
    }
}

impl FromStr for AddressRange {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let Some((first, last)) = text.split_once('-') else {
            return text.trim().parse::<IpNet>().map(Self::from).map_err(|_| RangeError::Syntax);
        };
        let address = |text: &str| text.trim().parse::<IpAddr>().map_err(|_| RangeError::Syntax);
        let first = address(first)?;
        let last = address(last)?;
        if first.is_ipv4() != last.is_ipv4() {
            return Err(RangeError::Families);
        }
        if first > last {
            return Err(RangeError::Order);
        }
        Ok(Self { first, last, cidr: None })
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cidr {
            Some(cidr) => cidr.fmt(formatter),
            None => write!(formatter, "{}-{}", self.first, self.last),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_notations_include_their_first_and_last_address() {
        for (text, printed, count) in [
            ("192.0.2.200/30", "192.0.2.200/30", 4),
            ("192.0.2.250 - 192.0.3.4", "192.0.2.250-192.0.3.4", 11),
            ("2001:db8::1-2001:db8::1", "2001:db8::1-2001:db8::1", 1),
        ] {
            let range: AddressRange = text.parse().expect(text);
            assert_eq!((range.to_string().as_str(), range.addresses().count()), (printed, count));
            assert!(range.addresses().all(|address| range.contains(address)));
        }
    }

    #[test]
    fn malformed_ranges_are_refused() {
        for (text, error) in [
            ("192.0.2.1", RangeError::Syntax),
            ("192.0.2.200-250", RangeError::Syntax),
            ("192.0.2.1-2001:db8::1", RangeError::Families),
            ("192.0.2.9-192.0.2.1", RangeError::Order),
        ] {
            assert_eq!(text.parse::<AddressRange>(), Err(error), "{text}");
        }
    }
}
