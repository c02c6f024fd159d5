//! Types and rules shared by all Kubus components: kinds, wire messages, NATS subjects, selectors, quantities and
//! errors. No I/O.

mod address_range;
pub mod atomic;
pub mod binding;
pub mod chunk;
pub mod clock;
pub mod codec;
mod collect;
mod compat;
pub mod convert;
pub mod credentials;
mod cron;
pub mod decoded_size;
pub mod defaulting;
pub mod duration;
pub mod endpoints;
pub mod event;
pub mod format;
pub mod gateway_api;
pub mod go_format;
pub mod go_types;
pub mod heartbeat;
pub mod history;
pub mod host_port;
pub mod ingress;
pub mod ingress_annotations;
mod ingress_conflicts;
pub mod join;
mod json;
pub mod jsonpath;
pub mod kinds;
pub mod list_cache;
mod local_data;
mod local_snapshots;
pub mod merge_keys;
pub mod msgpack;
pub mod names;
pub mod network;
pub mod network_policy;
pub mod node_affinity;
mod node_labels;
mod parts;
pub mod path;
mod path_segments;
mod pod;
pub mod pod_defaults;
pub mod pod_references;
pub mod pod_resources;
pub mod policy_rule;
mod protobuf;
pub mod proxy;
pub mod quantity;
pub mod request;
pub mod rng;
pub mod selector;
pub mod server_status;
mod sized_volumes;
mod sort;
pub mod static_pod;
pub mod status;
pub mod storage;
pub mod stream;
pub mod subject;
pub mod table;
mod time;
mod time_span;
pub mod toleration;
pub mod typed;
pub mod unsupported;
pub mod usage;
pub mod user;

pub use kinds::{KIND_TABLE, KindRow, Verb};
pub use request::{ApiRequest, ApiResponse};
pub use status::{ApiError, Reason};

/// For Kubus' own crates; not part of the API.
#[doc(hidden)]
pub mod internal {
    /// The query parameters with a watch's selectors. The response has an object that leaves them in its previous state.
    pub mod departures {
        pub const LABELS_PARAMETER: &str = "departureLabels";
        pub const FIELDS_PARAMETER: &str = "departureFields";
    }
    /// What the Ingress controller shares with `kubus why` and `kubus upgrade`.
    pub mod ingress {
        pub use crate::ingress_annotations::foreign::{foreign_access_control, foreign_https_only};
        pub use crate::ingress_conflicts::*;
    }
    pub mod address_range {
        pub use crate::address_range::{AddressRange, RangeError};
    }
    pub mod credentials {
        /// The ConfigMap in `kube-system` that holds the registry of keys.
        pub const REGISTRY: &str = "kubus-credentials";
    }
    pub mod cron {
        pub use crate::cron::*;
    }
    pub mod json {
        pub use crate::json::*;
    }
    pub use crate::network_policy::ingress_pods::ingress_pods;
    pub mod policy_snapshot {
        pub use crate::network_policy::snapshot::*;
    }
    pub mod protobuf {
        pub use crate::protobuf::{MAGIC, ProtobufError, decode};
    }
    pub mod pod {
        pub use crate::pod::*;
    }
    pub use crate::typed::decoder::{Error as DecodeError, Source, Token, Wanted, decode_from};
    pub mod collect {
        pub use crate::collect::CollectByInsert;
    }
    pub mod decoding {
        pub use crate::typed::msgpack::{Reader, from_slice};
    }
    pub mod local_data {
        pub use crate::local_data::*;
    }
    pub mod local_snapshots {
        pub use crate::local_snapshots::*;
    }
    pub mod node_features {
        /// In a Node's `status.declaredFeatures`: its agent resizes pod-level resources.
        pub const POD_LEVEL_RESIZE: &str = "InPlacePodLevelResourcesVerticalScaling";
    }
    pub mod node_labels {
        pub use crate::node_labels::is_reserved;
    }
    pub mod parts {
        pub use crate::parts::*;
    }
    pub mod path {
        pub use crate::path_segments::{Segments, decoded};
    }
    pub mod sized_volumes {
        pub use crate::sized_volumes::*;
    }
    pub mod sort {
        pub use crate::sort::SharedSort;
    }
    pub mod time {
        pub use crate::time::timestamp;
    }
    pub mod time_span {
        pub use crate::time_span::*;
    }

    /// The annotation of an object that runs in a federation's members instead of here. It names the placement policy.
    pub const PLACEMENT: &str = "federation.kubus.io/placement";
    /// The user agent of a hub's controller. It has the administrator's identity, but its changes are no user's.
    pub const FEDERATION_CONTROLLER: &str = "kubus-federation/controller";
    /// The ending of the name of the Service that serves a ServiceImport, and so `clusterset.local`.
    pub const IMPORTED_SUFFIX: &str = "-clusterset";
    /// The condition of a Service whose address is from Kubus' own pool. Nodes announce no other address.
    pub const POOL_CONDITION: &str = "kubus.io/PoolAddress";
    /// The label of a worker that runs an Ingress controller. A node cannot set it itself.
    pub const INGRESS_ROLE: &str = "node-role.kubernetes.io/ingress";
    /// A node with that label posts a token of its own here, and gets one for its Ingress controller.
    pub const INGRESS_TOKEN_PATH: &str = "/kubus/renew/ingress";
    /// The group ID of Ingress controllers, by which a node recognizes their connections to pods.
    pub const INGRESS_GROUP: u32 = 65_075;

    /// The source address of those connections: the last one of the node's pod CIDR, which no pod has.
    pub fn ingress_source(pod_cidr: ipnet::Ipv4Net) -> std::net::Ipv4Addr {
        pod_cidr.broadcast()
    }

    /// The annotation of `kube-system` that applies egress policies to cluster DNS, and its value. Clusters of earlier
    /// releases lack it, and their policies may rely on DNS being exempt.
    pub const DNS_EGRESS: (&str, &str) = ("network.kubus.io/dns-egress", "enforced");
    /// The extra attribute of a user with the key id of their client certificate, which shows whether it is revoked.
    pub const CERTIFICATE_KEY: &str = "kubus.io/certificate-key";
}

/// What `version` and nodes report: the Kubernetes API level and Kubus' own version.
pub const VERSION: &str = concat!("v1.36.0+kubus.", env!("CARGO_PKG_VERSION"));

#[doc(hidden)]
pub use compat::root::*;
