//! Server-side apply: merges a configuration into an object, or creates the object from it.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/>

use super::call::Call;
use super::field_manager::{New, Owners, Ownership};
use super::metadata::MODIFIED;
use super::strategy::Part;
use super::update::{CREATE_ATTEMPTS, UpdateOptions};
use super::{Api, response};
use kubus_proto::{ApiError, ApiResponse, Reason};
use serde_json::{Value, json};

impl Api {
    /// Applies `config` to a part of an object, and creates the object if it does not exist.
    pub(super) async fn apply(&self, call: &Call, part: Part, mut config: Value) -> Result<ApiResponse, ApiError> {
        let options = UpdateOptions::parse(call, part, true)?;
        let force = call.query.flag("force");
        check_kind(call, &config)?;
        if let Some(served) = call.path.served {
            served.to_stored(&mut config);
        }
        for attempt in 1..=CREATE_ATTEMPTS {
            let may_be_new = part == Part::Whole && attempt < CREATE_ATTEMPTS;
            let make =
                |old: &Value, stored: &Value| Ok(applied(call, &options.ownership, (old, stored), &config, force)?);
            match self.update_object(call, &options, make).await {
                Err(error) if error.reason == Reason::NotFound && may_be_new => {}
                Err(error) => return Err(error),
                Ok((written, warnings)) => return Ok(ApiResponse { warnings, ..response::bytes(200, written) }),
            }
            refuse_conditions(call, &config)?;
            let new = applied(call, &options.ownership, (&json!({}), &Value::Null), &config, force)?;
            match self.create_object(call, new, &options.ownership).await {
                // Another request has just created it.
                Err(error) if error.reason == Reason::AlreadyExists && attempt < CREATE_ATTEMPTS => {}
                done => return done,
            }
        }
        Err(call.not_found())
    }
}

fn applied(
    call: &Call,
    ownership: &Ownership,
    live: (&Value, &Value),
    config: &Value,
    force: bool,
) -> Result<New, ApiError> {
    let applied = ownership.applied(live, config, force)?;
    Ok(New { object: call.path.shown(&applied.object).into_owned(), owners: Owners::Applied(applied.managed) })
}

/// An apply configuration must have the kind and API version of its path.
fn check_kind(call: &Call, config: &Value) -> Result<(), ApiError> {
    let bad = |message: String| Err(ApiError::new(Reason::BadRequest, message));
    let Value::Object(_) = config else {
        return bad("error decoding YAML: the body is not a map".to_owned());
    };
    let text = |key: &str| config[key].as_str().unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let expected = call.path.api_version();
    if kind != call.row().kind {
        let shown = if version.contains('/') { version.to_owned() } else { format!("/{version}") };
        return bad(format!("invalid object type: {shown}, Kind={kind}"));
    }
    if version != expected {
        return bad(format!(
            "Incorrect version specified in apply patch. Specified patch version: {version}, expected: {expected}"
        ));
    }
    Ok(())
}

/// A uid or resourceVersion precondition fails if the object does not exist.
fn refuse_conditions(call: &Call, config: &Value) -> Result<(), ApiError> {
    let sent = |key: &str| config["metadata"][key].as_str().unwrap_or_default();
    let conflict = |why: &str| Err(ApiError::conflict(call.path.group(), call.row().plural, &call.path.name, why));
    if !sent("uid").is_empty() {
        let uid = sent("uid");
        return conflict(&format!(
            "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
        ));
    }
    if !matches!(sent("resourceVersion"), "" | "0") {
        return conflict(MODIFIED);
    }
    Ok(())
}
