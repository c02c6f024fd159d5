//! Resolves a pod's RuntimeClass to a Docker runtime.
//! <https://kubernetes.io/docs/concepts/containers/runtime-class/>

use super::state::spec;
use crate::api::{ApiFailure, NodeApi};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::node::v1::RuntimeClass;

/// Name of a pod's class, if it has one.
pub fn named(pod: &Pod) -> Option<&str> {
    spec(pod).runtime_class_name.as_deref().filter(|name| !name.is_empty())
}

/// The runtime for a new sandbox of `pod`; empty for Docker's default. An unreadable class is an error, because the pod
/// may need isolation from the host's kernel.
pub async fn handler(api: &dyn NodeApi, pod: &Pod) -> Result<String, String> {
    match named(pod) {
        Some(name) => handler_of(name, api.runtime_class(name).await),
        None => Ok(String::new()),
    }
}

fn handler_of(name: &str, found: Result<Option<RuntimeClass>, ApiFailure>) -> Result<String, String> {
    match found {
        Ok(Some(class)) => Ok(class.handler),
        Ok(None) => Err(format!("runtimeclass.node.k8s.io {name:?} not found")),
        Err(error) => Err(format!("failed to lookup RuntimeClass {name}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_its_class_a_pod_has_no_runtime() {
        let class = RuntimeClass { handler: "runsc".to_owned(), ..RuntimeClass::default() };
        let gone = ApiFailure::Unavailable("no answer".to_owned());
        for (found, expected) in [
            (Ok(Some(class)), Ok("runsc")),
            (Ok(None), Err("runtimeclass.node.k8s.io \"c\" not found")),
            (Err(gone), Err("failed to lookup RuntimeClass c: unavailable: no answer")),
        ] {
            assert_eq!(handler_of("c", found), expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}
