//! Builds the options object, such as PodExecOptions, that admission sees for a CONNECT.

use crate::pipeline::options::Query;
use serde_json::{Value, json};

/// The query parameters of each subresource's options. The content of a proxied request is not admitted.
static PARAMETERS: [(&str, &[&str]); 4] = [
    ("attach", &["stdin", "stdout", "stderr", "tty", "container"]),
    ("exec", &["stdin", "stdout", "stderr", "tty", "container", "command"]),
    ("portforward", &["ports"]),
    ("proxy", &["path"]),
];

/// The options object of `kind` for a subresource; `None` for `log`, which is a read.
pub(super) fn for_admission(subresource: &str, kind: &str, query: &Query) -> Option<Value> {
    let (_, parameters) = PARAMETERS.iter().find(|(name, _)| *name == subresource)?;
    let mut options = json!({"apiVersion": "v1", "kind": kind});
    for parameter in *parameters {
        let value = match *parameter {
            "command" => json!(query.all("command").collect::<Vec<_>>()),
            // An invalid port is rejected later.
            "ports" => json!(numbers(query)),
            "container" | "path" => json!(query.text(parameter)),
            flag => json!(query.flag(flag)),
        };
        // As in Kubernetes, empty values are omitted.
        if ![json!(false), json!(""), json!([])].contains(&value) {
            options[*parameter] = value;
        }
    }
    Some(options)
}

fn numbers(query: &Query) -> Vec<u16> {
    query.all("ports").flat_map(|ports| ports.split(',')).filter_map(|port| port.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_become_the_object_they_stand_for() {
        for (subresource, query, expected) in [
            ("log", "follow=true", None),
            (
                "exec",
                "container=c&command=ls&command=-l&stdin=false&stdout=true&ports=1",
                Some(json!({"container": "c", "command": ["ls", "-l"], "stdout": true})),
            ),
            ("attach", "stdin=true&tty=1&command=ls", Some(json!({"stdin": true, "tty": true}))),
            ("portforward", "ports=80,81&ports=x", Some(json!({"ports": [80, 81]}))),
            ("proxy", "command=ls", Some(json!({}))),
        ] {
            let whole = |mut fields: Value| {
                (fields["apiVersion"], fields["kind"]) = (json!("v1"), json!("Kind"));
                fields
            };
            let found = for_admission(subresource, "Kind", &Query::parse(query));
            assert_eq!(found, expected.map(whole), "{subresource} {query}");
        }
    }
}
