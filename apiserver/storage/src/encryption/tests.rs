//! Encryption, decryption, key rotation and configuration errors.

use super::*;
use std::path::Path;

const A: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=";
const B: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

fn parse(resources: &str) -> Result<Keyring, String> {
    let text = format!("apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: {resources}");
    Keyring::parse(Path::new("keys.yaml"), &text).map_err(|error| error.to_string())
}

/// Encrypts Secrets with the first of these keys.
fn keyring(secrets: &[&str]) -> Keyring {
    let keys: Vec<String> = secrets.iter().map(|s| format!("{{name: k{}, secret: {s}}}", &s[..2])).collect();
    let keys = keys.join(", ");
    parse(&format!("[{{resources: [secrets], providers: [{{aesgcm: {{keys: [{keys}]}}}}]}}]")).expect("parses")
}

#[test]
fn what_is_sealed_opens_in_its_place_alone() {
    let keyring = keyring(&[A]);
    let plain = b"\x81\xa1kmarker".to_vec();
    let sealed = keyring.seal("/secrets", b"here", plain.clone());
    assert!(!sealed.windows(6).any(|part| part == b"marker"));
    assert_ne!(sealed, keyring.seal("/secrets", b"here", plain.clone()), "every record has its own salt");
    assert_eq!(keyring.open(b"here", &sealed).expect("opens"), plain);
    assert_eq!(keyring.open(b"there", &sealed), Err(UnsealError::Damaged));
    for position in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[position] ^= 1;
        assert!(keyring.open(b"here", &changed).map_or(true, |opened| opened != plain), "byte {position}");
        assert!(keyring.open(b"here", &sealed[..position]).map_or(true, |opened| opened != plain), "{position} bytes");
    }
    assert_eq!(keyring.seal("/configmaps", b"here", plain.clone()), plain);
    assert_eq!(keyring.open(b"anywhere", &plain).expect("plain"), plain);
}

#[test]
fn the_first_key_seals_and_all_open() {
    let (old, both, new) = (keyring(&[A]), keyring(&[B, A]), keyring(&[B]));
    let by_old = old.seal("/secrets", b"p", vec![0x90]);
    let by_both = both.seal("/secrets", b"p", vec![0x90]);
    for (keyring, sealed, opens, is_current) in [
        (&old, &by_old, true, true),
        (&old, &by_both, false, false),
        (&both, &by_old, true, false),
        (&both, &by_both, true, true),
        (&new, &by_old, false, false),
        (&new, &by_both, true, true),
    ] {
        assert_eq!((keyring.open(b"p", sealed).is_ok(), keyring.is_current(sealed)), (opens, is_current));
    }
    let error = new.require(&old.writers()).expect_err("the old key is gone").to_string();
    let (old, new) = (old.writers()[0], new.writers()[0]);
    assert_eq!(
        error,
        format!("it is encrypted with a key (fingerprint {old}) that is not in keys.yaml, which has kAQ ({new})")
    );
    let error = Keyring::default().require(&[old]).expect_err("no key at all").to_string();
    assert!(error.ends_with("any key file: --encryption-provider-config is not set"), "{error}");
}

#[test]
fn resources_are_named_as_in_kubernetes() {
    let keys = format!("providers: [{{aesgcm: {{keys: [{{name: a, secret: {A}}}]}}}}]");
    for (names, covered, plain) in [
        ("[secrets, widgets.example.com]", vec!["/secrets", "example.com/widgets"], vec!["/pods", "other/widgets"]),
        ("['*.']", vec!["/secrets", "/pods"], vec!["apps/deployments"]),
        ("['*.apps']", vec!["apps/deployments"], vec!["/pods"]),
        ("['*.*']", vec!["apps/deployments", "/pods"], vec![]),
    ] {
        let keyring = parse(&format!("[{{resources: {names}, {keys}}}]")).expect("parses");
        assert!(covered.iter().all(|resource| keyring.covers(resource)), "{names}");
        assert!(!plain.iter().any(|resource| keyring.covers(resource)), "{names}");
    }
    // The first matching rule applies, and `identity` as the first provider disables encryption.
    let exempt = format!("[{{resources: [pods], providers: [{{identity: {{}}}}]}}, {{resources: ['*.*'], {keys}}}]");
    let keyring = parse(&exempt).expect("parses");
    assert_eq!((keyring.covers("/pods"), keyring.covers("/secrets")), (false, true));
}

#[test]
fn errors_name_the_place() {
    for (resources, expected) in [
        ("[{resources: [secrets], providers: []}]", "keys.yaml: resources[0].providers: at least one is required"),
        (
            "[{resources: [secrets], providers: [{aesgcm: {keys: [{name: a, secret: YWJj}]}}]}]",
            "keys.yaml: resources[0].providers[0].aesgcm.keys[0].secret: must have 16, 24 or 32 bytes, not 3",
        ),
        (
            "[{resources: ['*'], providers: [{identity: {}}]}]",
            "keys.yaml: resources[0].resources: \"*\" is not a valid resource; use secrets, deployments.apps, *.apps, *. or *.*",
        ),
        (
            "[{resources: [secrets], providers: [{aesgcm: {keys: []}}]}]",
            "keys.yaml: resources[0].providers[0]: must have either aesgcm with keys, or identity",
        ),
    ] {
        assert_eq!(parse(resources).expect_err(expected), expected);
    }
    let unknown = parse("[{resources: [secrets], providers: [{secretbox: {keys: []}}]}]").expect_err("not supported");
    assert!(
        unknown.starts_with("keys.yaml is not an EncryptionConfiguration: ") && unknown.contains("secretbox"),
        "{unknown}"
    );
}
