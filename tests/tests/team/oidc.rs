//! OIDC against an issuer made of OpenSSL: it generates the keys, signs the tokens and serves the documents.

use super::{LIMIT, Laptop, kubectl};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kubus_tests::Cluster;
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Child, Stdio};

struct Issuer {
    files: Laptop,
    url: String,
    port: u16,
    server: Option<Child>,
}

impl Issuer {
    fn new(files: Laptop) -> Self {
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        files.kubus(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.crt \
             -subj /CN=issuer -addext subjectAltName=IP:127.0.0.1 && openssl genrsa -out old.key 2048 && \
             openssl genrsa -out new.key 2048",
        );
        let issuer = Self { files, url: format!("https://127.0.0.1:{port}"), port, server: None };
        let discovery = json!({"issuer": issuer.url, "jwks_uri": format!("{}/keys", issuer.url)});
        issuer.serve(".well-known/openid-configuration", &discovery);
        issuer
    }

    fn serve(&self, path: &str, document: &Value) {
        let body = document.to_string();
        self.files.write(path, format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()));
    }

    fn start(&mut self) {
        let line =
            format!("exec openssl s_server -HTTP -quiet -cert tls.crt -key tls.key -accept 127.0.0.1:{}", self.port);
        self.server = Some(self.files.command(Path::new(""), &line).stdout(Stdio::null()).spawn().unwrap());
    }

    fn stop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }

    fn publish(&self, key: &str) {
        let modulus = self.files.kubus(&format!("openssl rsa -in {key}.key -noout -modulus | cut -d= -f2"));
        let byte = |at: usize| u8::from_str_radix(&modulus[at..at + 2], 16).unwrap();
        let n = URL_SAFE_NO_PAD.encode((0..modulus.trim().len()).step_by(2).map(byte).collect::<Vec<_>>());
        self.serve("keys", &json!({"keys": [{"kty": "RSA", "use": "sig", "kid": key, "n": n, "e": "AQAB"}]}));
    }

    fn token(&self, key: &str, algorithm: &str, changes: &[(&str, Value)]) -> String {
        let expiry = jiff::Timestamp::now().as_second() + 3_600;
        let mut claims = json!({"iss": self.url, "aud": "kubus", "exp": expiry, "email": "jane@x", "groups": ["dev"]});
        for (claim, value) in changes {
            claims[claim] = value.clone();
        }
        let parts = [json!({"alg": algorithm, "kid": key}), claims];
        let message = parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let padding = if algorithm.starts_with("PS") { "pss -sigopt rsa_pss_saltlen:digest" } else { "pkcs1" };
        let signature = self.files.kubus(&format!(
            "printf {message} | openssl dgst -sha{} -sign {key}.key -sigopt rsa_padding_mode:{padding} | \
             basenc --base64url -w0 | tr -d =",
            &algorithm[2..]
        ));
        format!("{message}.{signature}")
    }
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.stop();
    }
}

#[test]
fn id_tokens_authenticate_through_key_rotation_and_outages() {
    let cluster = Cluster::up(&["--runtime", "sim"]);
    let laptop = Laptop::at(cluster.home().join("laptop"));
    let mut issuer = Issuer::new(Laptop::at(cluster.home().join("issuer")));
    issuer.publish("old");
    cluster.run(&format!(
        "up --oidc-issuer-url={} --oidc-client-id=kubus --oidc-ca-file={} --oidc-username-claim=email \
         --oidc-groups-claim=groups --oidc-groups-prefix=sso: --oidc-signing-algs=RS256,PS384",
        issuer.url,
        issuer.files.directory.join("tls.crt").display()
    ));
    cluster.run("create clusterrolebinding dev --clusterrole=view --group=sso:dev");
    let (port, ca) = (cluster.gateway_port(1), cluster.home().join("pki/ca.crt"));
    let client = format!("$K --server=https://127.0.0.1:{port} --certificate-authority={}", ca.display());
    let who = |token: &str| format!("{client} --token={token} auth whoami -o jsonpath={{.status.userInfo}}");
    let await_access =
        |token: &str| cluster.wait("access", LIMIT, || laptop.run(&kubectl(), &who(token)).is_ok.then_some(()));
    let jane = Ok(r#"{"groups":["sso:dev","system:authenticated"],"username":"jane@x"}"#);
    let refused = Err("Unauthorized");

    // The cluster started without the issuer, and trusts nothing until it has the keys.
    let old = issuer.token("old", "RS256", &[]);
    laptop.both(&who(&old), refused);
    issuer.start();
    await_access(&old);
    for (token, expected) in [
        (old.clone(), jane),
        (issuer.token("old", "PS384", &[]), jane),
        (issuer.token("old", "RS512", &[]), refused),
        (issuer.token("old", "RS256", &[("aud", json!("other"))]), refused),
        (issuer.token("old", "RS256", &[("exp", json!(1))]), refused),
        (issuer.token("old", "RS256", &[("email_verified", json!(false))]), refused),
        (issuer.token("new", "RS256", &[]), refused),
    ] {
        laptop.both(&who(&token), expected);
    }
    laptop.both(&format!("{client} --token={old} get namespace default -o name"), Ok("namespace/default"));
    laptop.both(&format!("{client} --token={old} get secrets"), Err("User \"jane@x\" cannot list"));
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "spec": {"token": old}});
    let file = cluster.manifest("review.json", &review.to_string());
    let reviewed = cluster.run(&format!("create --raw /apis/authentication.k8s.io/v1/tokenreviews -f {file}"));
    assert!(reviewed.contains(r#""username":"jane@x""#), "{reviewed}");

    // A plain `up` keeps the settings.
    cluster.run("up");
    issuer.publish("new");
    let new = issuer.token("new", "RS256", &[]);
    await_access(&new);
    issuer.stop();
    laptop.both(&who(&old), refused);
    laptop.both(&who(&new), jane);

    issuer.start();
    cluster.run("up --oidc-issuer-url=");
    laptop.both(&who(&new), refused);
}
