//! Tokens against a provider whose keys the test sets. `tests/tests/team/oidc.rs` has a real issuer.

use super::*;
use crate::authenticate::jws::SigningKey;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, FromArgMatches};
use serde_json::json;
use tokio::time::Instant;

const ISSUER: &str = "https://id.example";

fn arguments(flags: &str) -> Result<OidcArguments, clap::Error> {
    let command = OidcArguments::augment_args(clap::Command::new("apiserver").no_binary_name(true));
    OidcArguments::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)
}

fn oidc(flags: &str, key: &SigningKey) -> Oidc {
    let flags = format!("--oidc-issuer-url={ISSUER} --oidc-client-id=kubus --oidc-signing-algs=RS256,ES256 {flags}");
    let oidc = Oidc::new(arguments(&flags).expect("flags")).expect("valid").expect("configured");
    publish(&oidc, key);
    oidc
}

fn publish(oidc: &Oidc, key: &SigningKey) {
    let set = json!({"keys": [{"kty": "oct", "k": "c2VjcmV0"}, {"kty": "future"}, key.public()]});
    let keys = keys::signing_keys(&set).expect("a key set");
    assert_eq!(keys.len(), 1);
    oidc.provider.record(Instant::now(), Some(keys));
}

fn token(key: &SigningKey, changes: &Value) -> String {
    let mut claims = json!({"iss": ISSUER, "aud": "kubus", "sub": "jane", "exp": clock::now().as_second() + 86_400});
    json_patch::merge(&mut claims, changes);
    key.sign(&claims).expect("signed")
}

#[tokio::test(start_paused = true)]
async fn claims_map_to_users_as_in_kubernetes() {
    let key = SigningKey::generate().expect("a key");
    let (email, groups) = ("--oidc-username-claim=email", "--oidc-username-prefix=- --oidc-groups-claim=groups");
    let prefixed = "--oidc-username-prefix=u: --oidc-groups-claim=groups --oidc-groups-prefix=g:";
    let now = clock::now().as_second();
    for (flags, changes, expected) in [
        ("", json!({"groups": ["ignored"]}), Some("https://id.example#jane")),
        ("", json!({"aud": ["other", "kubus"], "nbf": now + 60}), Some("https://id.example#jane")),
        (email, json!({"email": "j@x"}), Some("j@x")),
        (email, json!({"email": "j@x", "email_verified": true}), Some("j@x")),
        (groups, json!({"groups": "a"}), Some("jane a")),
        (groups, json!({}), Some("jane")),
        (prefixed, json!({"groups": ["a", "system:masters"]}), Some("u:jane g:a g:system:masters")),
        ("--oidc-required-claim=team=a", json!({"team": "a"}), Some("https://id.example#jane")),
        ("--oidc-required-claim=team=a", json!({"team": "b"}), None),
        ("--oidc-required-claim=team=a", json!({}), None),
        (email, json!({"email": "j@x", "email_verified": false}), None),
        (email, json!({"email": "j@x", "email_verified": "true"}), None),
        (email, json!({}), None),
        (groups, json!({"groups": ["system:masters"]}), None),
        (groups, json!({"sub": "system:kube-scheduler"}), None),
        (groups, json!({"groups": [1]}), None),
        (groups, json!({"_claim_names": {"groups": "source"}}), None),
        ("", json!({"sub": ""}), None),
        ("", json!({"aud": "other"}), None),
        ("", json!({"aud": []}), None),
        ("", json!({"aud": 1}), None),
        ("", json!({"aud": null}), None),
        ("", json!({"exp": now - 1}), None),
        ("", json!({"exp": null}), None),
        ("", json!({"exp": "never"}), None),
        ("", json!({"nbf": now + 3_600}), None),
        ("", json!({"nbf": "soon"}), None),
    ] {
        let user = oidc(flags, &key).authenticate(&token(&key, &changes)).await.expect("the issuer's");
        let found = user.as_ref().ok().map(|user| format!("{} {}", user.name, user.groups.join(" ")));
        assert_eq!(found, expected.map(|text| format!("{text} system:authenticated")), "{flags} {changes}: {user:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_providers_current_keys_are_trusted() {
    let (old, new) = (SigningKey::generate().expect("a key"), SigningKey::generate().expect("a key"));
    let oidc = oidc("", &old);
    let (old_token, new_token) = (token(&old, &json!({})), token(&new, &json!({})));
    let error = async |token: &str| oidc.authenticate(token).await.expect("the issuer's").err();
    assert_eq!((error(&old_token).await, error(&new_token).await), (None, Some(OidcError::Signature)));
    publish(&oidc, &new);
    assert_eq!((error(&old_token).await, error(&new_token).await), (Some(OidcError::Signature), None));
    oidc.provider.record(Instant::now(), None);
    assert_eq!(error(&new_token).await, None, "a short outage changes nothing");
    tokio::time::advance(keys::KEYS_TTL).await;
    assert_eq!(error(&new_token).await, Some(OidcError::NoKeys));
}

#[tokio::test(start_paused = true)]
async fn a_header_cannot_weaken_the_verification() {
    let key = SigningKey::generate().expect("a key");
    let (oidc, valid) = (oidc("", &key), token(&key, &json!({})));
    let rest = valid.split_once('.').expect("a header").1;
    for header in [
        json!({"alg": "none"}),
        json!({"alg": "HS256"}),
        json!({"alg": "RS256"}),
        json!({"alg": "ES256", "crit": ["x"]}),
    ] {
        let forged = format!("{}.{rest}", URL_SAFE_NO_PAD.encode(header.to_string()));
        assert!(!matches!(oidc.authenticate(&forged).await, Some(Ok(_))), "{header}");
    }
    for other in [token(&key, &json!({"iss": "https://id.example/"})), token(&key, &json!({"iss": [ISSUER]}))] {
        assert_eq!(oidc.authenticate(&other).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_header_may_have_fields_of_any_type() {
    let key = SigningKey::generate().expect("a key");
    let claims = json!({"iss": ISSUER, "aud": "kubus", "sub": "jane", "exp": clock::now().as_second() + 86_400});
    for (header, expected) in [
        (json!({"alg": "ES256", "gty": ["code"], "ver": 1, "jwk": {}, "kid": null}), None),
        (json!({"alg": "ES256", "crit": ["ver"], "ver": 1}), Some(OidcError::Header)),
        (json!({"alg": "ES256K"}), Some(OidcError::Header)),
    ] {
        let token = key.sign_with(&header, &claims).expect("signed");
        assert_eq!(oidc("", &key).authenticate(&token).await.expect("the issuer's").err(), expected, "{header}");
    }
}

#[test]
fn incomplete_or_insecure_flags_are_refused() {
    assert!(Oidc::new(arguments("").expect("no flags")).expect("valid").is_none());
    for flags in [
        "--oidc-client-id=a",
        "--oidc-username-claim=email",
        "--oidc-issuer-url=https://id.example",
        "--oidc-issuer-url=https://id.example --oidc-client-id=",
        "--oidc-issuer-url=http://id.example --oidc-client-id=a",
        "--oidc-issuer-url=https://id.example --oidc-client-id=a --oidc-signing-algs=HS256",
    ] {
        assert!(arguments(flags).map_err(anyhow::Error::from).and_then(Oidc::new).is_err(), "{flags}");
    }
}
