//! TokenReview and SelfSubjectReview.

use super::{Review, user_info};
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
    Ok(match review.api.tokens.check(token, &audiences, review.state, review.now) {
        Ok((user, audiences)) => json!({"authenticated": true, "user": user_info(&user), "audiences": audiences}),
        Err(error) => json!({"user": {}, "error": format!("[invalid bearer token, {error}]")}),
    })
}

/// SelfSubjectReview.
pub fn own(review: &Review<'_>) -> Result<Value, ApiError> {
    Ok(json!({"userInfo": user_info(&review.call.caller.user)}))
}
