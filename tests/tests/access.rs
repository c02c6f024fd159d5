//! Who may do what, as `kubus` asks, shows and changes it: other users, tokens, roles, the kubeconfig, a local proxy.
#![allow(clippy::unwrap_used)]

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_tests::Cluster;
use kubus_tests::cluster::text;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn rights_are_asked_given_and_used() {
    let cluster = Cluster::up(&["--runtime", "sim", "--nodes", "1"]);
    others_may_what_roles_say(&cluster);
    a_token_lets_its_account_in(&cluster);
    the_context_says_which_namespace(&cluster);
    certificates_are_approved(&cluster);
    the_api_is_served_on_a_local_port(&cluster);
    nodes_and_copies_of_pods_are_looked_into(&cluster);
    programs_in_the_path_are_commands(&cluster);
}

fn others_may_what_roles_say(cluster: &Cluster) {
    assert!(cluster.run("auth whoami").contains("Username    admin\n"));
    // The default roles, by which everybody may ask this, come after the leader.
    let line = "auth whoami --as jane --as-group dev -o jsonpath={.status.userInfo}";
    let jane = cluster.wait_for(line, LIMIT, |_| true);
    let jane: Value = serde_json::from_str(&jane).unwrap();
    assert_eq!(jane, json!({"username": "jane", "groups": ["dev", "system:authenticated"]}));
    let output = cluster.kubus(&["auth", "can-i", "list", "pods", "--as", "jane"]);
    assert_eq!((text(&output.stdout).as_str(), output.status.code()), ("no\n", Some(1)));
    let refusal = cluster.fails("get pods --as jane");
    let expected = "Error from server (Forbidden): pods is forbidden: User \"jane\" cannot list resource \"pods\"";
    assert!(refusal.starts_with(expected), "{refusal}");

    cluster.run("create role reader --verb=get,list,watch --resource=pods,pods/log");
    cluster.run("create rolebinding readers --role=reader --group=dev");
    let line = "auth can-i list pods --as jane --as-group dev";
    assert_eq!(cluster.wait_for(line, LIMIT, |out| out == "yes\n"), "yes\n");
    cluster.run("get pods --as jane --as-group dev");
    let listed = cluster.run("auth can-i --list --as jane --as-group dev");
    assert!(
        listed.lines().any(|line| line.split_whitespace().eq(["pods/log", "[]", "[]", "[get", "list", "watch]"])),
        "{listed}"
    );
    // A watch is heard for the user too, and not only asked for.
    let mut watching = cluster.command(&["get", "pods", "-w", "--as", "jane", "--as-group", "dev", "-o", "name"]);
    let mut watching = watching.stdout(Stdio::piped()).spawn().unwrap();
    cluster.run("run seen --image=nginx");
    let mut line = String::new();
    BufReader::new(watching.stdout.take().unwrap()).read_line(&mut line).unwrap();
    end(watching);
    assert_eq!(line, "pod/seen\n");

    let role = cluster.manifest(
        "role.yaml",
        "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {name: reader, namespace: default}\n\
         rules: [{apiGroups: [''], resources: [services], verbs: [get]}]\n",
    );
    let output = cluster.kubus(&["auth", "reconcile", "-f", &role]);
    assert_eq!(text(&output.stdout), "role.rbac.authorization.k8s.io/reader reconciled\n");
    assert!(text(&output.stderr).contains("reconciliation required update\n\tmissing rules added:\n"));
    let rules = cluster.run("get role reader -o go-template={{range.rules}}{{.resources}}{{end}}");
    assert_eq!(rules, "[pods pods/log][services]");
}

fn a_token_lets_its_account_in(cluster: &Cluster) {
    cluster.run("create serviceaccount robot");
    let token = cluster.run("create token robot --duration=1h");
    let name = cluster.run(&format!("auth whoami -o jsonpath={{.status.userInfo.username}} --token={token}"));
    assert_eq!(name, "system:serviceaccount:default:robot");
    assert!(cluster.fails("get pods --token=wrong").starts_with("error: You must be logged in to the server"));
}

fn the_context_says_which_namespace(cluster: &Cluster) {
    cluster.run("create namespace custom-namespace");
    cluster.run("config set-context --current --namespace=custom-namespace");
    cluster.run("create configmap here --from-literal=a=1");
    assert_eq!(cluster.run("get cm here -n custom-namespace -o name"), "configmap/here\n");
    // What `up` writes anew keeps it.
    cluster.run("up");
    assert_eq!(cluster.run("get cm here -o name"), "configmap/here\n");
    cluster.run("config set-context --current --namespace=");
}

fn certificates_are_approved(cluster: &Cluster) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut wanted = rcgen::CertificateParams::default();
    wanted.distinguished_name.push(rcgen::DnType::CommonName, "kate");
    let request = STANDARD.encode(wanted.serialize_request(&key).unwrap().pem().unwrap());
    let manifest = json!({
        "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest", "metadata": {"name": "kate"},
        "spec": {"request": request, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]},
    });
    let file = cluster.manifest("csr.json", &manifest.to_string());
    cluster.run(&format!("create -f {file}"));
    let approved = "certificatesigningrequest.certificates.k8s.io/kate approved\n";
    assert_eq!(cluster.run("certificate approve kate"), approved);
    let listed = cluster.run("get csr kate --no-headers");
    assert!(listed.contains("Approved"), "{listed}");
    let refused = "error: certificate signing request \"kate\" is already Approved\n";
    assert_eq!(cluster.fails("certificate deny kate"), refused);
}

fn the_api_is_served_on_a_local_port(cluster: &Cluster) {
    let mut command = cluster.command(&["proxy", "--port=0", "--as", "jane", "--as-group", "dev"]);
    let mut proxy = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(proxy.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("Starting to serve on ").unwrap();
    let ask = |path: &str, host: &str| {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").unwrap();
        stream
    };
    let whole = |path: &str, host: &str| {
        let mut answer = String::new();
        ask(path, host).read_to_string(&mut answer).unwrap();
        answer
    };
    let pods = "/api/v1/namespaces/default/pods";
    let answer = whole(pods, "127.0.0.1");
    assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"kind\":\"PodList\""), "{answer}");
    assert!(whole("/api/v1/namespaces/default/secrets", "localhost").contains("User \\\"jane\\\" cannot list"));
    assert!(whole(pods, "evil.example").starts_with("HTTP/1.1 403"));
    let watching = BufReader::new(ask(&format!("{pods}?watch=true"), "127.0.0.1"));
    let seen = watching.lines().map_while(Result::ok).find(|line| line.contains("\"type\":\"ADDED\""));
    assert!(seen.is_some_and(|line| line.contains("\"name\":\"seen\"")));
    end(proxy);
}

fn nodes_and_copies_of_pods_are_looked_into(cluster: &Cluster) {
    let node = cluster.run("get nodes -o jsonpath={.items[0].metadata.name}");
    let said = cluster.run(&format!("debug node/{node} --image=busybox"));
    let name = said.split_whitespace().nth(3).unwrap().to_owned();
    cluster.run(&format!("wait --for=condition=Ready pod/{name} --timeout=60s"));
    cluster.run("debug seen --copy-to=twin --image=busybox -c looker");
    cluster.run("wait --for=condition=Ready pod/twin --timeout=60s");
    assert_eq!(cluster.run("get pod twin -o jsonpath={.spec.containers[*].name}"), "seen looker");
}

fn programs_in_the_path_are_commands(cluster: &Cluster) {
    use std::os::unix::fs::PermissionsExt;
    let program = cluster.manifest("kubectl-who-am_i", "#!/bin/sh\necho \"$@\" \"$KUBECONFIG\"\nexit 3\n");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", cluster.home().display(), std::env::var("PATH").unwrap());
    let output = cluster.command(&["who", "am-i", "--really", "now"]).env("PATH", path).output().unwrap();
    let expected = format!("--really now {}\n", cluster.kubeconfig().display());
    assert_eq!((text(&output.stdout), output.status.code()), (expected, Some(3)));
    assert!(cluster.fails("who am-i").contains("unrecognized subcommand 'who'"));
}

fn end(mut process: Child) {
    process.kill().unwrap();
    process.wait().unwrap();
}
