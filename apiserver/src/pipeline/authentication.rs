//! Authenticates and authorizes requests on this replica's state, which may be stale. A rejection is checked again
//! after a read barrier.

use super::{Api, store_error};
use crate::authenticate::oidc::OidcError;
use crate::authenticate::{AuthenticationError, Caller, authenticate, impersonation};
use kubus_proto::user::{Credential, OnBehalf, UserInfo};
use kubus_proto::{ApiError, clock};
use kubus_storage::state::State;

impl Api {
    /// Authenticates a request and applies impersonation.
    pub(super) async fn authenticate(&self, identity: &str, on_behalf: Option<&OnBehalf>) -> Result<Caller, ApiError> {
        let Some(on_behalf) = on_behalf else { return Ok(Caller::of_identity(identity)) };
        let oidc_user = match &on_behalf.credential {
            Credential::Bearer(token) => self.oidc_user(token).await.transpose().map_err(|error| {
                tracing::info!(identity, %error, "rejected an OIDC token");
                ApiError::unauthorized()
            })?,
            _ => None,
        };
        let attempt = || self.authenticate_on_current_state(identity, on_behalf, oidc_user.as_ref());
        match attempt() {
            Ok(caller) => Ok(caller),
            Err(error) => {
                if matches!(&error, AuthenticationError::Token(cause) if !cause.may_be_stale()) {
                    return Err(client_error(identity, error));
                }
                self.store.barrier().await.map_err(store_error)?;
                attempt().map_err(|error| client_error(identity, error))
            }
        }
    }

    /// The user of an ID token; `None` if the token does not claim to be from the configured issuer.
    pub(super) async fn oidc_user(&self, token: &str) -> Option<Result<UserInfo, OidcError>> {
        // Boxed, because every request's future would otherwise have room for it.
        Box::pin(self.oidc.as_ref()?.authenticate(token)).await
    }

    /// Runs an authorization check, and repeats it on the latest state if it fails.
    pub(super) async fn authorize(
        &self,
        check: impl Fn(&State) -> Result<(), ApiError> + Send,
    ) -> Result<(), ApiError> {
        if check(&self.store.state()).is_ok() {
            return Ok(());
        }
        self.store.barrier().await.map_err(store_error)?;
        check(&self.store.state())
    }

    fn authenticate_on_current_state(
        &self,
        identity: &str,
        on_behalf: &OnBehalf,
        oidc_user: Option<&UserInfo>,
    ) -> Result<Caller, AuthenticationError> {
        let state = self.store.state();
        let check = |token: &str| match oidc_user {
            Some(user) => Ok(user.clone()),
            None => self.tokens.check(token, &[], &state, clock::now()).map(|(user, _)| user),
        };
        let caller = authenticate(identity, Some(on_behalf), check)?;
        let Some(wanted) = &on_behalf.impersonate else { return Ok(caller) };
        let user = self
            .access
            .with_context(&state, |context| impersonation::impersonate(caller.part, &caller.user, wanted, context))?;
        Ok(Caller { user, part: None, actor: Some(caller.user.clone()), ..caller })
    }
}

/// The error for the client. Why a token was rejected is only logged.
fn client_error(identity: &str, error: AuthenticationError) -> ApiError {
    match error {
        AuthenticationError::Token(error) => {
            tracing::info!(identity, %error, "rejected a bearer token");
            ApiError::unauthorized()
        }
        AuthenticationError::Error(error) => error,
    }
}
