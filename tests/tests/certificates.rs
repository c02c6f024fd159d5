//! The API's serving certificate, as Python 3.13 verifies it.

use kubus_tests::testbed::command::output;
use kubus_tests::{Cluster, tools};
use std::process::Command;
use std::time::Duration;

const HANDSHAKE: &str = "import socket, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
assert context.verify_flags & ssl.VERIFY_X509_STRICT
context.wrap_socket(socket.create_connection(('127.0.0.1', int(sys.argv[2]))), server_hostname=sys.argv[3])";

fn verify(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    let mut python = Command::new(tools::require("python3.13"));
    output(
        python
            .args(["-c", HANDSHAKE])
            .arg(cluster.home().join("pki/ca.crt"))
            .args([&cluster.gateway_port(1).to_string(), name]),
    )
}

#[test]
fn an_incomplete_certificate_is_reissued() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    verify(&cluster, "10.96.0.1").expect("the Service address");
    verify(&cluster, "api.example").expect_err("not named yet");
    cluster.run("kubus up --tls-san api.example,203.0.113.7");
    verify(&cluster, "api.example").expect("a name added to a running cluster");

    // As earlier releases issued it: no Service address, no authority key identifier.
    cluster.run("kubus down");
    let pki = |name: &str| cluster.home().join("pki").join(name);
    let read = |name: &str| std::fs::read_to_string(pki(name)).expect("a PEM file");
    let key = |name: &str| rcgen::KeyPair::from_pem(&read(name)).expect("a key");
    let issuer = rcgen::Issuer::from_ca_cert_pem(&read("ca.crt"), key("ca.key")).expect("the CA");
    let old = rcgen::CertificateParams::new(["localhost".to_owned()])
        .and_then(|old| old.signed_by(&key("gateway-1.key"), &issuer));
    std::fs::write(pki("gateway-1.crt"), old.expect("a certificate").pem()).expect("written");
    cluster.run("kubus up");
    for name in ["localhost", "10.96.0.1", "kubernetes.default.svc", "api.example", "203.0.113.7"] {
        verify(&cluster, name).expect(name);
    }
    let complete = read("gateway-1.crt");
    cluster.run("kubus restart");
    cluster.wait("the gateway", Duration::from_secs(30), || verify(&cluster, "localhost").ok());
    assert_eq!(read("gateway-1.crt"), complete, "a complete certificate stays");
}

#[test]
fn a_restored_cluster_keeps_its_service_address() {
    let first = Cluster::up(&["--runtime=sim", "--nodes=0", "--service-cidr=10.43.0.0/16"]);
    let backup = first.home().join("backup").display().to_string();
    first.run(&format!("kubus backup create {backup}"));
    let copy_key = |home: &std::path::Path| {
        std::fs::create_dir_all(home.join("pki")).expect("a directory");
        std::fs::copy(first.home().join("pki/encryption.yaml"), home.join("pki/encryption.yaml")).expect("the key");
    };
    let restored = Cluster::up_prepared(copy_key, &["--runtime=sim", "--nodes=0", "--restore", &backup, "--replace"]);
    verify(&restored, "10.43.0.1").expect("the backup's Service address");
}
