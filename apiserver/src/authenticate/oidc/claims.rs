//! Maps the claims of a verified ID token to a user.

use super::{OidcArguments, OidcError};
use crate::authenticate::tokens::authenticated;
use jiff::Timestamp;
use kubus_proto::user::UserInfo;
use serde_json::Value;

/// How far the provider's clock may be ahead, in seconds. An expiry has no allowance.
const CLOCK_SKEW_S: f64 = 300.0;
/// The prefix of Kubernetes' own users and groups, such as nodes and `system:masters`.
const RESERVED: &str = "system:";

pub(super) fn user(claims: &Value, arguments: &OidcArguments, now: Timestamp) -> Result<UserInfo, OidcError> {
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    if !audiences.iter().filter_map(Value::as_str).any(|name| Some(name) == arguments.oidc_client_id.as_deref()) {
        return Err(OidcError::Audience);
    }
    let now = now.as_duration().as_secs_f64();
    let has_begun = claims["nbf"].is_null() || claims["nbf"].as_f64().is_some_and(|start| start <= now + CLOCK_SKEW_S);
    if !has_begun || claims["exp"].as_f64().is_none_or(|end| end <= now) {
        return Err(OidcError::Time);
    }
    if let Some((key, _)) = arguments.oidc_required_claim.iter().find(|(key, value)| claims[key] != value.as_str()) {
        return Err(wrong(key, "does not have the required value"));
    }
    let name = name(claims, arguments)?;
    Ok(UserInfo { name, groups: authenticated(groups(claims, arguments)?), ..UserInfo::default() })
}

fn wrong(claim: &str, why: &'static str) -> OidcError {
    OidcError::Claim(claim.to_owned(), why)
}

fn name(claims: &Value, arguments: &OidcArguments) -> Result<String, OidcError> {
    let claim = arguments.oidc_username_claim.as_str();
    let name = claims[claim].as_str().filter(|name| !name.is_empty());
    let name = name.ok_or_else(|| wrong(claim, "is missing, empty or not a string"))?;
    if claim == "email" && claims.get("email_verified").is_some_and(|is_verified| *is_verified != true) {
        return Err(wrong("email_verified", "is not true"));
    }
    let name = match arguments.oidc_username_prefix.as_deref().unwrap_or_default() {
        "" if claim != "email" => format!("{}#{name}", arguments.oidc_issuer_url.as_deref().unwrap_or_default()),
        "-" => name.to_owned(),
        prefix => format!("{prefix}{name}"),
    };
    if name.starts_with(RESERVED) {
        return Err(wrong(claim, "names a system: user; set --oidc-username-prefix"));
    }
    Ok(name)
}

fn groups(claims: &Value, arguments: &OidcArguments) -> Result<Vec<String>, OidcError> {
    let Some(claim) = arguments.oidc_groups_claim.as_deref() else { return Ok(Vec::new()) };
    let names: &[Value] = match &claims[claim] {
        Value::Null if claims["_claim_names"][claim].is_null() => &[],
        Value::Null => return Err(wrong(claim, "is a distributed claim, which is not supported")),
        Value::Array(names) => names.as_slice(),
        name => std::slice::from_ref(name),
    };
    let prefix = arguments.oidc_groups_prefix.as_deref().unwrap_or_default();
    let group = |name: &Value| match name.as_str().map(|name| format!("{prefix}{name}")) {
        Some(group) if group.starts_with(RESERVED) => {
            Err(wrong(claim, "names a system: group; set --oidc-groups-prefix"))
        }
        Some(group) => Ok(group),
        None => Err(wrong(claim, "is not a string or a list of strings")),
    };
    names.iter().map(group).collect()
}
