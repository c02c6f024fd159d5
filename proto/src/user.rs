//! The user behind a request that a gateway forwards. Only gateways may act on behalf of users.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authentication/>

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// An authenticated user, the input to authorization.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// Name, such as `system:serviceaccount:default:robot`.
    pub name: String,
    /// Distinguishes successive users with the same name; may be empty.
    #[serde(default)]
    pub uid: String,
    /// Groups, `system:authenticated` or `system:unauthenticated` among them.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Additional attributes from the authenticator.
    #[serde(default)]
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The credential that the user presented to the gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Credential {
    /// None: `system:anonymous`.
    #[default]
    Anonymous,
    /// A client certificate that the gateway verified against the cluster's CA.
    Certificate {
        /// Common name of the subject.
        name: String,
        /// Organizations of the subject.
        groups: Vec<String>,
    },
    /// A bearer token. The API server verifies it, because it has the keys.
    Bearer(String),
}

/// A gateway's statement about the user behind a request. The API server rejects it from other senders.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnBehalf {
    /// The user's credential.
    pub credential: Credential,
    /// The user to impersonate, from the `Impersonate-*` headers. Requires the `impersonate` permission.
    #[serde(default)]
    pub impersonate: Option<UserInfo>,
    /// Where the user's connection came from, for audit.
    #[serde(default)]
    pub source_address: String,
}
