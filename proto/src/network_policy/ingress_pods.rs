//! The pods that NetworkPolicies take the built-in Ingress controller for.

use super::{Member, Namespaces};

/// Its namespace and its label `app.kubernetes.io/name`.
const OWN: (&str, &str) = ("kube-system", "kubus-ingress");
/// The same as policies written for ingress-nginx expect them.
const NGINX: (&str, &str) = ("ingress-nginx", "ingress-nginx");

/// Returns those pods without addresses, and adds the namespace of ingress-nginx if the cluster has none.
pub fn ingress_pods(namespaces: &mut Namespaces) -> Vec<Member> {
    let mut identities = vec![OWN];
    // A policy for a real ingress-nginx must not admit another controller.
    if !namespaces.contains_key(NGINX.0) {
        namespaces.insert(NGINX.0.to_owned(), [("kubernetes.io/metadata.name".to_owned(), NGINX.0.to_owned())].into());
        identities.push(NGINX);
    }
    let pod = |(namespace, name): (&str, &str)| {
        let labels = [("name", name), ("instance", name), ("component", "controller")];
        let labels = labels.map(|(key, value)| (format!("app.kubernetes.io/{key}"), value.to_owned()));
        Member { namespace: namespace.to_owned(), labels: labels.into(), ..Member::default() }
    };
    identities.into_iter().map(pod).collect()
}
