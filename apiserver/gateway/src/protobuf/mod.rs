//! Decodes protobuf request bodies and encodes responses. Typed clients, including kubectl 1.32 and later, send
//! protobuf without a fallback.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#alternate-representation-of-resources>

mod encode;
pub(crate) mod response;

pub use kubus_proto::protobuf::{ProtobufError, decode};
