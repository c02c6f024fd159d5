//! Describes the certificates in Secrets that the user may read. Their private keys stay out of the browser.

use super::diagnosis::{check_namespace, limited};
use super::user::User;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::selector::is_dns_subdomain;
use kubus_proto::{ApiError, ApiRequest, Reason};
use serde_json::{Value, json};
use x509_parser::prelude::{ASN1Time, GeneralName, parse_x509_pem};

const TLS_TYPE: &str = "kubernetes.io/tls";

/// The TLS Secrets of a namespace or of the cluster. With a `name`, that Secret, whatever its type.
pub(super) async fn list(user: &User, namespace: &str, name: &str) -> Result<Value, ApiError> {
    check_namespace(namespace)?;
    if !name.is_empty() && (namespace.is_empty() || !is_dns_subdomain(name)) {
        return Err(ApiError::new(Reason::BadRequest, format!("{name:?} is not the name of a Secret in a namespace")));
    }
    user.require_authenticated().await?;
    limited(async {
        let secrets = read(user, namespace, name).await?;
        let reports = kubus_why::explain_all(user, &Vec::from_iter(&secrets)).await;
        let described = secrets.iter().zip(reports);
        let described = described.map(|(secret, report)| json!({"certificate": describe(secret), "report": report}));
        Ok(json!({"items": Vec::from_iter(described)}))
    })
    .await
}

async fn read(user: &User, namespace: &str, name: &str) -> Result<Vec<Value>, ApiError> {
    let path = match namespace {
        "" => "/api/v1/secrets".to_owned(),
        _ => format!("/api/v1/namespaces/{namespace}/secrets"),
    };
    // An Ingress may name an Opaque Secret, which `why` would not check as a certificate.
    let as_tls = |secret: &Value| {
        json!({"apiVersion": "v1", "kind": "Secret", "type": TLS_TYPE, "metadata": secret["metadata"],
            "data": secret["data"]})
    };
    if !name.is_empty() {
        return Ok(vec![as_tls(&user.get(&format!("{path}/{name}")).await?)]);
    }
    let query = format!("fieldSelector=type%3D{TLS_TYPE}");
    let list = user.call(ApiRequest { query, ..ApiRequest::new(Method::Get, path) }).await?;
    Ok(items(&list["items"]).map(as_tls).collect())
}

/// The first certificate of the chain.
fn describe(secret: &Value) -> Option<Value> {
    let bytes = STANDARD.decode(text(&secret["data"]["tls.crt"])).ok()?;
    let (_, pem) = parse_x509_pem(&bytes).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let names = alternatives.iter().flat_map(|extension| &extension.value.general_names);
    let mut names: Vec<&str> =
        names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None }).collect();
    if names.is_empty() {
        names.extend(certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()));
    }
    let time = |time: ASN1Time| Timestamp::from_second(time.timestamp()).unwrap_or(Timestamp::MAX);
    let described = json!({"names": names, "issuer": certificate.issuer().to_string(),
        "notAfter": time(certificate.validity().not_after)});
    Some(described)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_described_and_other_content_is_not() {
        let mut parameters = rcgen::CertificateParams::new(["shop.test".to_owned()]).expect("a name");
        parameters.not_after = rcgen::date_time_ymd(2031, 2, 3);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
        let secret = |pem: String| json!({"data": {"tls.crt": STANDARD.encode(pem)}});
        let described = describe(&secret(parameters.self_signed(&key).expect("a certificate").pem())).expect("valid");
        assert_eq!(described["names"], json!(["shop.test"]));
        assert_eq!(described["notAfter"], "2031-02-03T00:00:00Z");
        assert_eq!(describe(&secret(key.serialize_pem())), None);
    }
}
