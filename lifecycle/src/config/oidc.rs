//! The `--oidc-*` flags of `kubus up`, which are saved with the cluster and passed to its API servers.

use crate::Home;
use anyhow::{Context, bail, ensure};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The copy of `--oidc-ca-file` in `pki/`.
pub const CA_FILE: &str = "oidc-ca.pem";
const ISSUER: &str = "issuer-url";
const CLIENT_ID: &str = "client-id";
/// The algorithms that the API server verifies.
const ALGORITHMS: [&str; 8] = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384"];

/// kube-apiserver's flags for OpenID Connect. An empty value restores a flag's default.
#[derive(clap::Args, Clone, Debug, Default, PartialEq)]
pub struct OidcArgs {
    /// https:// URL of an OpenID Connect provider whose ID tokens authenticate users; empty turns OIDC off
    #[arg(long, value_name = "URL")]
    oidc_issuer_url: Option<String>,
    /// Client ID that ID tokens must be issued for
    #[arg(long, value_name = "ID")]
    oidc_client_id: Option<String>,
    /// CA certificates of the provider, which are copied into the home [default: the system's]
    #[arg(long, value_name = "FILE")]
    oidc_ca_file: Option<String>,
    /// Claim that holds the user name [default: sub]
    #[arg(long, value_name = "CLAIM")]
    oidc_username_claim: Option<String>,
    /// Prefix of user names, or - for none [default: the issuer URL and #, or none for the email claim]
    #[arg(long, value_name = "PREFIX")]
    oidc_username_prefix: Option<String>,
    /// Claim that holds the user's groups
    #[arg(long, value_name = "CLAIM")]
    oidc_groups_claim: Option<String>,
    /// Prefix of group names
    #[arg(long, value_name = "PREFIX")]
    oidc_groups_prefix: Option<String>,
    /// Claim that ID tokens must have, with this value; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    oidc_required_claim: Vec<String>,
    /// Accepted signature algorithms [default: RS256]
    #[arg(long, value_name = "ALGORITHMS", value_delimiter = ',', value_parser = ALGORITHMS)]
    oidc_signing_algs: Vec<String>,
}

/// The saved flags.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OidcSettings {
    /// The values of each flag, by its name without `--oidc-`.
    flags: BTreeMap<String, Vec<String>>,
    /// The content of the CA file, so that control planes that join later have it too.
    pub ca: Option<String>,
}

impl OidcArgs {
    /// Applies the flags that were given. An API server that cannot start takes the cluster down, so they are checked
    /// here too.
    pub fn apply(&self, saved: Option<OidcSettings>, is_control_plane: bool) -> anyhow::Result<Option<OidcSettings>> {
        if *self == Self::default() {
            return Ok(saved);
        }
        ensure!(is_control_plane, "this host is a worker; set the --oidc flags on the control planes");
        if *self == (Self { oidc_issuer_url: Some(String::new()), ..Self::default() }) {
            return Ok(None);
        }
        let mut settings = saved.unwrap_or_default();
        for (name, values) in [
            (ISSUER, self.oidc_issuer_url.as_slice()),
            (CLIENT_ID, self.oidc_client_id.as_slice()),
            ("username-claim", self.oidc_username_claim.as_slice()),
            ("username-prefix", self.oidc_username_prefix.as_slice()),
            ("groups-claim", self.oidc_groups_claim.as_slice()),
            ("groups-prefix", self.oidc_groups_prefix.as_slice()),
            ("required-claim", self.oidc_required_claim.as_slice()),
            ("signing-algs", self.oidc_signing_algs.as_slice()),
        ] {
            if !values.is_empty() {
                let values = values.iter().filter(|value| !value.is_empty()).cloned().collect();
                settings.flags.insert(name.to_owned(), values);
            }
        }
        if let Some(file) = &self.oidc_ca_file {
            settings.ca = (!file.is_empty()).then(|| read_ca(file.into())).transpose()?;
        }
        settings.check()?;
        Ok(Some(settings))
    }
}

fn read_ca(file: PathBuf) -> anyhow::Result<String> {
    let pem =
        std::fs::read_to_string(&file).with_context(|| format!("--oidc-ca-file: cannot read {}", file.display()))?;
    let mut roots = rustls::RootCertStore::empty();
    let is_valid =
        CertificateDer::pem_slice_iter(pem.as_bytes()).all(|one| one.is_ok_and(|one| roots.add(one).is_ok()));
    ensure!(is_valid && !roots.is_empty(), "--oidc-ca-file: {} is not a PEM file of certificates", file.display());
    // The content travels in join tokens.
    ensure!(!pem.contains("PRIVATE KEY"), "--oidc-ca-file: {} contains a private key; remove it", file.display());
    Ok(pem)
}

impl OidcSettings {
    fn values(&self, name: &str) -> &[String] {
        self.flags.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    fn check(&self) -> anyhow::Result<()> {
        let ([issuer], [_]) = (self.values(ISSUER), self.values(CLIENT_ID)) else {
            bail!("OIDC needs both --oidc-issuer-url and --oidc-client-id")
        };
        let is_url = issuer.parse::<http::Uri>().is_ok_and(|uri| uri.host().is_some_and(|host| !host.is_empty()));
        ensure!(
            is_url && issuer.starts_with("https://") && !issuer.contains(['?', '#', '@']),
            "--oidc-issuer-url: {issuer:?} must be an https:// URL without a query, fragment or user"
        );
        if let Some(claim) = self.values("required-claim").iter().find(|claim| !claim.contains('=')) {
            bail!("--oidc-required-claim: {claim:?} must be KEY=VALUE");
        }
        Ok(())
    }

    /// The saved values by their flags' names, without the CA.
    pub fn fields(&self) -> impl Iterator<Item = (String, Value)> {
        let field = |(name, values): (&String, &Vec<String>)| {
            (format!("oidc-{name}"), if values.len() > 1 { json!(values) } else { json!(values.first()) })
        };
        self.flags.iter().map(field)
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
    use clap::{Args, FromArgMatches};

    fn apply(saved: Option<OidcSettings>, flags: &str) -> anyhow::Result<Option<OidcSettings>> {
        let command = OidcArgs::augment_args(clap::Command::new("up").no_binary_name(true));
        OidcArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?.apply(saved, true)
    }

    #[test]
    fn omitted_flags_are_kept_and_an_empty_issuer_turns_oidc_off() {
        let first = "--oidc-issuer-url=https://id.example --oidc-client-id=a --oidc-groups-claim=groups";
        let saved = apply(apply(None, first).expect(first), "").expect("no flags");
        let saved = apply(saved, "--oidc-client-id=b --oidc-groups-claim=").expect("a change");
        let arguments = saved.as_ref().expect("settings").arguments(&Home::at("/home".into()));
        assert_eq!(arguments, ["--oidc-client-id=b", "--oidc-issuer-url=https://id.example"]);
        assert_eq!(apply(saved, "--oidc-issuer-url=").expect("off"), None);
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
            let error = apply(None, &flags).expect_err(&flags).to_string();
            assert!(error.contains(expected), "{flags}: {error}");
        }
    }
}
