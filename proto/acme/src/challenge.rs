//! The pending HTTP-01 challenges. They are public, and travel in an annotation of the IngressClass `kubus`, which every
//! Ingress controller watches and no tenant can write.

use k8s_openapi::api::networking::v1::IngressClass;
use kubus_proto::ingress::OWN_CLASS;
use serde::{Deserialize, Serialize};

/// Its value is a JSON list of [`Challenge`].
pub const CHALLENGES_ANNOTATION: &str = "kubus.io/acme-challenges";

/// The response to `http://HOST/.well-known/acme-challenge/TOKEN`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// In lower case.
    pub host: String,
    /// The last segment of the path.
    pub token: String,
    /// The key authorization, or random text for the controller's own check.
    pub response: String,
}

impl Challenge {
    /// The challenges in `class`; none unless it is Kubus' own.
    pub fn published_in(class: &IngressClass) -> Vec<Self> {
        let is_built_in = class.metadata.name.as_deref() == Some(OWN_CLASS);
        let annotations = class.metadata.annotations.as_ref().filter(|_| is_built_in);
        annotations.and_then(|all| serde_json::from_str(all.get(CHALLENGES_ANNOTATION)?).ok()).unwrap_or_default()
    }
}
