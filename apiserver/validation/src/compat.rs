//! Paths of release 0.1.0 that were moved or renamed.

#![allow(missing_docs)]

use crate::authorization::Permissions;
use crate::cel::Authorizer;
use std::sync::Arc;

pub mod root {
    pub use super::LegacyCaller;
}

/// Lets `Authorizer::new` take types of the API server, which this crate cannot name.
pub trait LegacyCaller<Access, State> {
    fn permissions(&self, access: &Arc<Access>, state: &State) -> Arc<dyn Permissions>;
}

impl Authorizer {
    #[doc(hidden)]
    pub fn new<A, S>(caller: &impl LegacyCaller<A, S>, access: &Arc<A>, state: &S) -> Self {
        Self::of(caller.permissions(access, state))
    }
}
