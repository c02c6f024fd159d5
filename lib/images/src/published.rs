//! Finds which image a registry has under a tag, without pulling it.

use crate::connection::{Result, UpstreamError, refused};
use crate::settings::Source;
use crate::upstream::{MANIFEST_TIMEOUT, MANIFEST_TYPES, Upstream};
use http::header::ACCEPT;
use http::{HeaderMap, HeaderValue, Method};
use http_body_util::{BodyExt, Limited};
use serde_json::Value;

const MANIFEST_LIMIT_BYTES: usize = 4 << 20;
/// The most images of one architecture that are read from an index.
const VARIANTS_LIMIT: usize = 4;

/// The digests of the configurations of the tag's Linux images for `architecture`. Unlike a manifest's digest, that of the
/// configuration survives `docker save`.
pub async fn config_digests(source: Source, tag: &str, architecture: &str) -> Result<Vec<String>> {
    let upstream = Upstream::open(source, tag).await?;
    let top = manifest(&upstream, tag).await?;
    let is_wanted =
        |entry: &&Value| entry["platform"]["os"] == "linux" && entry["platform"]["architecture"] == architecture;
    let variants = top["manifests"].as_array().into_iter().flatten().filter(is_wanted).take(VARIANTS_LIMIT);
    let digests: Vec<&str> = variants.filter_map(|entry| entry["digest"].as_str()).collect();
    let config = |manifest: &Value| manifest["config"]["digest"].as_str().map(str::to_owned);
    let mut configs = Vec::from_iter(config(&top));
    for digest in digests {
        // It becomes part of a URL.
        if !digest.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b':') {
            return Err(refused("its index has an invalid digest"));
        }
        configs.extend(config(&manifest(&upstream, digest).await?));
    }
    Ok(configs)
}

async fn manifest(upstream: &Upstream, version: &str) -> Result<Value> {
    let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(MANIFEST_TYPES))]);
    let read = async {
        let response =
            upstream.read(Method::GET, &format!("manifests/{version}"), &headers).await?.into_success().await?;
        let body = Limited::new(response.into_body(), MANIFEST_LIMIT_BYTES).collect().await.map_err(refused)?;
        serde_json::from_slice(&body.to_bytes()).map_err(refused)
    };
    let late = |_| UpstreamError::Unreachable(format!("no manifest within {} s", MANIFEST_TIMEOUT.as_secs()));
    tokio::time::timeout(MANIFEST_TIMEOUT, read).await.map_err(late)?
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::io::{BufRead, BufReader, Write};

    fn document(request: &str) -> Value {
        let entry = |architecture: &str| {
            let platform = json!({"os": "linux", "architecture": architecture});
            json!({"digest": format!("sha256:{architecture}"), "platform": platform})
        };
        match request.split(['/', ' ']).nth(5) {
            Some("multi") => json!({"manifests": [entry("arm64"), entry("amd64")]}),
            version => json!({"config": {"digest": format!("config of {}", version.unwrap_or_default())}}),
        }
    }

    #[tokio::test]
    async fn tag_leads_to_the_configuration_for_the_architecture() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(std::io::Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let body = head.first().map(|request| document(request).to_string()).unwrap_or_default();
                _ = write!(
                    stream,
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        let mut source = crate::Registries::default().sources(&address.to_string(), "shop", None).remove(0);
        source.url = format!("http://{address}/v2/shop");
        for (tag, architecture, expected) in [
            ("single", "amd64", vec!["config of single"]),
            ("multi", "amd64", vec!["config of sha256:amd64"]),
            ("multi", "s390x", vec![]),
        ] {
            assert_eq!(config_digests(source.clone(), tag, architecture).await.expect("digests"), expected);
        }
    }
}
