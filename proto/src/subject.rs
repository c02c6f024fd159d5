//! The NATS subjects that Kubus uses.
//!
//! | subject | published by | received by |
//! |---|---|---|
//! | `kubus.api.<identity>.read`, `.write` | that identity | API servers (queue group), the leader alone for `write` |
//! | `kubus.api.<identity>.read@<NATS server>` | gateways | API servers on that NATS server (queue group) |
//! | `kubus.api.<identity>.part@<process>` | that identity | the API server that has the parts of a large response |
//! | `kubus.ev.<group>.<resource>._.<scope>._` | leader | watchers |
//! | `kubus.bm` | leader | watchers, and pending requests, to detect a leader change |
//! | `kubus.bm.<group>.<resource>.<scope>` | leader | watchers |
//! | `kubus.raft.<id>.<rpc>` | API servers | API server `id` |
//! | `kubus.hb.<node>` | that node | controllers, and API servers during an inquiry |
//! | `kubus.inquiry` | controllers, about overdue nodes | API servers, which probe the nodes' inboxes |
//! | `kubus.relayed.<node>` | API servers, with that node's heartbeat | controllers |
//! | `kubus.ended` | NATS servers | controllers |
//! | `kubus.usage.<node>` | that node | API servers |
//! | `kubus.touch.<uid>` | leader | nodes whose pods use that ConfigMap or Secret |
//! | `kubus.metrics.<identity>.ask`, `.answer` | gateways, that identity | that identity, gateways |
//! | `kubus.node.<node>.open` | API servers, to open a stream or with a query | that node |
//! | `kubus.stream.<node>.<identity>.<session>.up`, `.down` | client, node | node, client or querying API server |

/// The queue group of all API servers.
pub const APISERVER_QUEUE: &str = "apiserver";
/// Bookmarks of all resources, published by the leader.
pub const BOOKMARKS: &str = "kubus.bm";
/// The prefix of node agent identities.
const NODE: &str = "node:";
/// The token for an empty group, namespace or scope.
pub const EMPTY: &str = "_";

/// Escapes one subject token. `.` becomes `/`, which no Kubernetes name may contain; characters NATS gives a meaning
/// become `%` and two hexadecimal digits (`%` is not allowed in names either), so two names never share a token.
pub fn token(text: &str) -> String {
    if text.is_empty() {
        return EMPTY.to_owned();
    }
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '.' => out.push('/'),
            '*' | '>' | '%' | '/' => out.push_str(&format!("%{:02x}", c as u32)),
            c if c.is_whitespace() || c.is_control() => {
                let mut buffer = [0u8; 4];
                for b in c.encode_utf8(&mut buffer).bytes() {
                    out.push_str(&format!("%{b:02x}"));
                }
            }
            c => out.push(c),
        }
    }
    out
}

/// Whether any API server may handle a request, or only the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Reads go to any API server, which first gets a read index if the request needs the newest state.
    Read,
    /// Writes: only the leader subscribes, so that a write takes one hop.
    Write,
}

/// Where `identity` publishes its requests.
pub fn api(identity: &str, route: Route) -> String {
    let route = match route {
        Route::Read => "read",
        Route::Write => "write",
    };
    format!("kubus.api.{}.{route}", token(identity))
}

/// The subject that API servers subscribe to for `route`, covering all identities.
pub fn api_all(route: Route) -> &'static str {
    match route {
        Route::Read => "kubus.api.*.read",
        Route::Write => "kubus.api.*.write",
    }
}

/// Where `identity` publishes reads for the API servers that are connected to the NATS server named `server`.
pub fn api_local(identity: &str, server: &str) -> String {
    format!("kubus.api.{}.read@{}", token(identity), token(server))
}

/// [`api_local`] for all identities.
pub fn api_local_all(server: &str) -> String {
    format!("kubus.api.*.read@{}", token(server))
}

/// The identity in a request's subject, or `None` where the subject is not a request's.
pub fn api_identity(subject: &str) -> Option<String> {
    let rest = subject.strip_prefix("kubus.api.")?;
    let (token, _route) = rest.split_once('.')?;
    untoken(token)
}

/// Undoes [`token`].
pub fn untoken(token: &str) -> Option<String> {
    if token == EMPTY {
        return Some(String::new());
    }
    let mut out = Vec::with_capacity(token.len());
    let mut bytes = token.bytes();
    while let Some(b) = bytes.next() {
        match b {
            b'/' => out.push(b'.'),
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                let digits = std::str::from_utf8(&digits).ok()?;
                out.push(u8::from_str_radix(digits, 16).ok()?);
            }
            b => out.push(b),
        }
    }
    String::from_utf8(out).ok()
}

/// The subject for changes of one scope of a resource. The namespace and name tokens are left empty: no watcher filters
/// on them, and the NATS subscription cache works best with few distinct subjects. Earlier releases filled them in.
pub fn event(group: &str, resource: &str, scope: &str) -> String {
    format!("kubus.ev.{}.{}.{EMPTY}.{}.{EMPTY}", token(group), token(resource), token(scope))
}

/// Matches all changes of a resource, or those of `scope` (a node), including the subjects of earlier releases.
pub fn events_of(group: &str, resource: &str, scope: Option<&str>) -> String {
    let scope = scope.map_or_else(|| "*".to_owned(), token);
    format!("kubus.ev.{}.{}.*.{scope}.*", token(group), token(resource))
}

/// Bookmarks of one scope of one resource.
pub fn scope_bookmark(group: &str, resource: &str, scope: &str) -> String {
    format!("kubus.bm.{}.{}.{}", token(group), token(resource), token(scope))
}

/// The subject on which API server `id` receives the Raft RPC `rpc`.
pub fn raft(id: u64, rpc: &str) -> String {
    format!("kubus.raft.{id}.{rpc}")
}

/// The subject of `node`'s heartbeats.
pub fn heartbeat(node: &str) -> String {
    format!("kubus.hb.{}", token(node))
}

/// All heartbeats.
pub const HEARTBEATS: &str = "kubus.hb.*";

/// The subject on which NATS servers report client disconnects.
pub const DISCONNECTS: &str = "kubus.ended";

/// The subject of `node`'s usage reports.
pub fn usage(node: &str) -> String {
    format!("kubus.usage.{}", token(node))
}

/// All usage reports.
pub const USAGES: &str = "kubus.usage.*";

/// The subject of invalidations for the ConfigMap or Secret with this uid.
pub fn touch(uid: &str) -> String {
    format!("kubus.touch.{}", token(uid))
}

/// All ConfigMap and Secret invalidations.
pub const TOUCHES: &str = "kubus.touch.*";

/// The subject of requests to open a stream on `node`.
pub fn open_stream(node: &str) -> String {
    format!("kubus.node.{}.open", token(node))
}

/// From the client to the node, in one stream's session.
pub fn stream_up(node: &str, identity: &str, session: &str) -> String {
    format!("kubus.stream.{}.{}.{session}.up", token(node), token(identity))
}

/// From the node to the client, in one stream's session.
pub fn stream_down(node: &str, identity: &str, session: &str) -> String {
    format!("kubus.stream.{}.{}.{session}.down", token(node), token(identity))
}

/// The subject of requests for the metrics of `identity`.
pub fn metrics_request(identity: &str) -> String {
    format!("kubus.metrics.{}.ask", token(identity))
}

/// The subject on which `identity` publishes its metrics.
pub fn metrics_response(identity: &str) -> String {
    format!("kubus.metrics.{}.answer", token(identity))
}

/// The prefix of all reply inboxes.
pub const INBOXES: &str = "_INBOX.";

/// The prefix of an identity's reply inboxes, which only that identity may subscribe to.
pub fn inbox(identity: &str) -> String {
    format!("{INBOXES}{}", token(identity))
}

/// The identity of the agent of `node`.
pub fn node_identity(node: &str) -> String {
    format!("{NODE}{node}")
}

/// The node name of a node agent's identity; `None` for other identities.
pub fn node_of(identity: &str) -> Option<&str> {
    identity.strip_prefix(NODE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_come_back_and_never_collide() {
        let names = ["", "a", "a.b", "a/b", "a%b", "system:node:x", "x y", "*", ">", "é", "a%2fb"];
        let tokens: std::collections::BTreeSet<_> = names.iter().map(|n| token(n)).collect();
        assert_eq!(tokens.len(), names.len());
        for name in names {
            let token = token(name);
            assert!(!token.contains(['.', '*', '>', ' ']), "{token}");
            assert_eq!(untoken(&token).as_deref(), Some(name));
        }
    }

    #[test]
    fn changes_are_heard_by_those_who_follow_their_resource_or_scope() {
        let hears = |pattern: &str, subject: &str| {
            let (pattern, subject): (Vec<_>, Vec<_>) = (pattern.split('.').collect(), subject.split('.').collect());
            pattern.len() == subject.len() && pattern.iter().zip(&subject).all(|(p, s)| *p == "*" || p == s)
        };
        let of_last_release = "kubus.ev._.pods.default.n1.web-1".to_owned();
        for subject in [event("", "pods", "n1"), of_last_release] {
            for (pattern, expected) in [
                (events_of("", "pods", None), true),
                (events_of("", "pods", Some("n1")), true),
                (events_of("", "pods", Some("n2")), false),
                (events_of("", "nodes", None), false),
                // What permissions that were given out before say.
                ("kubus.ev._.pods.*.n1.*".to_owned(), true),
            ] {
                assert_eq!(hears(&pattern, &subject), expected, "{pattern} {subject}");
            }
        }
    }

    #[test]
    fn identity_is_read_from_the_subject() {
        let subject = api("node:w1.example", Route::Write);
        assert_eq!(api_identity(&subject).as_deref(), Some("node:w1.example"));
        assert_eq!(api_identity("kubus.hb.x"), None);
    }
}
