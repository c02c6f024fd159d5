//! Checks that every field is read, saved, printed and inherited as its definition says.

use super::field::{Fallback, Scope};
use super::file::{ConfigFile, Reader};
use super::flags::Flags;
use super::options::OfUp;
use super::spec::{ClusterSpec, ControlPlane, NodeSpec};
use super::{FIELDS, HostConfig, effective, node_arguments, reset};
use crate::Home;
use crate::cluster_settings::values;
use crate::commands::validate;
use crate::membership::tokens::JoinToken;
use crate::processes::components;
use clap::{Args, Command, FromArgMatches};
use std::path::Path;

/// A value for each field, except the CA files and those that exclude others. None is its field's default.
const EVERY_SETTING: &str = "{address: 10.0.0.1, dual-stack: true, supervise: false, node-name: '007', nodes: 2,
    runtime: docker, gateways: 2, gateway-port: 7443, ingress-http-port: 81, ingress-https-port: 444,
    ingress-address: 10.0.0.1, node-grace-ms: 20000, tls-san: [a.test, b.test], pod-cidr: 10.42.0.0/16,
    ingress-trusted-proxies: [192.0.2.16/28], ingress-https-redirect: true,
    api-name: a.test, ingress-proxy-protocol-from: [192.0.2.0/28], network-mtu: 1400,
    pod-access-from: [192.0.2.16/28],
    service-cidr: 10.43.0.0/16, network-backend: host-gw, remote-upgrade: false, merge-kubeconfig: true,
    backup-bucket: 'https://s3.test/b', backup-region: r, backup-credentials: s3.env, backup-volumes: true,
    backup-recipient: RECIPIENT, backup-virtual-hosted: true, backup-ca-file: ca.pem,
    backup-incremental: true, backup-keep-daily: 8, backup-keep-weekly: 5,
    backup-interval: 0, backup-retention: 3, history-retention: 1d, history-size: 8Mi,
    store-quota: 1Gi, credential-lifetime: 24h, auto-restart: no, provider-id: 'aws:///i', disable: [metrics],
    seccomp-default: false, manifests-dir: manifests, oidc-issuer-url: 'https://id.test', oidc-client-id: c,
    acme-email: a@b.test, acme-directory: 'https://ca.test', acme-domain-owners: [a.test=a], acme-dns-zones: [a.test],
    acme-dns-server: 10.0.0.53, acme-resolvers: [10.0.0.54], acme-self-check: false,
    oidc-username-claim: a, oidc-username-prefix: b, oidc-groups-claim: c, oidc-groups-prefix: d,
    oidc-required-claim: ['a=b,c', c=d], oidc-signing-algs: [ES256], node-arguments: [--max-pods=9, --cpus=1],
    scheduler-config: scheduler.yaml, load-balancer-pool: [10.0.1.0/24, 10.0.0.20-10.0.0.30], eviction-hard: '',
    kubelet-dir: /k, pod-logs-dir: /l, api-address: 10.0.0.9, cgroup-root: /c, labels: [a=b, c=d], max-pods: 8, cpus: 2,
    memory-bytes: 9, system-reserved: [cpu=1], kube-reserved: cpu=2, allowed-unsafe-sysctls: [a.b],
    eviction-soft: [memory.available<1Gi], eviction-soft-grace-period: [memory.available=1m],
    eviction-max-pod-grace-period: 5s, eviction-pressure-transition-period: 1m, image-gc-high-threshold: 90,
    image-gc-low-threshold: 70, minimum-image-ttl-duration: 1m, image-pull-progress-deadline: 1m,
    shutdown-grace-period: 9s, shutdown-grace-period-critical-pods: 3s, static-pods-dir: pods,
    manifest-url: 'http://pods.test', deleted-volume-retention: 0, heartbeat-interval: 2s, kubelet-port: 0,
    container-log-max-size: 2Mi, container-log-max-files: 3, log-retention: 0, log-disk-limit: 2Gi, usage-retention: 1d,
    export-logs-otlp: 'http://a.test', export-logs-elasticsearch: 'http://b.test', export-logs-headers: logs,
    export-metrics: 'http://c.test', export-metrics-headers: metrics, export-cluster-name: shop}";

fn every_setting() -> String {
    EVERY_SETTING.replace("RECIPIENT", &age::pq::Identity::generate().to_public().to_string())
}

fn home() -> Home {
    Home::at("/home".into())
}

pub fn from_flags(line: &str) -> anyhow::Result<HostConfig> {
    let command = Flags::<OfUp>::augment_args(Command::new("up").no_binary_name(true));
    Ok(*Flags::<OfUp>::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)?.config)
}

fn from_file(file: &str) -> anyhow::Result<HostConfig> {
    Ok(ConfigFile::parse(file.as_bytes(), Path::new("/etc/kubus"), Reader::Up)?.config)
}

/// The spec of a new cluster with this configuration file.
pub fn spec_of(file: &str) -> anyhow::Result<ClusterSpec> {
    let mut spec = ClusterSpec::new("c".to_owned());
    spec.change(&from_file(file)?, |port| port).map(|()| spec)
}

/// The spec of a host that has joined the cluster of `first`.
fn joined(first: &ClusterSpec, is_control_plane: bool) -> ClusterSpec {
    let credentials =
        serde_json::json!({"identity": "", "servers": [], "certificate_authority": "", "seed": "", "token": ""});
    let token = JoinToken::new(first.clone(), serde_json::from_value(credentials).expect("credentials"));
    let address = [10, 0, 0, 2].into();
    let mut spec = ClusterSpec { address, nodes: vec![NodeSpec::new("second")], ..token.inherited_spec() };
    spec.control_planes.clone_from(&first.control_planes);
    spec.control_planes.extend(is_control_plane.then(|| ControlPlane::on_host(2, address)));
    spec.change(&HostConfig::default(), |port| port).expect("valid");
    spec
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
        ("load-balancer-pool: [192.0.2.9-192.0.2.1]", "the first address is after the last"),
        ("node-name: Web_1", "only lower-case letters"),
        ("load-balancer-pool: 127.0.0.1/32", "cannot be routed"),
        ("heartbeat-interval: 1m", "must be well below --node-grace-ms (10000)"),
        ("node-grace-ms: 0", "--heartbeat-interval (1000 ms)"),
        ("log-retention: 6", "line 1: log-retention: invalid value \"6\": the duration 6 needs a unit"),
        ("history-retention: 7", "line 1: history-retention: the duration 7 needs a unit"),
        ("backup-retention: 024", "backup-retention: YAML reads a number such as 024 as octal"),
        ("{max-pods: +0110}", "remove the leading zero"),
        ("history-retention: 1d ago", "must not be negative"),
        ("nodes: [1]", "expected a single value"),
        ("address:", "has no value"),
        (&format!("node-name: {}", "n".repeat(64)), "at most 63 characters"),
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
fn file_without_a_document_is_refused() {
    for file in ["", "\n", "# nodes: 2\n", "\u{feff}", "---\n", "---\n# a\n---\n", "null"] {
        let error = from_file(file).expect_err(file).to_string();
        assert!(error.contains("write {} into it"), "{file:?}: {error}");
    }
    assert_eq!(from_file("# reset\n{}\n").expect("valid"), HostConfig::default());
}

#[test]
fn every_setting_is_saved_and_printed_as_it_was_given() {
    let file = every_setting();
    let spec = spec_of(&file).expect("valid");
    assert_eq!(effective::config(&spec, &home()), from_file(&file).expect("valid"));
    assert_eq!(spec.manifests_dir, Some("/etc/kubus/manifests".into()));
    let printed = effective::file(&spec, &home());
    assert_eq!(spec_of(&printed).expect(&printed), spec);
    // A new field must be added to `EVERY_SETTING`.
    let unset: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("# ")?.split(':').next()).collect();
    assert_eq!(
        unset,
        [
            "oidc-ca-file",
            "acme-ca-file",
            "acme-dns-provider",
            "control-planes",
            "publish",
            "public-address",
            "behind-nat"
        ]
    );
    let plain = effective::file(&spec_of("{}").expect("empty"), &home());
    assert_eq!(effective::file(&spec_of(&plain).expect(&plain), &home()), plain);
}

#[test]
fn every_duration_has_one_grammar_and_no_silent_unit() {
    for name in FIELDS.iter().filter(|field| field.definition.value_name == "DURATION").map(|field| &field.name) {
        let read = |text| ConfigFile::parse(format!("{name}: {text}").as_bytes(), Path::new("/"), Reader::Up);
        for text in ["2w", "1.5d", "30m1h", "2 hours", "PT90S"] {
            read(text).expect(name);
        }
        for text in ["60", "1d12"] {
            let errors = [read(text).expect_err(name), from_flags(&format!("--{name}={text}")).expect_err(name)];
            assert!(errors.iter().all(|error| format!("{error:#}").contains("needs a unit")), "{errors:?}");
            assert!(node_arguments::require_units(&[format!("--{name}={text}")]).is_err());
        }
    }
}

#[test]
fn durations_that_releases_stored_without_a_unit_get_one() {
    let name = "eviction-max-pod-grace-period";
    let stored =
        serde_json::json!({"node_agent": {name: 5}, "variables": {"KUBUS_NODE_ARGUMENTS": format!("--{name} 6")}});
    let spec =
        ClusterSpec { settings: serde_json::from_value(stored).expect("opens"), ..spec_of("{}").expect("valid") };
    let printed = effective::file(&spec, &home());
    assert!(printed.contains(&format!("{name}: \"5s\"")) && printed.contains(&format!("--{name} 6s")), "{printed}");

    let backed_up = serde_json::json!({name: 5, "node-arguments": format!("--{name}=6"), "backup-volumes": false});
    let mut fields = serde_json::from_value(backed_up).expect("fields");
    crate::migrate::printed_settings(&mut fields);
    assert_eq!(serde_json::json!(fields), serde_json::json!({name: "5s", "node-arguments": format!("--{name}=6s")}));
}

#[test]
fn durations_reach_the_node_agent_with_their_units() {
    let file = "{eviction-max-pod-grace-period: 1m, eviction-soft-grace-period: [a=1d], log-retention: 2w,
        shutdown-grace-period: 0, node-arguments: --minimum-image-ttl-duration 1d --usage-retention=1.5d}";
    assert_eq!(
        spec_of(file).expect("valid").settings.node_arguments().join(" "),
        "--eviction-max-pod-grace-period=60s --eviction-soft-grace-period=a=1d --log-retention=2w \
         --shutdown-grace-period=0 --minimum-image-ttl-duration 1d --usage-retention=1.5d"
    );
}

#[test]
fn every_flag_means_the_same_as_its_field() {
    let config = from_file(&every_setting()).expect("valid");
    let mut flags = Vec::new();
    for field in config.given() {
        let value = field.value(&config).expect("given");
        let values = value.as_array().cloned().unwrap_or_else(|| vec![value]);
        flags.extend(values.iter().map(|value| format!("--{}={}", field.name, field.word(value))));
    }
    let command = Flags::<OfUp>::augment_args(Command::new("up").no_binary_name(true));
    let parsed = Flags::<OfUp>::from_arg_matches(&command.get_matches_from(flags)).expect("valid");
    assert_eq!(*parsed.config, config);
}

#[test]
fn a_new_cluster_has_the_documented_defaults() {
    let actual = effective::config(&spec_of("address: 10.0.0.1").expect("valid"), &home());
    let defaults = HostConfig::defaults();
    for field in actual.given().filter(|field| matches!(field.definition.default, Fallback::Value(_))) {
        assert_eq!(field.value(&actual), field.value(&defaults), "{}", field.name);
    }
}

#[test]
fn another_file_turns_settings_off_and_keeps_those_that_it_omits() {
    let mut spec = spec_of(&every_setting()).expect("valid");
    let off =
        "{merge-kubeconfig: false, disable: [], max-pods: '', labels: [], load-balancer-pool: [], store-quota: auto}";
    let before = effective::config(&spec, &home());
    spec.change(&from_file(off).expect("valid"), |port| port).expect("valid");
    let after = effective::config(&spec, &home());
    let changed = FIELDS.iter().filter(|field| field.value(&before) != field.value(&after));
    let changed: Vec<&str> = changed.map(|field| field.name.as_str()).collect();
    assert_eq!(changed, ["load-balancer-pool", "disable", "store-quota", "merge-kubeconfig", "labels", "max-pods"]);
    let error = spec.change(&from_file("dual-stack: false").expect("valid"), |port| port).expect_err("refused");
    assert!(error.to_string().contains("cannot be changed"), "{error}");
}

#[test]
fn every_removed_setting_returns_to_its_default() {
    let fixed = "{address: 10.0.0.1, dual-stack: true, node-name: '007', nodes: 2, gateway-port: 7443,
        pod-cidr: 10.42.0.0/16, service-cidr: 10.43.0.0/16}";
    let kept = from_file(fixed).expect("valid");
    let mut spec = spec_of(&every_setting()).expect("valid");
    let mut config = HostConfig::default();
    let mut names = Vec::new();
    let (later, first): (Vec<_>, Vec<_>) = FIELDS.iter().partition(|field| reset::is_dependent(field));
    for field in first.into_iter().chain(later) {
        let result = reset::to_default(field, &mut config, &spec, &home());
        assert_eq!(result.is_err(), field.is_set(&kept), "{}: {result:?}", field.name);
        names.push(field.name.clone());
    }
    spec.unset(&names);
    spec.change(&config, |port| port).expect("valid");
    assert_eq!(spec.offsite, None);
    let [actual, expected] = [spec, spec_of(fixed).expect("valid")]
        .map(|spec| effective::config(&spec, &home()).or(&HostConfig::defaults()));
    // A bucket that is turned off keeps its credentials and recipient for its return.
    let of_paused_bucket = ["backup-bucket", "backup-credentials", "backup-recipient"];
    for field in FIELDS.iter().filter(|field| !of_paused_bucket.contains(&field.name.as_str())) {
        assert_eq!(field.value(&actual), field.value(&expected), "{}", field.name);
    }
}

#[test]
fn a_joining_control_plane_inherits_every_cluster_setting_and_none_of_the_agents() {
    let first = spec_of(&every_setting()).expect("valid");
    // The bucket comes from the cluster, and not from the token.
    let second = ClusterSpec { offsite: first.offsite.clone(), ..joined(&first, true) };
    assert_eq!(values::saved(&second, &home()), values::saved(&first, &home()));
    let [original, inherited] = [&first, &second].map(|spec| effective::config(spec, &home()));
    for field in FIELDS.iter().filter(|field| field.definition.scope == Scope::Cluster && field.name != "dual-stack") {
        assert_eq!(field.value(&inherited), field.value(&original), "{}", field.name);
    }
    assert_eq!(second.settings.node_config(), HostConfig::default());
}

#[test]
fn a_worker_refuses_or_reports_each_setting_of_a_control_plane() {
    let all = from_file(&every_setting()).expect("valid");
    let worker = joined(&spec_of("address: 10.0.0.1").expect("valid"), false);
    for field in all.given().filter(|field| field.definition.scope != Scope::Node && !field.definition.is_of_first_host)
    {
        let mut config = HostConfig::default();
        (field.copy)(&mut config, &all);
        let mut changed = worker.clone();
        let message = match changed.change(&config, |port| port) {
            Ok(()) if changed.network.pod_access_from != worker.network.pod_access_from => continue,
            // A worker can run an Ingress controller.
            Ok(()) if changed.network.https_redirect || !changed.network.trusted_proxies.is_empty() => continue,
            Ok(()) if !changed.network.proxy_protocol_from.is_empty() => continue,
            Ok(()) => validate::warnings(&worker, &config).concat(),
            Err(error) => error.to_string(),
        };
        assert!(message.contains(&format!("--{}", field.name)), "{}: {message}", field.name);
    }
    let printed = from_file(&effective::file(&worker, &home())).expect("valid");
    worker.clone().change(&printed, |port| port).expect("its own settings");
    assert!(validate::warnings(&worker, &printed).is_empty());
}

#[test]
fn settings_reach_the_node_agent_and_free_arguments_override_them() {
    let file = "{address: 10.0.0.1, network-backend: wireguard, labels: [a=b, c=d], max-pods: 8, node-arguments: --max-pods=9}";
    let arguments = components::any_node_agent(&spec_of(file).expect("valid"), &home()).arguments.join(" ");
    assert!(
        arguments.ends_with("--network-backend=wireguard --labels=a=b,c=d --max-pods=8 --max-pods=9"),
        "{arguments}"
    );
    assert!(spec_of("{address: 10.0.0.1, network-backend: wireguard, nodes: 2}").is_err());
}
