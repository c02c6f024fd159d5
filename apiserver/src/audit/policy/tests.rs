//! Tests of rule matching and of the errors for invalid policies.

use super::*;

const HEAD: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\n";

fn policy(rules: &str) -> Policy {
    Policy::parse(&format!("{HEAD}omitStages: [RequestReceived]\nrules: {rules}")).expect("parses")
}

#[test]
fn the_first_rule_that_matches_decides() {
    // After the example in Kubernetes' documents.
    let policy = policy(
        r#"
- {level: None, users: ["system:kube-proxy"], verbs: [watch], resources: [{resources: [endpoints, services]}]}
- {level: None, userGroups: ["system:authenticated"], nonResourceURLs: ["/api*", "/version"]}
- {level: RequestResponse, resources: [{resources: [pods]}], omitStages: [ResponseStarted]}
- {level: Metadata, resources: [{resources: [pods/log, pods/status]}]}
- {level: None, resources: [{resources: [configmaps], resourceNames: [controller-leader]}]}
- {level: Request, resources: [{resources: [configmaps]}], namespaces: [kube-system], omitManagedFields: true}
- {level: Metadata, resources: [{resources: [secrets, configmaps]}]}
- {level: Request, resources: [{group: apps}, {group: batch, resources: ["*/status", "jobs/*"]}]}
- {level: Metadata, nonResourceURLs: ["*"]}"#,
    );
    let user = |name: &str| UserInfo {
        name: name.to_owned(),
        groups: vec!["system:authenticated".to_owned()],
        ..UserInfo::default()
    };
    let (proxy, jane) = (user("system:kube-proxy"), user("jane"));
    for (who, verb, path, expected) in [
        (Some(&proxy), "watch", "/services", Level::None),
        (Some(&proxy), "list", "/services", Level::None),
        (Some(&jane), "get", "!/version", Level::None),
        (Some(&jane), "get", "!/apis/apps", Level::None),
        (Some(&jane), "get", "!/metrics", Level::Metadata),
        (None, "get", "!/version", Level::Metadata),
        (Some(&jane), "create", "/pods", Level::RequestResponse),
        (None, "create", "/pods", Level::RequestResponse),
        (Some(&jane), "get", "/pods/log", Level::Metadata),
        (Some(&jane), "get", "/pods/exec", Level::None),
        (Some(&jane), "get", "/configmaps:controller-leader", Level::None),
        (Some(&jane), "get", "/configmaps@kube-system", Level::Request),
        (Some(&jane), "get", "/configmaps@default", Level::Metadata),
        (Some(&jane), "get", "apps/deployments/scale", Level::Request),
        (Some(&jane), "update", "batch/cronjobs/status", Level::Request),
        (Some(&jane), "update", "batch/jobs", Level::Request),
        (Some(&jane), "update", "batch/cronjobs", Level::None),
    ] {
        // `!path`, or `group/resource[/subresource][:name][@namespace]`.
        let config = if let Some(path) = path.strip_prefix('!') {
            policy.evaluate(who, verb, Target::Path(path))
        } else {
            let (path, namespace) = path.split_once('@').unwrap_or((path, ""));
            let (path, name) = path.split_once(':').unwrap_or((path, ""));
            let mut parts = path.split('/');
            let mut next = || parts.next().unwrap_or_default();
            let (group, resource, subresource) = (next(), next(), next());
            let wanted = Attributes { group, resource, subresource, name, namespace, ..Attributes::default() };
            policy.evaluate(who, verb, Target::Resource(&wanted))
        };
        assert_eq!(config.level, expected, "{verb} {path}");
    }
    let pods = Attributes { resource: "pods", ..Attributes::default() };
    let config = policy.evaluate(None, "get", Target::Resource(&pods));
    assert_eq!(config.omitted, [Stage::RequestReceived, Stage::ResponseStarted]);
}

#[test]
fn a_policy_that_is_none_is_refused() {
    for (text, expected) in [
        ("apiVersion: v1\nkind: Policy\nrules: []".to_owned(), "apiVersion must be audit.k8s.io/v1 and kind Policy"),
        (format!("{HEAD}rules: [{{level: Everything}}]"), "Everything"),
        (format!("{HEAD}rules: [{{level: None, verb: [get]}}]"), "verb"),
        (
            format!("{HEAD}rules: [{{level: None, nonResourceURLs: [/a], namespaces: [b]}}]"),
            "rules[0].nonResourceURLs: rules cannot apply to both",
        ),
        (format!("{HEAD}rules: [{{level: None, nonResourceURLs: ['/a*b']}}]"), "rules[0].nonResourceURLs: \"/a*b\""),
    ] {
        let error = Policy::parse(&text).expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
}
