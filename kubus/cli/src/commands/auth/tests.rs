//! Tests of `kubus auth` against a fake API server.

use crate::fake::FakeServer;
use serde_json::{Value, json};

fn answering(path: &str, status: Value) -> std::sync::Arc<FakeServer> {
    let server = FakeServer::with(&[]);
    server.responses.lock().expect("responses").insert(("POST", path.to_owned()), json!({"status": status}));
    server
}

const ACCESS: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

#[tokio::test]
async fn a_question_has_one_word_for_an_answer() {
    let allowed = answering(ACCESS, json!({"allowed": true}));
    let refused = answering(ACCESS, json!({"allowed": false, "reason": "RBAC: none"}));
    for (server, line, out, err, code) in [
        (&allowed, "get pods", "yes\n", "", 0),
        (&refused, "get pods", "no - RBAC: none\n", "", 1),
        (&refused, "get pods -q", "", "", 1),
        (&allowed, "get nodes", "yes\n", "Warning: resource 'nodes' is not namespace scoped\n\n", 0),
        (&allowed, "get nodes -A", "yes\n", "", 0),
        (&allowed, "get foos", "yes\n", "Warning: the server doesn't have a resource type 'foos'\n\n", 0),
        (
            &allowed,
            "get foos.x.y",
            "yes\n",
            "Warning: the server doesn't have a resource type 'foos' in group 'x.y'\n\n",
            0,
        ),
        (&allowed, "frob pods", "yes\n", "Warning: verb 'frob' is not a known verb\n\n", 0),
        (&allowed, "impersonate users/jane -A", "yes\n", "", 0),
        (&allowed, "list /logs/", "yes\n", "Warning: verb 'list' is not a known verb\n\n", 0),
        (&allowed, "* *", "yes\n", "", 0),
        (&allowed, "get /x --subresource=a", "", "error: --subresource can not be used with NonResourceURL\n", 1),
        (&allowed, "--list x", "", "error: list option must be specified with no arguments\n", 1),
        (&allowed, "get po --no-headers", "", "error: --no-headers cannot be set without --list specified\n", 1),
    ] {
        let outcome = server.run(&format!("auth can-i {line}")).await;
        assert_eq!((outcome.out.as_str(), outcome.err.as_str(), outcome.code), (out, err, code), "{line}");
    }
    let outcome = allowed.run("auth can-i get").await;
    assert!(outcome.err.starts_with("error: you must specify two arguments: verb resource or"), "{}", outcome.err);
    allowed.run("auth can-i get deploy/web --subresource=scale -n prod").await;
    let asked = allowed.requests().pop().expect("a request");
    let sent = r#""resourceAttributes":{"group":"apps","name":"web","namespace":"prod","resource":"deployments","subresource":"scale","verb":"get"}"#;
    assert!(asked.contains(sent), "{asked}");
}

#[tokio::test]
async fn rights_are_listed_by_resource() {
    let server = answering(
        "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews",
        json!({
            "resourceRules": [
                {"verbs": ["create"], "apiGroups": ["authorization.k8s.io"],
                    "resources": ["selfsubjectaccessreviews", "selfsubjectrulesreviews"]},
                {"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"], "resourceNames": ["a"]},
                {"verbs": ["list"], "apiGroups": [""], "resources": ["pods"]},
                {"verbs": ["get", "list"], "apiGroups": [""], "resources": ["pods"]},
            ],
            "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/api", "/api/*"]}],
            "incomplete": true, "evaluationError": "x",
        }),
    );
    let outcome = server.run("auth can-i --list").await;
    let expected = "\
Resources                                       Non-Resource URLs   Resource Names   Verbs
selfsubjectaccessreviews.authorization.k8s.io   []                  []               [create]
selfsubjectrulesreviews.authorization.k8s.io    []                  []               [create]
                                                [/api/*]            []               [get]
                                                [/api]              []               [get]
pods/log                                        []                  [a]              [get]
pods                                            []                  []               [list get]
";
    assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (expected, "Warning: the list may be incomplete: x\n"));
}

#[tokio::test]
async fn who_you_are_is_a_table() {
    let user =
        json!({"username": "jane", "groups": ["dev", "system:authenticated"], "extra": {"b": ["1"], "a": ["2", "3"]}});
    let server = answering("/apis/authentication.k8s.io/v1/selfsubjectreviews", json!({"userInfo": user}));
    let expected = "\
ATTRIBUTE   VALUE
Username    jane
Groups      [dev system:authenticated]
Extra: a    [2 3]
Extra: b    [1]
";
    assert_eq!(server.run("auth whoami").await.out, expected);
    assert_eq!(server.run("auth whoami -o jsonpath={.status.userInfo.username}").await.out, "jane");
}

#[tokio::test]
async fn roles_are_reconciled() {
    let server = FakeServer::with(&[]);
    let role = |verbs: &str| {
        format!(
            "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {{name: r}}\n\
             rules: [{{apiGroups: [''], resources: [pods], verbs: [{verbs}]}}]\n---\napiVersion: v1\nkind: Pod\n"
        )
    };
    let rule =
        |verbs: &str| format!("{{Verbs:[{verbs}] APIGroups:[] Resources:[pods] ResourceNames:[] NonResourceURLs:[]}}");
    let done = "role.rbac.authorization.k8s.io/r reconciled\n";
    for (verbs, more, err) in [
        ("get", "", format!("\treconciliation required create\n\tmissing rules added:\n\t\t{}\n", rule("get"))),
        ("get", "", String::new()),
        ("list", "", format!("\treconciliation required update\n\tmissing rules added:\n\t\t{}\n", rule("list"))),
        (
            "list",
            "--remove-extra-permissions",
            format!("\treconciliation required update\n\textra rules removed:\n\t\t{}\n", rule("get")),
        ),
    ] {
        let mut words = vec!["auth", "reconcile", "-f", "-"];
        words.extend(Some(more).filter(|more| !more.is_empty()));
        let outcome = server.run_with_input(&words, &role(verbs)).await;
        assert_eq!((outcome.out.as_str(), outcome.err, outcome.code), (done, err, 0), "{verbs} {more}");
    }
}
