//! AcmeChallengeSet: the pending HTTP-01 challenges. They are public. Every Ingress controller watches them, and no user
//! can write them.

use crate::{ClusterResourceScope, Kind, Object};
use serde::{Deserialize, Serialize};

/// The name of the only set that is served.
pub const CHALLENGE_SET: &str = "kubus";

/// The challenges of all namespaces.
pub type AcmeChallengeSet = Object<AcmeChallengeSetSpec>;

/// There is nothing to configure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeChallengeSetSpec {}

impl Kind for AcmeChallengeSetSpec {
    const KIND: &'static str = "AcmeChallengeSet";
    const PLURAL: &'static str = "acmechallengesets";
    type Scope = ClusterResourceScope;
    type Status = Challenges;
}

/// The status of a set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Challenges {
    /// Those of the running checks and orders.
    pub challenges: Vec<Challenge>,
}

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
