//! Tickets, sessions and origin checks, request by request.

use kubus_tests::Cluster;
use kubus_tests::https::{Answer, Http, Https};
use serde_json::{Value, json};

const HOST: &str = "host: gateway.test";
const OWN: &str = "origin: https://gateway.test";
const FOREIGN: &str = "origin: https://gateway.test:8443";
const SESSION: &str = "/dashboard/api/session";
const NOTIFICATIONS: &str = "/dashboard/api/notifications";
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn ticket(cluster: &Cluster, flags: &str) -> Value {
    let link = cluster.run(&format!("dashboard --url {flags}"));
    json!({"ticket": link.trim().split_once("#/?ticket=").expect("a ticket in the fragment").1})
}

async fn sign_in(browser: &Https, origin: &str, body: &Value) -> Answer {
    browser.ask("POST", SESSION, &[HOST, origin], body.to_string()).await
}

/// The `Authorization` and `Cookie` headers of a new session.
async fn session(browser: &Https, body: &Value) -> [String; 2] {
    let response = sign_in(browser, OWN, body).await;
    assert_eq!(response.code, 200, "{}", response.text());
    let (cookie, attributes) = response.header("set-cookie").split_once(';').expect("a cookie");
    assert!(attributes.ends_with("Secure; HttpOnly; SameSite=Strict"), "{attributes}");
    let token = response.json()["session"].as_str().expect("a token").to_owned();
    [format!("authorization: Bearer {token}"), format!("cookie: {cookie}")]
}

async fn user(browser: &Https, [token, cookie]: &[String; 2]) -> Value {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let headers = [HOST, OWN, token, cookie, "content-type: application/json"];
    let response = browser.ask("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &headers, review).await;
    response.json()["status"]["userInfo"]["username"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_has_its_users_permissions_and_serves_only_its_own_page() {
    let cluster = Cluster::up(&["--runtime", "sim", "--gateways", "2"]);
    let browser = cluster.https(1).showing(None).over(Http::One);
    let page = browser.get("/dashboard/").await;
    assert!(page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self';"));
    assert_eq!(browser.ask("POST", "/dashboard/api/tickets", &[], "").await.code, 401);
    assert_eq!(browser.get("/kubus/v1/problems").await.code, 403);
    assert_eq!(browser.get("/dashboard/api/certificates").await.code, 401);
    assert_eq!(browser.get(NOTIFICATIONS).await.code, 403);
    assert_eq!(browser.get("/dashboard/api/why?path=/api/v1/namespaces/default").await.code, 403);

    let link = ticket(&cluster, "");
    assert_eq!(sign_in(&browser, FOREIGN, &link).await.code, 403);
    let admin = session(&browser, &link).await;
    assert_eq!(sign_in(&browser, OWN, &link).await.code, 401, "a ticket works once");
    assert_eq!(user(&browser.at(cluster.gateway_port(2)), &admin).await, "kubernetes-admin");

    let (token, cookie) = (admin[0].as_str(), admin[1].as_str());
    let socket = ["connection: upgrade", "upgrade: websocket", "sec-websocket-version: 13", "sec-websocket-key: a2V5"];
    let watch = format!("{CONFIG_MAPS}?watch=true");
    for (method, path, headers, code) in [
        ("GET", CONFIG_MAPS, vec![token, cookie], 200),
        ("GET", CONFIG_MAPS, vec![token], 401),
        ("GET", CONFIG_MAPS, vec![cookie], 403),
        ("DELETE", CONFIG_MAPS, vec![token, cookie, FOREIGN], 403),
        ("GET", &watch, [&socket[..], &[token, cookie, OWN]].concat(), 101),
        ("GET", &watch, [&socket[..], &[token, cookie, FOREIGN]].concat(), 403),
        ("GET", "/api/v1/namespaces/default/services/kubernetes/proxy/", vec![token, cookie], 403),
        ("PATCH", NOTIFICATIONS, vec![token, cookie, FOREIGN], 403),
        ("POST", NOTIFICATIONS, vec![token, cookie, OWN], 405),
        ("GET", "/dashboard/api/certificates?namespace=default&name=a/b", vec![token, cookie], 400),
        ("POST", "/dashboard/api/tickets", vec![token, cookie, OWN], 403),
    ] {
        let response = browser.ask(method, path, &[&[HOST], &headers[..]].concat(), "").await;
        assert_eq!(response.code, code, "{method} {path} {headers:?}: {}", response.text());
    }
    // A browser with an installed client certificate, on another site's page.
    let with_certificate = cluster.https(1).over(Http::One);
    let headers = [HOST, FOREIGN, "user-agent: Mozilla/5.0"];
    assert_eq!(with_certificate.ask("DELETE", CONFIG_MAPS, &headers, "").await.code, 403);

    // A user who has only a kubeconfig, and no home directory.
    cluster.wait_for("get serviceaccount default", super::SOON, |_| true);
    let (copy, empty) = (cluster.home().join("copy"), cluster.home().join("empty"));
    std::fs::copy(cluster.kubeconfig(), &copy).expect("a copy of the kubeconfig");
    let remote = format!("--home {} --kubeconfig {}", empty.display(), copy.display());
    let account = format!("--token {}", cluster.run("create token default").trim());
    for (flags, name) in [
        (remote.clone(), "kubernetes-admin"),
        (format!("{remote} --as jane"), "jane"),
        ("--as jane".to_owned(), "jane"),
        (account, "system:serviceaccount:default:default"),
    ] {
        assert_eq!(user(&browser, &session(&browser, &ticket(&cluster, &flags)).await).await, name, "{flags}");
    }

    let other = session(&browser, &ticket(&cluster, "")).await;
    let forged = format!("/kubus/session?id=a&expires={}", i64::MAX);
    assert_eq!(browser.ask("DELETE", &forged, &[HOST, OWN, token, cookie], "").await.code, 403);
    assert_eq!(browser.ask("DELETE", SESSION, &[HOST, OWN, token, cookie], "").await.code, 200);
    for number in [1, 2] {
        let browser = browser.at(cluster.gateway_port(number));
        assert_eq!(browser.ask("GET", CONFIG_MAPS, &[HOST, token, cookie], "").await.code, 401, "signed out");
        assert_eq!(user(&browser, &other).await, "kubernetes-admin");
    }
}
