//! ServiceAccount: a pod's account must exist, and gives the pod its token and image pull secrets.

use crate::admission::Request;
use crate::admission::plugin::{CREATE, Hook, Output, Plugin, Step};
use crate::objects::{decode_stored, name_of, namespace_of};
use crate::webhook::cache::Stop;
use kubus_proto::ApiError;
use kubus_proto::kinds::{self, namespace, pod};
use kubus_storage::state::{Key, State};
use kubus_validation::admission::service_account::{self, DEFAULT_ACCOUNT, account_of};
use serde_json::Value;

pub static SERVICE_ACCOUNT: Plugin =
    Plugin::new("ServiceAccount", &[Hook::on(CREATE, &[(&pod::ROW, "")], Step::Mutate(mutate))]);

fn mutate(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    let account = find_account(pod, request.state)?;
    service_account::fill(pod, request.seed, &account);
    Ok(())
}

/// The pod's ServiceAccount, or null if the pod can be admitted without one.
fn find_account(pod: &Value, state: &State) -> Result<Value, ApiError> {
    let Some(name) = account_of(pod) else { return Ok(Value::Null) };
    let namespace = namespace_of(pod);
    if let Some(account) = state.get(&Key::new(kinds::service_account::ROW.resource_key(), namespace, name)) {
        return decode_stored(account);
    }
    // A controller creates the default account shortly after its namespace, and the pod need not wait for that. A
    // missing namespace is NamespaceLifecycle's to report.
    if name == DEFAULT_ACCOUNT || state.get(&Key::new(namespace::ROW.resource_key(), "", namespace)).is_none() {
        return Ok(Value::Null);
    }
    let why = format!("error looking up service account {namespace}/{name}: serviceaccount {name:?} not found");
    Err(ApiError::forbidden("", "pods", name_of(pod), &why))
}
