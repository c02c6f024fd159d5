//! The VXLAN interface for pod traffic that crosses routers. Each route names its remote host, so the interface has no
//! peers to maintain. Agents on one host share it.
//! <https://www.kernel.org/doc/html/latest/networking/vxlan.html>

use super::host::has_device;
use super::kernel::{self, KernelError};
use super::{route_listing, routes};
use std::net::Ipv4Addr;

/// Its name.
pub const DEVICE: &str = "kubus-vxlan";
/// The UDP port of VXLAN-GPE, which has no inner Ethernet header.
pub const PORT: u16 = 4790;

/// Creates the interface if it is missing. The host's own traffic through it uses `address`, to which remote pods have
/// a route.
pub async fn open(address: Ipv4Addr, mtu: u32) -> Result<(), KernelError> {
    if !has_device(DEVICE) {
        let script = format!("link add {DEVICE} type vxlan external gpe dstport {PORT}\n");
        if let Err(error) = kernel::run("ip", &["-batch", "-"], &script).await
            && !has_device(DEVICE)
        {
            return Err(error);
        }
    }
    let script = format!("link set {DEVICE} mtu {mtu} up\naddress replace {address}/32 dev {DEVICE}\n");
    kernel::run("ip", &["-batch", "-"], &script).await
}

/// Removes the interface once no agent has a route through it.
pub async fn close_unused() -> Result<(), KernelError> {
    if !has_device(DEVICE) || !route_listing::read(&["dev", DEVICE, "proto", routes::PROTOCOL]).await?.is_empty() {
        return Ok(());
    }
    kernel::run("ip", &["link", "delete", DEVICE], "").await
}
