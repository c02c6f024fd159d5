//! The machine that Kubus runs on: its commands, its network interfaces and its Docker daemon.

mod arp;
mod docker_context;
mod facts;
mod netlink;
mod subprocess;

/// For Kubus' other crates; not API.
#[doc(hidden)]
pub mod internal {
    pub mod arp {
        pub use crate::arp::{Interface, Mac, Packet, format_mac};
    }

    pub mod docker {
        pub use crate::docker_context::{ContextError, context_socket, default_socket};
    }

    pub mod facts {
        pub use crate::facts::{BRIDGE_NETFILTER, can_manage_network, docker_socket, find_tool, has_capability};
    }

    pub mod netlink {
        pub use crate::netlink::{HEADER_BYTES, attribute, attributes, next_message, request};
    }

    pub mod subprocess {
        pub use crate::subprocess::{Group, QUERY_TIMEOUT, output, run, run_with_input, wait};
    }
}
