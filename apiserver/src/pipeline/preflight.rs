//! Refuses a request before its body or its parameters cost anything.

use super::call::{Call, Parsed};
use super::{Api, response};
use crate::authenticate::UNAUTHENTICATED;
use crate::authorize::node_of;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason};
use kubus_storage::state::State;
use std::sync::Arc;

/// The body that a gateway sends in place of one that is expensive to parse. It is no MessagePack, so a server of any
/// release responds with 400 where it would have read the real one.
const PREFLIGHT_BODY: &[u8] = &[0xc1];

impl Api {
    /// Responds to a gateway's preflight request if the real one may follow, or has to wait. This is not audited. Any
    /// other request takes the ordinary path, which audits its refusal.
    pub(super) async fn preflight(&self, identity: &str, request: &ApiRequest) -> Option<ApiResponse> {
        if request.body != PREFLIGHT_BODY {
            return None;
        }
        let caller = Arc::new(self.authenticate(identity, request.on_behalf.as_ref()).await.ok()?);
        let state = self.current();
        let flow = match Call::parse(caller, self.access.clone(), request.clone(), &state).ok()? {
            Parsed::Resource(call) if may_proceed(&call, &state) => self.flow_control.classify(&call.flow(), &state),
            Parsed::Path(path) if !path.caller.in_group(UNAUTHENTICATED) => self.path_flow(&path, &state),
            _ => return None,
        };
        drop(state);
        let error = self.flow_control.admit(flow.as_ref(), 0).await.err();
        let unreadable = || ApiError::new(Reason::BadRequest, "the body of the request cannot be read");
        Some(response::error(&error.unwrap_or_else(unreadable)))
    }

    /// Fails if the latest state forbids a request that [`may_proceed`] did not pass.
    pub(super) async fn refuse_forbidden(&self, call: &Call) -> Result<(), ApiError> {
        // Without a quorum, the handler knows whether this replica's state may decide.
        if self.store.barrier().await.is_err() {
            return Ok(());
        }
        let state = self.current();
        // The retry of a committed write gets its result, even if that write took the permission away.
        if state.committed_changes(&call.request_id()).is_some() { Ok(()) } else { call.authorize(&state) }
    }
}

/// Whether the handler may start to work on the request. It authorizes again, on the state that it works with.
pub(super) fn may_proceed(call: &Call, state: &State) -> bool {
    // What a component may create depends on the name in the body.
    call.caller.part.is_some() || node_of(&call.caller.user).is_some() || call.authorize(state).is_ok()
}
