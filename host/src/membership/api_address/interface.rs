//! Adds a virtual IP to the host's interface, and tells the neighbours.
//!
//! The holder extends the address's lifetime every second, so it uses netlink instead of starting `ip` each time.

use anyhow::Context;
use kubus_os::arp::{Interface, Packet};
use kubus_os::netlink::{self, acknowledged_request, attribute};
use nix::libc;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use tokio::sync::Mutex;

/// The kernel handles a request under a lock that other programs can hold for seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Held until the kernel has responded, so that a cancelled [`hold`] cannot add the address after its [`release`].
static REQUEST_ORDER: Mutex<()> = Mutex::const_new(());

/// The interface that has the host's address.
pub fn of(address: IpAddr) -> anyhow::Result<Interface> {
    let found = Interface::all()?.into_iter().find(|interface| interface.address.addr() == address);
    found.with_context(|| format!("no Ethernet interface has the IPv4 address {address}"))
}

/// Adds the address or extends its lifetime. As a deprecated /32, it is never the source of the host's connections.
pub async fn hold(interface: &Interface, address: Ipv4Addr, lifetime: Duration) -> anyhow::Result<()> {
    let request = hold_request(interface.index().try_into()?, address, lifetime.as_secs().try_into()?);
    execute(request).await.with_context(|| format!("cannot add {address}"))
}

pub async fn release(interface: &Interface, address: Ipv4Addr) -> anyhow::Result<()> {
    let request = acknowledged_request(libc::RTM_DELADDR, 0, &address_fields(interface.index().try_into()?, address));
    execute(request).await.with_context(|| format!("cannot remove {address}"))
}

fn hold_request(interface_index: u32, address: Ipv4Addr, valid_seconds: u32) -> Vec<u8> {
    // An `ifa_cacheinfo`: the preferred and the valid lifetime, and two times that only the kernel sets.
    let lifetimes = [0, valid_seconds, 0, 0].map(u32::to_ne_bytes).concat();
    let content = [address_fields(interface_index, address), attribute(libc::IFA_CACHEINFO, &lifetimes)].concat();
    acknowledged_request(libc::RTM_NEWADDR, libc::NLM_F_CREATE | libc::NLM_F_REPLACE, &content)
}

/// An `ifaddrmsg` for a global /32, and the address.
fn address_fields(interface_index: u32, address: Ipv4Addr) -> Vec<u8> {
    let mut fields = vec![libc::AF_INET as u8, 32, 0, libc::RT_SCOPE_UNIVERSE];
    fields.extend(interface_index.to_ne_bytes());
    fields.extend(attribute(libc::IFA_LOCAL, &address.octets()));
    fields.extend(attribute(libc::IFA_ADDRESS, &address.octets()));
    fields
}

async fn execute(request: Vec<u8>) -> anyhow::Result<()> {
    let response = async {
        let turn = REQUEST_ORDER.lock().await;
        let exchange = move || {
            let _turn = turn;
            netlink::exchange(SockProtocol::NetlinkRoute, &request).map(drop)
        };
        tokio::task::spawn_blocking(exchange).await
    };
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, response).await.context("the kernel has not responded")???)
}

/// Broadcasts an ARP announcement, which updates the neighbours' caches.
pub fn announce(interface: &Interface, address: Ipv4Addr) -> anyhow::Result<()> {
    let socket = socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None)?;
    let packet = Packet { is_request: true, sender: (interface.mac, address), target: ([0; 6], address) };
    Ok(interface.send(&socket, &packet.frame())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn request_matches_that_of_iproute2() {
        // `ip address replace 10.1.1.1/32 dev d0 valid_lft 3 preferred_lft 0`, with the sequence number 0.
        let header = [60, 0, 0, 0, 0x14, 0, 5, 5, 0, 0, 0, 0, 0, 0, 0, 0];
        let address = [2, 32, 0, 0, 3, 0, 0, 0, 8, 0, 2, 0, 10, 1, 1, 1, 8, 0, 1, 0, 10, 1, 1, 1];
        let lifetimes = [20, 0, 6, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(hold_request(3, Ipv4Addr::new(10, 1, 1, 1), 3), [&header[..], &address, &lifetimes].concat());
    }

    #[tokio::test]
    async fn refusal_of_the_kernel_is_an_error() {
        let missing_interface = i32::MAX.cast_unsigned();
        let error = execute(hold_request(missing_interface, Ipv4Addr::new(192, 0, 2, 1), 3)).await.expect_err("fails");
        let number = error.downcast_ref::<io::Error>().and_then(io::Error::raw_os_error);
        assert!(matches!(number, Some(libc::ENODEV | libc::EPERM)), "{error}");
    }
}
