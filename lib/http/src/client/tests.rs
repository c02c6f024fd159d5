//! The choice of a proxy, and both kinds of client against scripted proxies and servers.

use super::*;
use http_body_util::Empty;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread::JoinHandle;

const TIMEOUT: Timeout = Timeout::Request(Duration::from_secs(60));
const LOGIN: &str = "ann:hunter%40";
const ENCODED_LOGIN: &str = "Basic YW5uOmh1bnRlckA=";
const CLIENTS: [fn(ClientBuilder, &str) -> anyhow::Result<u16>; 2] = [get_blocking, get_pooled];

fn get_blocking(builder: ClientBuilder, url: &str) -> anyhow::Result<u16> {
    Ok(builder.blocking(TIMEOUT, Redirects::Follow).get(url).call()?.status().as_u16())
}

#[tokio::main(flavor = "current_thread")]
async fn get_pooled(builder: ClientBuilder, url: &str) -> anyhow::Result<u16> {
    let request = http::Request::get(url).body(Empty::<bytes::Bytes>::new())?;
    Ok(builder.pooled(Idle::default()).request(request).await?.status().as_u16())
}

fn proxies(variables: &[(&str, &str)]) -> Proxies {
    Proxies::from_variables(|wanted| Some(variables.iter().find(|(name, _)| *name == wanted)?.1.to_owned()))
}

fn through(scheme: &str, proxy: SocketAddr) -> ClientBuilder {
    ClientBuilder::new(proxies(&[("ALL_PROXY", &format!("{scheme}://{LOGIN}@{proxy}"))]))
}

fn selected(variables: &[(&str, &str)], url: &str) -> Option<String> {
    proxies(variables).select(&url.parse().expect(url)).expect("valid").map(|proxy| host_and_port(&proxy.url))
}

fn serve<T: Send + 'static>(script: impl FnOnce(TcpStream) -> T + Send + 'static) -> (SocketAddr, JoinHandle<T>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    (address, std::thread::spawn(move || script(listener.accept().expect("a client").0)))
}

/// Returns the request's head.
fn respond(mut stream: impl Read + Write, head: &str) -> String {
    let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
    let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    // A client that refuses the certificate has left by now.
    _ = stream.write_all(format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n").as_bytes());
    request.join("\n")
}

/// A certificate in PEM format, and a server that presents it.
fn self_signed(name: &str) -> (String, ServerConnection) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let mut parameters = CertificateParams::new([name.to_owned()]).expect("a name");
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = parameters.self_signed(&key).expect("a certificate");
    let key = PrivateKeyDer::try_from(key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(crate::tls::provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(vec![certificate.der().clone()], key))
        .expect("a configuration");
    (certificate.pem(), ServerConnection::new(Arc::new(config)).expect("a connection"))
}

#[test]
fn no_proxy_exempts_hosts_domains_ports_and_networks() {
    for (rules, exempt, proxied) in [
        ("", "localhost 127.0.0.2 [::1]", "a.test a.test. 10.0.0.1"),
        ("*", "a.test 10.0.0.1", ""),
        ("x, Corp.test ,", "corp.test a.CORP.test", "notcorp.test corp.test.org"),
        (".lab.test,*.dev.test", "a.lab.test a.dev.test", "lab.test dev.test"),
        ("api:6443,web:443,10.0.0.1:8443", "api:6443 web 10.0.0.1:8443", "api web:80 10.0.0.1"),
        ("10.1.2.3/8,fd00::/8", "10.9.9.9 [fd00::1]:4318 [::ffff:10.0.0.1]", "11.0.0.1 [fe00::1] 10.test"),
        ("fd00:0::1,[fd00::2]:80,fd00::3:443", "[fd00::1] [fd00::2]:80 [fd00::3:443]", "[fd00::2] [fd00::3]"),
        ("10.0.0.0/99,:443", "", "10.0.0.0 a.test"),
        ("10.*,192.168.,*corp.test", "10.0.0.1 192.168.0.1 mycorp.test", "110.0.0.1"),
    ] {
        let variables = [("https_proxy", "proxy:3128"), ("no_proxy", rules)];
        for (hosts, is_proxied) in [(exempt, false), (proxied, true)] {
            for host in hosts.split_whitespace() {
                assert_eq!(selected(&variables, &format!("https://{host}")).is_some(), is_proxied, "{rules}: {host}");
            }
        }
    }
}

#[test]
fn proxy_depends_on_the_scheme() {
    assert_eq!(selected(&[("HTTPS_PROXY", "a")], "http://web.test"), None);
    assert_eq!(selected(&[("HTTP_PROXY", "a")], "https://web.test"), None);
    let variables = [("HTTPS_PROXY", "a"), ("https_proxy", "b"), ("HTTP_PROXY", ""), ("all_proxy", "socks5://c")];
    assert_eq!(selected(&variables, "https://web.test").as_deref(), Some("a:80"));
    assert_eq!(selected(&variables, "http://web.test").as_deref(), Some("c:1080"));
    let explicit = Proxies::only("proxy-url", "a").expect("valid");
    assert!(explicit.select(&Uri::from_static("https://localhost")).expect("valid").is_some());
}

#[test]
fn invalid_proxy_fails_only_its_requests_and_is_not_quoted() {
    for url in ["ftp://ann:hunter@proxy", "http://ann:hunter", "http://", "proxy:99999"] {
        let proxies = proxies(&[("HTTP_PROXY", url)]);
        let error = proxies.select(&Uri::from_static("http://web.test")).expect_err(url).to_string();
        assert!(error.starts_with("HTTP_PROXY is not") && !error.contains("hunter"), "{error}");
        assert!(proxies.select(&Uri::from_static("http://localhost")).is_ok());
    }
}

#[test]
fn plain_request_is_forwarded_with_its_whole_url() {
    for get in CLIENTS {
        let (address, proxy) = serve(|stream| respond(stream, "404 -"));
        assert_eq!(get(through("http", address), "http://web.test:81/a?b").expect("a response"), 404);
        let request = proxy.join().expect("a request");
        assert!(request.starts_with("GET http://web.test:81/a?b HTTP/1.1\n") && request.contains(ENCODED_LOGIN));
    }
}

#[test]
fn tunnel_through_an_https_proxy_keeps_the_login_from_the_server() {
    for get in CLIENTS {
        let (proxy_pem, proxy_tls) = self_signed("127.0.0.1");
        let (server_pem, server_tls) = self_signed("web.test");
        let (address, proxy) = serve(|stream| {
            let mut stream = StreamOwned::new(proxy_tls, stream);
            [respond(&mut stream, "200 -"), respond(StreamOwned::new(server_tls, stream), "204 -")]
        });
        let builder = through("https", address).trusting((proxy_pem + &server_pem).as_bytes()).expect("PEM");
        assert_eq!(get(builder, "https://web.test/a").expect("a response"), 204);
        let [outer, inner] = proxy.join().expect("requests");
        assert!(outer.starts_with("CONNECT web.test:443 ") && outer.contains(ENCODED_LOGIN), "{outer}");
        assert!(inner.starts_with("GET /a ") && !inner.contains(ENCODED_LOGIN), "{inner}");
    }
}

#[test]
fn socks_proxy_gets_the_login_and_the_name() {
    const DIALOGUE: [(&[u8], &[u8]); 3] = [
        (b"\x05\x01\x02", b"\x05\x02"),
        (b"\x01\x03ann\x07hunter@", b"\x01\x00"),
        (b"\x05\x01\x00\x03\x08web.test\x00\x50", &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]),
    ];
    for get in CLIENTS {
        let (address, proxy) = serve(|mut stream| {
            for (expected, response) in DIALOGUE {
                let mut request = vec![0; expected.len()];
                stream.read_exact(&mut request).expect("a request");
                assert_eq!(request, expected);
                stream.write_all(response).expect("a response");
            }
            respond(stream, "204 -")
        });
        assert_eq!(get(through("socks5", address), "http://web.test/a").expect("a response"), 204);
        assert!(proxy.join().expect("a request").starts_with("GET /a "));
    }
}

#[test]
fn redirect_selects_the_proxy_again() {
    let (last_address, last) = serve(|stream| respond(stream, "204 -"));
    let (proxy, _) = serve(move |stream| respond(stream, &format!("302 -\r\nLocation: http://{last_address}/")));
    let (first, _) = serve(|stream| respond(stream, "302 -\r\nLocation: http://web.test/"));
    assert_eq!(get_blocking(through("http", proxy), &format!("http://{first}/")).expect("a response"), 204);
    assert!(!last.join().expect("a request").contains(ENCODED_LOGIN));
}

#[test]
fn size_limit_of_a_proxy_reaches_the_caller_as_a_status() {
    for get in CLIENTS {
        let (address, _) = serve(|stream| respond(stream, "413 -\r\nX-Squid-Error: ERR_TOO_BIG 0"));
        assert_eq!(get(through("http", address), "http://web.test").expect("a response"), 413);
    }
}

#[test]
fn failed_proxy_is_named_without_its_login() {
    for get in CLIENTS {
        for (url, head, cause) in [
            ("http://web.test", "407 -", "the password"),
            ("http://web.test", "503 -\r\nX-Squid-Error: ERR_DNS_FAIL 0", "503"),
            ("https://web.test", "403 -", "403 Forbidden"),
            ("https://web.test", "hello", "not HTTP"),
        ] {
            let (address, _) = serve(move |stream| respond(stream, head));
            let error = get(through("http", address), url).expect_err(head).to_string();
            assert!(error.contains(&format!("the proxy http://{address} failed")) && error.contains(cause), "{error}");
            assert!(!error.contains("hunter"), "{error}");
        }
        let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
        let builder = through("http", silent.local_addr().expect("an address"));
        let error = get(builder.connect_timeout(Duration::from_millis(50)), "https://web.test").expect_err("silent");
        assert!(error.to_string().contains("the proxy"), "{error}");
    }
}

#[test]
fn self_signed_certificate_is_trusted_only_if_it_is_listed_and_has_the_name() {
    for get in CLIENTS {
        for (name, is_listed, expected) in
            [("127.0.0.1", true, Some(204)), ("127.0.0.1", false, None), ("other.test", true, None)]
        {
            let (pem, tls) = self_signed(name);
            let pem = if is_listed { pem } else { self_signed(name).0 };
            let (address, _) = serve(|stream| respond(StreamOwned::new(tls, stream), "204 -"));
            let builder = ClientBuilder::direct().trusting(pem.as_bytes()).expect("PEM");
            assert_eq!(get(builder, &format!("https://{address}/")).ok(), expected, "{name} {is_listed}");
        }
    }
    assert!(ClientBuilder::direct().trusting(b"no certificate").is_err());
}

#[test]
fn reason_is_one_limited_line() {
    assert_eq!(status_with_reason(http::StatusCode::GONE, b" no\r\n\x1bchannel\n"), "410 Gone: no channel");
    assert_eq!(excerpt(&"é".repeat(9_999)).chars().count(), EXCERPT_CHARACTERS);
}
