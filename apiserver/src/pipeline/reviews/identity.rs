//! TokenReview and SelfSubjectReview.

use super::{Review, user_info};
use crate::authenticate::service_accounts::ISSUER;
use crate::authenticate::tokens::TokenError;
use kubus_proto::{ApiError, Reason};
use serde_json::{Value, json};

/// TokenReview.
pub fn token(review: &Review<'_>) -> Result<Value, ApiError> {
    let spec = &review.body["spec"];
    let token = spec["token"].as_str().unwrap_or_default();
    if token.is_empty() {
        let text = "token is required for TokenReview in authentication";
        return Err(ApiError::new(Reason::BadRequest, text));
    }
    let given = spec["audiences"].as_array().into_iter().flatten();
    let audiences: Vec<String> = given.filter_map(|a| a.as_str().map(str::to_owned)).collect();
    let checked = match &review.oidc_user {
        None => review.api.tokens.check(token, &audiences, review.state, review.now).map_err(|error| error.to_string()),
        // An ID token is valid for the API server's audience only.
        Some(Ok(user)) if audiences.is_empty() || audiences.iter().any(|audience| audience == ISSUER) => {
            Ok((user.clone(), vec![ISSUER.to_owned()]))
        }
        Some(Ok(_)) => Err(TokenError::Audience.to_string()),
        Some(Err(error)) => Err(format!("oidc: {error}")),
    };
    Ok(match checked {
        Ok((user, audiences)) => json!({"authenticated": true, "user": user_info(&user), "audiences": audiences}),
        Err(error) => json!({"user": {}, "error": format!("[invalid bearer token, {error}]")}),
    })
}

/// SelfSubjectReview.
pub fn own(review: &Review<'_>) -> Result<Value, ApiError> {
    Ok(json!({"userInfo": user_info(&review.call.caller.user)}))
}
