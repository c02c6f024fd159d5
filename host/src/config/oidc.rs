//! The `oidc-*` settings, which are saved with the cluster and passed to its API servers.

use super::HostConfig;
use super::field::Field;
use super::settings::Settings;
use super::value::Clearable;
use crate::Home;
use anyhow::{Context, ensure};
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// The copy of `--oidc-ca-file` in `pki/`.
pub const CA_FILE: &str = "oidc-ca.pem";
/// The start of the settings' names.
const PREFIX: &str = "oidc-";
const ISSUER: &str = "issuer-url";
const CLIENT_ID: &str = "client-id";
/// The algorithms that the API server verifies.
const ALGORITHMS: [&str; 8] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384"];

pub fn check_issuer(issuer: &str) -> anyhow::Result<()> {
    let is_url = issuer.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some_and(|host| !host.is_empty()));
    let is_valid = is_url && issuer.starts_with("https://") && !issuer.contains(['?', '#', '@']);
    ensure!(is_valid || issuer.is_empty(), "must be an https:// URL without a query, fragment or user");
    Ok(())
}

pub fn check_claims(claims: &[String]) -> anyhow::Result<()> {
    ensure!(claims.iter().all(|claim| claim.contains('=')), "must be KEY=VALUE");
    Ok(())
}

pub fn check_algorithms(names: &[String]) -> anyhow::Result<()> {
    let is_known = |name: &String| ALGORITHMS.contains(&name.as_str());
    ensure!(names.iter().all(is_known), "expected some of {}", ALGORITHMS.join(", "));
    Ok(())
}

/// kube-apiserver's flags for OpenID Connect. An empty value restores a flag's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcSettings {
    /// The values of each flag, by its name without `--oidc-`.
    flags: BTreeMap<String, Vec<String>>,
    /// The content of the CA file, so that control planes that join later have it too.
    pub ca: Option<String>,
}

/// Reads the CA certificates that the setting `name` names.
pub(crate) fn read_ca(name: &str, file: &Path) -> anyhow::Result<String> {
    let pem = kubus_manifest::read_text(file, SMALL_FILE_LIMIT_BYTES)
        .with_context(|| format!("--{name}: cannot read {}", file.display()))?;
    let mut roots = rustls::RootCertStore::empty();
    let is_valid =
        CertificateDer::pem_slice_iter(pem.as_bytes()).all(|one| one.is_ok_and(|one| roots.add(one).is_ok()));
    ensure!(is_valid && !roots.is_empty(), "--{name}: {} is not a PEM file of certificates", file.display());
    // The content travels in join tokens.
    ensure!(!pem.contains("PRIVATE KEY"), "--{name}: {} contains a private key; remove it", file.display());
    Ok(pem)
}

/// Whether one of these settings is given.
pub(crate) fn is_given(config: &HostConfig) -> bool {
    config.given().any(|field| field.name.starts_with(PREFIX))
}

pub(crate) fn turns_off(config: &HostConfig) -> bool {
    config.oidc_issuer_url.as_deref() == Some("")
}

impl Settings {
    /// The OIDC settings, also while it is turned off.
    pub(crate) fn oidc_settings(&self) -> Option<&OidcSettings> {
        self.oidc.as_ref().or(self.paused_oidc.as_ref())
    }

    /// Applies the OIDC settings. Turning it off keeps the others, so that its return admits no more users than before.
    pub(super) fn change_oidc(&mut self, config: &HostConfig) -> anyhow::Result<()> {
        if !is_given(config) {
            return Ok(());
        }
        let changed = OidcSettings::changed(self.oidc_settings().cloned(), config)?;
        if turns_off(config) || (!changed.has(ISSUER) && self.paused_oidc.is_some()) {
            self.oidc = None;
            self.paused_oidc = Some(changed).filter(|paused| !paused.is_default());
            return Ok(());
        }
        ensure!(
            changed.has(ISSUER) && changed.has(CLIENT_ID),
            "OIDC needs both --oidc-issuer-url and --oidc-client-id"
        );
        self.oidc = Some(changed);
        self.paused_oidc = None;
        Ok(())
    }
}

impl OidcSettings {
    fn has(&self, name: &str) -> bool {
        self.flags.get(name).is_some_and(|values| !values.is_empty())
    }

    fn is_default(&self) -> bool {
        let defaults = HostConfig::defaults();
        let default_of = |name: &str| {
            let field = Field::find(&format!("{PREFIX}{name}"))?;
            Some(field.word(&field.value(&defaults)?))
        };
        self.ca.is_none()
            && self.flags.iter().all(|(name, values)| values.is_empty() || default_of(name) == Some(values.join(",")))
    }

    /// The `saved` settings with those that were given.
    fn changed(saved: Option<Self>, config: &HostConfig) -> anyhow::Result<Self> {
        let mut settings = saved.unwrap_or_default();
        let single = |value: &Option<String>| value.clone().map(|value| vec![value]);
        for (name, values) in [
            (ISSUER, single(&config.oidc_issuer_url)),
            (CLIENT_ID, single(&config.oidc_client_id)),
            ("username-claim", single(&config.oidc_username_claim)),
            ("username-prefix", single(&config.oidc_username_prefix)),
            ("groups-claim", single(&config.oidc_groups_claim)),
            ("groups-prefix", single(&config.oidc_groups_prefix)),
            ("required-claim", config.oidc_required_claim.clone()),
            ("signing-algs", config.oidc_signing_algs.clone()),
        ] {
            if let Some(mut values) = values {
                values.retain(|value| !value.is_empty());
                settings.flags.insert(name.to_owned(), values);
            }
        }
        if let Some(Clearable(file)) = &config.oidc_ca_file {
            settings.ca = file.as_deref().map(|file| read_ca("oidc-ca-file", file)).transpose()?;
        }
        Ok(settings)
    }

    /// The saved settings, with the home's copy of the CA file.
    pub fn config(&self, home: &Home) -> HostConfig {
        let ca_file = self.ca.as_ref().map(|_| home.pki(CA_FILE));
        let mut config = HostConfig { oidc_ca_file: Clearable::from_saved(&ca_file), ..HostConfig::default() };
        for (name, values) in self.flags.iter().filter(|(_, values)| !values.is_empty()) {
            if let Some(field) = Field::find(&format!("{PREFIX}{name}")) {
                // The values were checked before they were saved.
                _ = field.set(&mut config, values);
            }
        }
        // Without it, a new host would take the settings of a paused provider for incomplete ones.
        config.oidc_issuer_url.get_or_insert_default();
        config
    }

    /// The API server's arguments.
    pub fn arguments(&self, home: &Home) -> Vec<String> {
        let flags = self.flags.iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value)));
        let ca = self.ca.as_ref().map(|_| format!("--oidc-ca-file={}", home.pki(CA_FILE).display()));
        flags.map(|(name, value)| format!("--oidc-{name}={value}")).chain(ca).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(mut saved: Settings, flags: &str) -> anyhow::Result<Settings> {
        saved.change_oidc(&crate::config::tests::from_flags(flags)?)?;
        Ok(saved)
    }

    fn arguments(settings: &Settings) -> Vec<String> {
        settings.oidc.iter().flat_map(|oidc| oidc.arguments(&Home::at("/home".into()))).collect()
    }

    #[test]
    fn omitted_flags_are_kept_and_an_empty_issuer_turns_oidc_off() {
        let first = "--oidc-issuer-url=https://id.example --oidc-client-id=a --oidc-groups-claim=groups";
        let saved = apply(apply(Settings::default(), first).expect(first), "").expect("no flags");
        let saved = apply(saved, "--oidc-client-id=b --oidc-groups-claim=").expect("a change");
        assert_eq!(arguments(&saved), ["--oidc-client-id=b", "--oidc-issuer-url=https://id.example"]);
        assert_eq!(apply(saved, "--oidc-issuer-url=").expect("off").oidc, None);
        assert_eq!(apply(Settings::default(), "--oidc-issuer-url=").expect("off").paused_oidc, None);
    }

    #[test]
    fn restrictions_outlast_a_pause_and_its_printed_configuration() {
        let issuer = "--oidc-issuer-url=https://id.example";
        let on = apply(Settings::default(), &format!("{issuer} --oidc-client-id=a --oidc-required-claim=team=ops"));
        let on = on.expect("valid");
        let paused = apply(on.clone(), "--oidc-issuer-url=").expect("off");
        let printed = paused.oidc_settings().expect("they are kept").config(&Home::at("/home".into()));
        let mut restored = Settings::default();
        restored.change_oidc(&printed).expect("valid");
        for settings in [paused, restored] {
            assert!(arguments(&settings).is_empty());
            assert_eq!(arguments(&apply(settings, issuer).expect("on")), arguments(&on));
        }
    }

    #[test]
    fn flags_that_would_stop_the_api_server_are_refused() {
        let valid = "--oidc-client-id=a --oidc-issuer-url=https://id.example";
        for (flags, expected) in [
            ("--oidc-groups-claim=groups".to_owned(), "needs both"),
            ("--oidc-issuer-url=https://id.example".to_owned(), "needs both"),
            (valid.replace("https", "http"), "must be an https:// URL"),
            (format!("{valid}?a=b"), "must be an https:// URL"),
            (format!("{valid} --oidc-required-claim=team"), "KEY=VALUE"),
            (format!("{valid} --oidc-signing-algs=RS256,HS256"), "HS256"),
            (format!("{valid} --oidc-ca-file=/dev/null"), "not a PEM file"),
        ] {
            let error = apply(Settings::default(), &flags).expect_err(&flags).to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
