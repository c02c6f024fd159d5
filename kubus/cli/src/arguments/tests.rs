//! Command lines that kubectl accepts.

use super::CommandLine;
use crate::fake::FakeServer;
use crate::grammar::{self, Grammar};
use clap::FromArgMatches;
use serde_json::{Value, json};
use std::ffi::OsString;

/// The parsed command line, in a form that can be compared.
fn parsed(line: &str) -> String {
    let words: Vec<OsString> = ["kubus"].into_iter().chain(line.split(' ')).map(Into::into).collect();
    let grammar = grammar::command();
    let words = CommandLine::new(&grammar, &words).words();
    let matches = grammar.try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
    format!("{:?}", Grammar::from_arg_matches(&matches).expect(line))
}

#[test]
fn the_adapted_grammar_is_consistent() {
    grammar::command().debug_assert();
}

#[test]
fn habits_mean_the_same_as_the_plain_form() {
    for (habit, plain) in [
        ("-o name -l a=b get pods", "get pods --output=name --selector=a=b"),
        ("-A -oname get pods", "get pods -A --output=name"),
        ("-f get apply", "apply --filename=get"),
        ("-n get get get", "get get --namespace=get"),
        ("-it exec web -- sh -o x", "exec web -i -t -- sh -o x"),
        ("--replicas 2 create -o yaml deploy web --image=x", "create deployment web --image=x -r2 -oyaml"),
        ("rollout --timeout 1s status deploy/web", "rollout status deploy/web --timeout=1s"),
        ("create -f secret", "create --filename=secret"),
        ("-n a get pods -n b -o yaml -o name -A -A=false", "get pods -n b -o name"),
        ("--as-group a get pods --as-group b", "get pods --as-group=a --as-group=b"),
        ("get pods --all_namespaces -o JSON --server-print=F", "get pods -A -o json --server-print=false"),
        ("create cm x --from-literal -a_b=1 --dry-run=true", "create cm x --from-literal=-a_b=1 --dry-run=client"),
        (
            "create secret docker-registry x --docker-password --x",
            "create secret docker-registry x --docker-password=--x",
        ),
        ("delete pod x --dry-run=false --grace-period -1", "delete pod x"),
    ] {
        assert_eq!(parsed(habit), parsed(plain), "{habit}");
    }
}

#[tokio::test]
async fn record_stores_the_command_line_without_secrets() {
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a", "namespace": "default"},
        "spec": {"template": {"spec": {"containers": [{"name": "c"}]}}}});
    for (line, cause) in [
        (
            "--token s3cret apply -Rf - --record",
            Some("apply --token=CLASSIFIED --recursive=true --filename=- --record=true"),
        ),
        ("set image --record deploy/a c=x", Some("set image deploy/a c=x --record=true")),
        ("scale deploy/a --replicas 2 --record", Some("scale deploy/a --replicas=2 --record=true")),
        ("label deploy/a x=y --record", Some("label deploy/a x=y --record=true")),
        ("patch deploy/a -p {} --record", Some("patch deploy/a --patch={} --record=true")),
        ("patch deploy/a -p {} --record --dry-run=server", None),
        ("label deploy/a x=y --record=false", None),
    ] {
        let server = FakeServer::with(std::slice::from_ref(&object));
        let outcome = server.run_with_input(&line.split(' ').collect::<Vec<_>>(), &object.to_string()).await;
        assert!(outcome.code == 0 && outcome.err.contains("--record has been deprecated"), "{line}: {outcome:?}");
        let stored: Value = serde_json::from_str(&server.run("get deploy/a -o json").await.out).expect("JSON");
        let expected = cause.map(|cause| format!("kubus {cause}"));
        assert_eq!(stored["metadata"]["annotations"]["kubernetes.io/change-cause"], json!(expected), "{line}");
    }
}

#[tokio::test]
async fn a_flag_without_effect_is_reported() {
    for (flags, warning) in [("-f x.yaml", "--filename has no effect"), ("--force", "have no effect without --rm")] {
        let outcome = FakeServer::with(&[]).run(&format!("run web --image=x {flags}")).await;
        assert!(outcome.out == "pod/web created\n" && outcome.err.contains(warning), "{outcome:?}");
    }
}

#[tokio::test]
async fn number_that_means_seconds_gets_one_warning() {
    for (line, warnings) in [
        ("delete pod a --timeout 6", 1),
        ("--request-timeout=6 get pods", 1),
        ("logs a --since 6", 1),
        ("logs a --since-time 6", 1),
        ("delete pod a --timeout 0 --grace-period 6", 0),
        ("get pods --at 6", 0),
    ] {
        let outcome = FakeServer::with(&[]).run(line).await;
        assert_eq!(outcome.err.matches("has no unit and means 6 seconds").count(), warnings, "{line}: {outcome:?}");
    }
}

#[tokio::test]
async fn a_usage_error_of_diff_exits_with_2_wherever_its_flags_stand() {
    assert_eq!(FakeServer::with(&[]).run("-n x diff --unknown").await.code, 2);
    assert_eq!(FakeServer::with(&[]).run("-n diff get --unknown").await.code, 1);
}
