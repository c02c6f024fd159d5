//! Checks whether a pod's pull secrets can log in to the registry of an image.

use crate::finding::Finding;
use crate::phrase::{Name, Phrase, Private, phrase};
use crate::secret::{REGISTRY_LOGINS, masked_hosts};
use crate::typed::{OrEmpty, Pod};
use crate::view::{Lookup, SECRET, View};
use kubus_proto::json::text;

/// How registries ask for a login.
pub const NEEDS_LOGIN: &str = "unauthorized|denied|forbidden|authenticat|authoriz|credentials|login";
const DOCKER_HUB: &str = "docker.io";

/// What is wrong with the first pull secret, unless one of them may have a login for the image.
pub fn problem(view: &View, pod: Pod, image: &str, summary: &Phrase) -> Option<Finding> {
    let host = image.split_once('/').map(|(host, _)| host);
    let registry = host.filter(|host| host.contains(['.', ':']) || *host == "localhost").unwrap_or(DOCKER_HUB);
    let mut problems = Vec::new();
    for reference in pod.spec.image_pull_secrets.or_empty() {
        let secret = match view.get(SECRET, pod.namespace(), &reference.name) {
            Lookup::Found(secret) => secret,
            Lookup::Missing(secret) => {
                problems.push(Finding::missing(phrase!("{} without its pull secret", summary), secret));
                continue;
            }
            Lookup::Unknown => return None,
        };
        let hosts = masked_hosts(text(&secret.json["data"][REGISTRY_LOGINS]));
        let predicate = match text(&secret.json["type"]) {
            "kubernetes.io/dockercfg" => return None,
            "kubernetes.io/dockerconfigjson"
                if hosts.split(' ').any(|host| host.ends_with(registry) || host.contains('*')) =>
            {
                return None;
            }
            "kubernetes.io/dockerconfigjson" => phrase!("has no login for the registry {}", Name(registry)),
            other => phrase!(
                "has {}, but a pull secret needs kubernetes.io/dockerconfigjson",
                Private(format!("the type {other}"), "another type")
            ),
        };
        let finding = Finding::unhealthy("InvalidPullSecret", summary).caused_by(secret.reference(), predicate);
        problems.push(finding.next(secret.reference().command("describe")));
    }
    problems.into_iter().next()
}
