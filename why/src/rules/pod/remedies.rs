//! The errors of pulls and mounts that no change of the pod can cure.

use crate::finding::Finding;
use crate::phrase::{Name, Private, phrase};
use crate::text::has_any;
use kubus_proto::marker::LOADED_IMAGE_FAILED;

/// Lower-case parts of an error, what they mean, and the next command. `NODE` stands for the pod's node.
type Remedy = (&'static [&'static str], &'static str, &'static str);

const SET_REGISTRIES: &str = "kubus registry set registries.yaml";

const OF_PULLS: &[Remedy] = &[
    (&[LOADED_IMAGE_FAILED], "NODE cannot get that loaded image; load it again", "kubus image load IMAGE"),
    (
        &["with pull policy of never"],
        "NODE does not have that image; load it, or correct its name or imagePullPolicy",
        "kubus image load IMAGE",
    ),
    (
        &["http response to https client"],
        "the registry speaks plain HTTP; list its http:// URL as its own endpoint under mirrors",
        SET_REGISTRIES,
    ),
    (
        &["signed by unknown authority", "unknownissuer", "causedasendentity"],
        "the node does not trust the registry's CA; give it as tls.ca_file under configs",
        SET_REGISTRIES,
    ),
    (
        &["certificate required", "certificaterequired", "bad certificate", "badcertificate"],
        "the registry wants a client certificate; give tls.cert_file and tls.key_file under configs",
        SET_REGISTRIES,
    ),
    (
        &["has expired or is not yet valid", "certificate expired", "certificate not valid yet"],
        "the registry's certificate has expired, or the clock of NODE is wrong",
        "date    # on NODE",
    ),
    (
        &["toomanyrequests", "too many requests"],
        "the registry limits this node's pulls; add credentials under configs, or a mirror",
        SET_REGISTRIES,
    ),
    (
        &["no basic auth credentials", "401 unauthorized"],
        "the registry accepted no credentials; give the pod imagePullSecrets, or the cluster auth under configs. A mirror gets only the latter",
        "kubus registry show",
    ),
    (&["a web page instead of a manifest"], "an endpoint is not a registry; check its URL", "kubus registry show"),
    (&["kubus-registries is invalid"], "the registry settings were edited by hand", SET_REGISTRIES),
    (&["no space left on device"], "the image disk of NODE is full", "docker system df    # on NODE"),
    (&["proxyconnect"], "the Docker daemon of NODE cannot reach its HTTP proxy", "docker info    # on NODE"),
];

const OF_STARTS: &[Remedy] = &[
    (
        &["not a shared or slave mount", "not a shared mount"],
        "mountPropagation needs a shared mount on the host; without systemd, repeat this at each boot",
        "sudo mount --make-rshared /    # on NODE",
    ),
    (&["mount.nfs is missing"], "NODE has no NFS client", "sudo apt install nfs-common    # on NODE"),
];

/// Parts of a node's error, and the fixed words that stand for that error in a notification.
const GISTS: &[(&str, &str)] = &[
    ("manifest unknown|manifest for", ": the registry has no such tag"),
    ("no matching manifest", ": it was not built for the node's platform"),
    ("no such host|dns error|failed to lookup", ": the server's name does not resolve"),
    ("connection refused|timeout|timed out|unreachable", ": the server cannot be reached"),
    ("pull access denied", ": the repository does not exist, or needs a login"),
    ("runasnonroot", ": runAsNonRoot is set, but its user is root or has no number"),
    ("subpath", ": a subPath cannot be prepared"),
    ("hostpath", ": a hostPath is missing or has another type"),
    ("not a directory", ": a directory is mounted on a file, or the reverse"),
    ("executable file not found|no such file", ": a program or file does not exist"),
    ("permission denied", ": a permission is denied"),
    ("ephemeral|emptydir", ": it ran out of local storage"),
    ("memory", ": it has too little memory"),
];

/// What a node's error means, after a colon; empty if that is not known.
pub fn gist(error: &str) -> &'static str {
    GISTS.iter().find(|(signs, _)| has_any(error, signs)).map_or("", |(_, gist)| gist)
}

/// A node's error after a colon. In public it is only the gist.
pub fn node_error(error: &str) -> Private<String> {
    Private(format!(": {error}"), gist(error))
}

/// Replaces the next step if a pull's `error` has its cause in the node or the registry settings.
pub fn for_pull(finding: Finding, error: &str, node: &str) -> Finding {
    apply(OF_PULLS, finding, error, node)
}

/// The same for an error of a mount or a container's start.
pub fn for_start(finding: Finding, error: &str, node: &str) -> Finding {
    apply(OF_STARTS, finding, error, node)
}

fn apply(remedies: &[Remedy], finding: Finding, error: &str, node: &str) -> Finding {
    let error = error.to_lowercase();
    match remedies.iter().find(|(signs, ..)| signs.iter().any(|sign| error.contains(sign))) {
        Some((_, meaning, next)) => {
            finding.hints([phrase!("{}", Name(meaning.replace("NODE", node)))]).next(next.replace("NODE", node))
        }
        None => finding,
    }
}
