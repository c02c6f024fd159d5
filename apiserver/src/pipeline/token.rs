//! The `token` subresource of a ServiceAccount: TokenRequest.
//! <https://kubernetes.io/docs/reference/kubernetes-api/authentication-resources/token-request-v1/>

use super::call::Call;
use super::{Api, internal, response};
use crate::authenticate::service_accounts::{BOUND, ISSUER, Reference, TokenSpec};
use crate::objects::decode_stored;
use jiff::{Timestamp, ToSpan};
use kubus_proto::json::{items, text};
use kubus_proto::kinds::{csi_driver, node, persistent_volume, persistent_volume_claim, pod};
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason, clock, rng};
use kubus_schema::causes;
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};

/// API group of TokenRequest.
const GROUP: &str = "authentication.k8s.io";
/// The default token lifetime.
const DEFAULT_SECONDS: i64 = 3_600;
/// The minimum token lifetime.
const MIN_SECONDS: i64 = 600;
/// The maximum token lifetime.
const MAX_SECONDS: i64 = 1 << 32;
/// The lifetime in the projected volume that admission adds. Applications may never reload such a token, so it is
/// extended to a year (while its pod exists), and this becomes its `warnafter`.
const PROJECTED_SECONDS: i64 = 3_607;
/// The lifetime of an extended token.
const EXTENDED_SECONDS: i64 = 365 * 24 * 3_600;

impl Api {
    /// Issues a token and responds with the TokenRequest that contains it.
    pub(super) async fn request_token(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let mut body = call.value()?;
        let state = self.state(super::options::Freshness::Newest).await?;
        call.authorize(&state)?;
        let request = read(&body)?;
        let now = clock::now();
        let issue = decide(call, &state, &request, now)?;
        let token = self.tokens.issue(&issue).map_err(|e| internal("a token cannot be signed", &e))?;
        let end = now.checked_add(request.seconds.seconds()).unwrap_or(Timestamp::MAX);
        body["apiVersion"] = json!(format!("{GROUP}/v1"));
        body["kind"] = json!("TokenRequest");
        body["metadata"] =
            json!({"name": call.path.name, "namespace": call.path.namespace, "creationTimestamp": timestamp(now)});
        body["spec"]["audiences"] = json!(issue.audiences);
        body["spec"]["expirationSeconds"] = json!(request.seconds);
        if request.bound.is_none() {
            body["spec"]["boundObjectRef"] = Value::Null;
        }
        body["status"] = json!({"token": token, "expirationTimestamp": timestamp(end)});
        response::value(201, &body)
    }
}

/// The spec of a TokenRequest.
struct Request {
    audiences: Vec<String>,
    seconds: i64,
    bound: Option<Bound>,
}

struct Bound {
    kind: String,
    name: String,
    uid: String,
}

fn read(body: &Value) -> Result<Request, ApiError> {
    let spec = &body["spec"];
    let path = "spec.expirationSeconds";
    let seconds = match &spec["expirationSeconds"] {
        Value::Null => DEFAULT_SECONDS,
        given => given.as_i64().ok_or_else(|| bad(format!("{path}: must be a number, not {given}")))?,
    };
    let wrong = match seconds {
        ..MIN_SECONDS => Some("may not specify a duration less than 10 minutes"),
        MIN_SECONDS..=MAX_SECONDS => None,
        _ => Some("may not specify a duration larger than 2^32 seconds"),
    };
    if let Some(wrong) = wrong {
        let cause = causes::invalid(path, seconds, wrong);
        return Err(ApiError::invalid(GROUP, "TokenRequest", "", vec![cause]));
    }
    let given = spec["audiences"].as_array().into_iter().flatten();
    let mut audiences: Vec<String> = given.filter_map(|a| a.as_str().map(str::to_owned)).collect();
    if audiences.is_empty() {
        audiences.push(ISSUER.to_owned());
    }
    let reference = &spec["boundObjectRef"];
    let text = |key: &str| reference[key].as_str().unwrap_or_default().to_owned();
    let bound = reference.is_object().then(|| Bound { kind: text("kind"), name: text("name"), uid: text("uid") });
    if bound.is_some() && text("apiVersion") != "v1" {
        return Err(bad(format!("cannot bind token to object of type {}, Kind={}", text("apiVersion"), text("kind"))));
    }
    Ok(Request { audiences, seconds, bound })
}

fn bad(message: String) -> ApiError {
    ApiError::new(Reason::BadRequest, message)
}

/// Validates the request against `state` and returns the token to issue.
fn decide(call: &Call, state: &State, request: &Request, now: Timestamp) -> Result<TokenSpec, ApiError> {
    let (namespace, name) = (&call.path.namespace, &call.path.name);
    let account = state.get(&call.key()).ok_or_else(|| call.not_found())?;
    restrict_node(call, state, request)?;
    let mut bound = Vec::new();
    if let Some(reference) = &request.bound {
        let Some((_, claim, row)) = BOUND.iter().find(|(kind, ..)| *kind == reference.kind) else {
            return Err(bad(format!("cannot bind token to object of type /v1, Kind={}", reference.kind)));
        };
        let home = if row.namespaced { namespace.as_str() } else { "" };
        let key = Key::new(row.resource_key(), home, reference.name.as_str());
        let object = state.get(&key).ok_or_else(|| ApiError::not_found("", row.plural, &reference.name))?;
        if !reference.uid.is_empty() && reference.uid != object.uid {
            let why = format!(
                "the UID in the bound object reference ({}) does not match the UID in record. The object might have been \
                 deleted and then recreated",
                reference.uid
            );
            return Err(ApiError::conflict("", row.kind, &reference.name, &why));
        }
        bound.push((*claim, Reference { name: reference.name.clone(), uid: object.uid.clone() }));
        if *claim == "pod" {
            let pod = decode_stored(object)?;
            if pod["spec"]["serviceAccountName"] != name.as_str() {
                let text = "to pod running with different serviceaccount name.";
                return Err(bad(format!("cannot bind token for serviceaccount {name:?} {text}")));
            }
            let key = Key::new(node::ROW.resource_key(), "", object.scope.as_str());
            if let Some(node) = state.get(&key) {
                bound.push(("node", Reference { name: object.scope.clone(), uid: node.uid.clone() }));
            }
        }
    }
    let of_pod = bound.iter().any(|(kind, _)| *kind == "pod");
    let extended = of_pod && request.seconds == PROJECTED_SECONDS && request.audiences == [ISSUER];
    Ok(TokenSpec {
        namespace: namespace.clone(),
        account: Reference { name: name.clone(), uid: account.uid.clone() },
        bound,
        audiences: request.audiences.clone(),
        id: rng::uuid(),
        now,
        seconds: if extended { EXTENDED_SECONDS } else { request.seconds },
        warn_after_seconds: extended.then_some(request.seconds),
    })
}

/// Whether the pod has a projected token volume for `audience`.
fn has_token_for(pod: &Value, audience: &str) -> bool {
    let volumes = pod["spec"]["volumes"].as_array().into_iter().flatten();
    let sources = volumes.flat_map(|volume| volume["projected"]["sources"].as_array().into_iter().flatten());
    let mut tokens = sources.map(|source| &source["serviceAccountToken"]).filter(|token| token.is_object());
    tokens.any(|token| token["audience"].as_str().filter(|named| !named.is_empty()).unwrap_or(ISSUER) == audience)
}

/// Whether the CSI driver of one of the pod's volumes requests tokens for `audience`.
fn has_driver_for(pod: &Value, audience: &str, state: &State) -> bool {
    let read = |row: &KindRow, namespace: &str, name: &str| {
        let stored = state.get(&Key::new(row.resource_key(), namespace, name));
        stored.and_then(|stored| decode_stored(stored).ok()).unwrap_or_default()
    };
    let driver_of = |volume: &Value| {
        let ephemeral = volume["ephemeral"].is_object();
        let ephemeral = ephemeral.then(|| format!("{}-{}", text(&pod["metadata"]["name"]), text(&volume["name"])));
        let Some(claim) = volume["persistentVolumeClaim"]["claimName"].as_str().or(ephemeral.as_deref()) else {
            return volume["csi"]["driver"].clone();
        };
        let claim = read(&persistent_volume_claim::ROW, text(&pod["metadata"]["namespace"]), claim);
        read(&persistent_volume::ROW, "", text(&claim["spec"]["volumeName"]))["spec"]["csi"]["driver"].clone()
    };
    items(&pod["spec"]["volumes"]).any(|volume| {
        let driver = read(&csi_driver::ROW, "", text(&driver_of(volume)));
        let is_for_it = |request: &Value| {
            request["audience"].as_str().filter(|named| !named.is_empty()).unwrap_or(ISSUER) == audience
        };
        items(&driver["spec"]["tokenRequests"]).any(is_for_it)
    })
}

/// A node gets only tokens that are bound to its own pods, for audiences that their volumes need. A compromised node must not be
/// able to use their accounts elsewhere.
fn restrict_node(call: &Call, state: &State, request: &Request) -> Result<(), ApiError> {
    let Some(node) = call.caller.node() else { return Ok(()) };
    let refuse = |why: &str| Err(ApiError::forbidden("", "serviceaccounts", &call.path.name, why));
    let Some(reference) = request.bound.as_ref().filter(|bound| bound.kind == "Pod" && !bound.name.is_empty()) else {
        return refuse("node requested token not bound to a pod");
    };
    if reference.uid.is_empty() {
        return refuse("node requested token with a pod binding without a uid");
    }
    let key = Key::new(pod::ROW.resource_key(), call.path.namespace.as_str(), reference.name.as_str());
    let pod = state.get(&key).ok_or_else(|| ApiError::not_found("", "pods", &reference.name))?;
    if pod.scope != node {
        return refuse("node requested token bound to a pod scheduled on a different node");
    }
    let pod = decode_stored(pod)?;
    match request
        .audiences
        .iter()
        .find(|audience| !has_token_for(&pod, audience) && !has_driver_for(&pod, audience, state))
    {
        Some(audience) => refuse(&format!("audience {audience:?} not found in pod spec volume")),
        None => Ok(()),
    }
}
