//! `kubus config` and the global flags, compared with kubectl. No cluster is needed.

use super::{Laptop, kubectl};
use kubus_tests::cluster::program;
use serde_json::Value;

const FIRST: &str = "apiVersion: v1\nkind: Config\n\
    contexts: [{name: a, context: {cluster: one, user: shared}}]\n\
    users: [{name: shared, user: {token: first}}]\n";
const SECOND: &str = "apiVersion: v1\nkind: Config\ncurrent-context: b\n\
    clusters: [{name: one, cluster: {server: 'https://one.example', certificate-authority: ca.crt}}]\n\
    contexts: [{name: b, context: {cluster: one, user: own}}]\n\
    users: [{name: shared, user: {token: second}}, {name: own, user: {token: own}}]\n";

fn laptop(name: &str) -> Laptop {
    Laptop::at(std::env::temp_dir().join(format!("kubus-laptop-{name}-{}", uuid::Uuid::new_v4())))
}

#[test]
fn config_reads_and_writes_the_same_files_as_kubectl() {
    let clients = [kubectl(), program("kubus")].map(|client| (client, laptop("config")));
    for (_, laptop) in &clients {
        laptop.write("first", FIRST);
        laptop.write("keys/second", SECOND);
        laptop.write("keys/ca.crt", "ca");
    }
    let list = "KUBECONFIG=missing:first::keys/second $K config";
    for (prefix, arguments) in [
        (list, "view --raw"),
        (list, "view --minify --flatten"),
        (list, "view --minify --context=a"),
        (list, "get-contexts"),
        (list, "set-context --current --namespace=dev"),
        (list, "set-credentials shared --token=changed"),
        (
            list,
            "set-credentials sso --exec-command=login --exec-api-version=v --exec-arg=-a,b --exec-env=A=1 --exec-interactive-mode=Never",
        ),
        (list, "set-cluster two --server=https://two.example --insecure-skip-tls-verify"),
        (list, "rename-context b c"),
        (list, "use-context a"),
        (list, "delete-user own"),
        (list, "unset current-context"),
        (list, "current-context --kubeconfig=first"),
        (list, "set-context new --cluster=one --user=own --kubeconfig=other"),
        ("$K config", "set-cluster default --server=https://default.example"),
    ] {
        let line = format!("{prefix} {arguments}");
        let [theirs, ours] = clients.each_ref().map(|(client, laptop)| {
            let outcome = laptop.run(client, &line);
            // kubectl reads the files back, which removes differences of layout.
            let files = ["missing", "first", "keys/second", "other", ".kube/config"].map(|file| {
                let view = format!("[ ! -e {file} ] || $K config view --raw -o json --kubeconfig={file}");
                serde_json::from_str::<Value>(&laptop.run(&kubectl(), &view).out).ok()
            });
            (outcome.is_ok, outcome.out, files)
        });
        assert_eq!(ours, theirs, "{line}");
    }
    for (_, laptop) in clients {
        std::fs::remove_dir_all(laptop.directory).unwrap();
    }
}

#[test]
fn every_global_flag_of_kubectl_is_known() {
    let laptop = laptop("options");
    let (theirs, ours) = (laptop.run(&kubectl(), "$K options 2>&1").out, laptop.kubus("$K options"));
    let flag = regex::Regex::new(r"(?m)^ +(?:-\w, )?(--[a-z-]+=)").unwrap();
    let flags: Vec<&str> = flag.captures_iter(&theirs).map(|found| found.get(1).unwrap().as_str()).collect();
    assert!(flags.len() > 20, "{theirs}");
    assert_eq!(flags.into_iter().filter(|flag| !ours.contains(flag)).collect::<Vec<_>>(), [""; 0]);
    std::fs::remove_dir_all(laptop.directory).unwrap();
}
