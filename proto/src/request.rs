//! API requests and responses on the bus: Kubernetes REST semantics in MessagePack.

use crate::codec::{self, CodecError};
use crate::user::OnBehalf;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// HTTP method of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Method {
    /// get, list, watch
    Get,
    /// create
    Post,
    /// update
    Put,
    /// patch
    Patch,
    /// delete, deletecollection
    Delete,
}

impl Method {
    /// Whether the request changes state and must go to the leader.
    pub fn is_write(self) -> bool {
        !matches!(self, Method::Get)
    }

    /// The RBAC verb for non-resource URLs.
    pub fn verb(self) -> &'static str {
        match self {
            Method::Get => "get",
            Method::Post => "post",
            Method::Put => "put",
            Method::Patch => "patch",
            Method::Delete => "delete",
        }
    }
}

/// The timeout of one attempt, in milliseconds.
pub const ATTEMPT_TIMEOUT_MS: u64 = 1_500;
/// The timeout of a request including retries, in milliseconds.
pub const REQUEST_TIMEOUT_MS: u64 = 30_000;
/// The largest body of an HTTPS request in bytes, as in Kubernetes. It also limits the copies of a JSON patch, and the
/// sizes that CEL's cost estimate assumes. [`crate::decoded_size`] limits the memory of the decoded body.
pub const BODY_LIMIT_BYTES: usize = 3 * 1024 * 1024;
/// The largest stored object in bytes: as with Kubernetes over etcd, about 1.5 MiB.
pub const OBJECT_LIMIT_BYTES: usize = 1_536 * 1024;
/// The maximum chunk size in bytes. Larger payloads are split.
pub const CHUNK_BYTES: usize = 512 * 1024;

/// Ties a write to a Lease: the API server rejects the write if the Lease has another holder.
/// <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingToken {
    /// Name of the Lease in `kube-system`.
    pub lease: String,
    /// The expected holder identity.
    pub holder: String,
}

/// A request, published on [`crate::subject::api`]. The subject identifies the sender; the message never does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ApiRequest {
    /// The same for all retries, so that a write is applied only once.
    pub id: uuid::Uuid,
    /// The HTTP method.
    pub method: Method,
    /// Path such as `/api/v1/namespaces/default/pods/web-1/status`.
    pub path: String,
    /// Query string without `?`, percent-encoded.
    #[serde(default)]
    pub query: String,
    /// The body's media type (`application/merge-patch+json`, …). The body itself is always MessagePack.
    #[serde(default)]
    pub content_type: String,
    /// The HTTP `Accept` value (`application/json;as=Table;v=v1;g=meta.k8s.io`). Responses are still MessagePack.
    #[serde(default)]
    pub accept: String,
    /// Client's name, for field managers and audit.
    #[serde(default)]
    pub user_agent: String,
    /// Correlates the log lines of one request across processes.
    #[serde(default)]
    pub trace_id: u64,
    /// The id in the audit log; `id` is used if it is empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub audit_id: String,
    /// The user on whose behalf a gateway sends the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf: Option<OnBehalf>,
    /// The fencing token of a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holding: Option<FencingToken>,
    /// Paths of duplicate fields in the client's original body, which decoding has merged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub duplicate_fields: Vec<String>,
    /// MessagePack, empty where there is none.
    #[serde(default)]
    pub body: Bytes,
}

impl ApiRequest {
    /// A request with a fresh id and no body.
    pub fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            id: crate::rng::uuid(),
            method,
            path: path.into(),
            query: String::new(),
            content_type: String::new(),
            accept: String::new(),
            user_agent: String::new(),
            trace_id: 0,
            audit_id: String::new(),
            on_behalf: None,
            holding: None,
            duplicate_fields: Vec::new(),
            body: Bytes::new(),
        }
    }

    /// Decodes a request without copying its body out of `message`.
    pub fn decode(message: &Bytes) -> Result<Self, CodecError> {
        #[derive(Deserialize)]
        struct Borrowed<'a> {
            id: uuid::Uuid,
            method: Method,
            path: String,
            #[serde(default)]
            query: String,
            #[serde(default)]
            content_type: String,
            #[serde(default)]
            accept: String,
            #[serde(default)]
            user_agent: String,
            #[serde(default)]
            trace_id: u64,
            #[serde(default)]
            audit_id: String,
            #[serde(default)]
            on_behalf: Option<OnBehalf>,
            #[serde(default)]
            holding: Option<FencingToken>,
            #[serde(default)]
            duplicate_fields: Vec<String>,
            #[serde(borrow, default, with = "serde_bytes")]
            body: &'a [u8],
        }
        let read: Borrowed = codec::decode_borrowed(message)?;
        Ok(Self {
            id: read.id,
            method: read.method,
            path: read.path,
            query: read.query,
            content_type: read.content_type,
            accept: read.accept,
            user_agent: read.user_agent,
            trace_id: read.trace_id,
            audit_id: read.audit_id,
            on_behalf: read.on_behalf,
            holding: read.holding,
            duplicate_fields: read.duplicate_fields,
            body: message.slice_ref(read.body),
        })
    }
}

/// A response: an object, a list, a Table, a [`crate::event::Changes`] or a `Status`, in MessagePack.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ApiResponse {
    /// HTTP status code.
    pub code: u16,
    /// Texts for `Warning:` headers.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The body's media type if it is not MessagePack, such as protobuf for OpenAPI; otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    /// MessagePack, unless `content_type` says otherwise. A large body comes in several messages, see [`Chunk`].
    pub body: Bytes,
}

impl ApiResponse {
    /// Decodes a response without copying its body out of `payload`.
    pub fn decode(payload: &Bytes) -> Result<Self, CodecError> {
        #[derive(Deserialize)]
        struct Borrowed<'a> {
            code: u16,
            #[serde(default)]
            warnings: Vec<String>,
            #[serde(default)]
            content_type: String,
            #[serde(borrow, with = "serde_bytes")]
            body: &'a [u8],
        }
        let read: Borrowed = codec::decode_borrowed(payload)?;
        Ok(Self {
            code: read.code,
            warnings: read.warnings,
            content_type: read.content_type,
            body: payload.slice_ref(read.body),
        })
    }
}

/// One part of a response or other large payload.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// Its index, from 0.
    pub index: u32,
    /// The total number of chunks.
    pub count: u32,
    /// This part of the payload.
    pub data: Bytes,
}
