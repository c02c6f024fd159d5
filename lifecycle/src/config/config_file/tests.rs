//! Checks the errors of configuration files, and that a printed one restores every setting.

use super::*;
use crate::config::spec::ClusterSpec;
use crate::{Home, UpArgs};
use clap::{Args, FromArgMatches};

/// As in the CLI's grammar, a switch takes a value.
fn command() -> Command {
    let adapt = |flag: Arg| match flag.get_action() {
        ArgAction::SetTrue => {
            let flag = flag.action(ArgAction::Set).num_args(0..=1).require_equals(true).value_name("BOOL");
            flag.default_value("false").default_missing_value("true")
        }
        _ => flag,
    };
    UpArgs::augment_args(Command::new("up").no_binary_name(true)).mut_args(adapt)
}

fn spec_of(file: &str) -> anyhow::Result<ClusterSpec> {
    let words = expand(&command(), file.as_bytes(), Path::new("/etc/kubus"), &|_| false)?;
    let mut spec = ClusterSpec::new("c".to_owned());
    spec.change(&UpArgs::from_arg_matches(&command().try_get_matches_from(words)?)?, |port| port)?;
    Ok(spec)
}

#[test]
fn an_error_names_the_line_and_the_remedy() {
    for (file, expected) in [
        ("nodes: 1\n\ncontrolPlanes: 3", "line 3: unknown field \"controlPlanes\"; did you mean \"control-planes\"?"),
        ("KUBUS_CGROUP_ROOT: /x", "did you mean \"cgroup-root\"?"),
        ("# a\r\n'nodes': two\r\n", "line 2: nodes: invalid value \"two\""),
        ("runtime: podman", "expected one of docker, sim"),
        ("pod-cidr: 10.1.0.1/16", "did you mean 10.1.0.0/16?"),
        ("node-name: 007", "line 1: node-name: YAML reads this as 7; put it in quotes"),
        ("nodes: [1]", "expected a single value"),
        ("address:", "has no value"),
        ("node-arguments: [--a=b c]", "an item contains"),
        ("nodes: 1\nnodes: 2", "line 2: key \"nodes\" already set"),
        ("restore: backup", "pass --restore on the command line"),
        ("nodes: 1\n---\nnodes: 2", "one YAML document"),
    ] {
        let error = format!("{:#}", spec_of(file).expect_err(file));
        assert!(error.contains(expected), "{file}: {error}");
    }
}

#[test]
fn a_printed_configuration_restores_every_setting() {
    let file = "{address: 10.0.0.1, dual-stack: true, supervise: false, node-name: '007', nodes: 2, gateways: 2,
        gateway-port: 7443, ingress-http-port: 81, ingress-https-port: 444, ingress-address: 10.0.0.1,
        node-grace-ms: 20000, tls-san: [a.test, b.test], pod-cidr: 10.42.0.0/16, service-cidr: 10.43.0.0/16,
        network-backend: host-gw, remote-upgrade: false, merge-kubeconfig: true,
        backup-bucket: 'https://s3.test/b', backup-region: r, backup-credentials: s3.env, backup-volumes: true,
        backup-recipient: RECIPIENT, backup-virtual-hosted: true, backup-ca-file: ca.pem,
        backup-interval: 0, backup-retention: 3, history-retention: 1d, history-size: 8Mi,
        store-quota: 1Gi, credential-lifetime: 24h, auto-restart: no, provider-id: 'aws:///i', disable: [metrics],
        seccomp-default: false, manifests-dir: manifests, oidc-issuer-url: 'https://id.test', oidc-client-id: c,
        oidc-username-claim: a, oidc-username-prefix: b, oidc-groups-claim: c, oidc-groups-prefix: d,
        oidc-required-claim: [a=b, c=d], oidc-signing-algs: [ES256], node-arguments: [--max-pods=9, --node-labels=a=b],
        scheduler-config: scheduler.yaml, load-balancer-pool: [10.0.1.0/24], eviction-hard: '', kubelet-dir: /k,
        pod-logs-dir: /l, api-address: 10.0.0.9, cgroup-root: /c}";
    let file = file.replace("RECIPIENT", &age::pq::Identity::generate().to_public().to_string());
    let (spec, home) = (spec_of(&file).expect("valid"), Home::at("/home".into()));
    assert_eq!(spec.manifests_dir, Some("/etc/kubus/manifests".into()));
    let printed = effective(&spec, &home);
    assert_eq!(spec_of(&printed).expect(&printed), spec);
    // A new flag must be added to the file above, and so to `print::values`.
    let unset: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("# ")?.split(':').next()).collect();
    assert_eq!(unset, ["control-planes", "oidc-ca-file"]);
    let plain = effective(&spec_of("").expect("empty"), &home);
    assert_eq!(effective(&spec_of(&plain).expect(&plain), &home), plain);
}

#[test]
fn the_wireguard_backend_reaches_the_node_agent() {
    let spec = spec_of("{address: 10.0.0.1, network-backend: wireguard}").expect("valid");
    assert!(spec.network.node_arguments(spec.address).contains(&"--network-backend=wireguard".to_owned()));
    let home = Home::at("/home".into());
    let again = spec_of(&effective(&spec, &home)).expect("valid");
    assert_eq!((again.network.backend, effective(&again, &home)), (spec.network.backend, effective(&spec, &home)));
    assert!(spec_of("{address: 10.0.0.1, network-backend: wireguard, nodes: 2}").is_err());
}
