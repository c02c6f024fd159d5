//! Reviews: create-only resources whose status is computed for the response and never stored.
//! <https://kubernetes.io/docs/reference/access-authn-authz/authorization/#checking-api-access>

mod access;
mod identity;
mod rules;

use super::call::Call;
use super::options::Freshness;
use super::{Api, metadata, response};
use crate::authenticate::oidc::OidcError;
use jiff::Timestamp;
use kubus_proto::kinds::review;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, ApiResponse, KindRow, clock};
use kubus_storage::state::State;
use kubus_validation::convert;
use serde_json::{Map, Value, json};

/// The inputs of a review's handler.
struct Review<'a> {
    api: &'a Api,
    call: &'a Call,
    state: &'a State,
    body: &'a Value,
    now: Timestamp,
    /// For a TokenReview of an ID token, its user.
    oidc_user: Option<Result<UserInfo, OidcError>>,
}

/// Computes the status of a review.
type Handler = fn(&Review<'_>) -> Result<Value, ApiError>;

static HANDLERS: [(&KindRow, Handler); 6] = [
    (&review::TOKEN, identity::token),
    (&review::SELF, identity::own),
    (&review::ACCESS, access::subject),
    (&review::LOCAL_ACCESS, access::local_subject),
    (&review::SELF_ACCESS, access::own),
    (&review::SELF_RULES, rules::own),
];

impl Api {
    /// Serves the creation of a review.
    pub(super) async fn review(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let mut body = call.value()?;
        metadata::address(&call.path, &mut body)?;
        let state = self.state(Freshness::Newest).await?;
        call.authorize_named(&state, "")?;
        call.query.dry_run("CreateOptions")?;
        let warnings = convert::receive(&call.path, call.verb, &mut body, call.query.field_validation()?)?;
        let row = call.row();
        let handler = HANDLERS.iter().find(|(kind, _)| std::ptr::eq(*kind, row)).map(|(_, handler)| handler);
        let handler = handler.ok_or_else(|| super::internal("no handler for this review kind", &row.kind))?;
        let oidc_user = match body["spec"]["token"].as_str() {
            Some(token) if std::ptr::eq(row, &review::TOKEN) => self.oidc_user(token).await,
            _ => None,
        };
        let review = Review { api: self, call, state: &state, body: &body, now: clock::now(), oidc_user };
        let status = handler(&review)?;
        body["apiVersion"] = json!(row.api_version());
        body["kind"] = json!(row.kind);
        body["status"] = status;
        Ok(ApiResponse { warnings, ..response::value(201, &body)? })
    }
}

/// Serializes a user without its empty fields.
fn user_info(user: &UserInfo) -> Value {
    let mut out = Map::new();
    let mut put = |key: &str, value: Value, is_set: bool| {
        if is_set {
            out.insert(key.to_owned(), value);
        }
    };
    put("username", json!(user.name), !user.name.is_empty());
    put("uid", json!(user.uid), !user.uid.is_empty());
    put("groups", json!(user.groups), !user.groups.is_empty());
    put("extra", json!(user.extra), !user.extra.is_empty());
    Value::Object(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_review_has_a_handler() {
        for row in review::ALL {
            assert!(HANDLERS.iter().any(|(kind, _)| std::ptr::eq(*kind, row)), "{row:?}");
        }
    }
}
