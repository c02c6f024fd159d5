//! Reads a file in the format of k3s' `registries.yaml`: <https://docs.k3s.io/installation/private-registry>.
//!
//! The certificates that it names are read too, so that nodes need no files.

use crate::field::Field;
use crate::settings::{
    Credentials, DOCKER_HUB, DOCKER_HUB_SERVER, Host, Mirror, Registries, Tls, WILDCARD, canonical, host_of,
};
use crate::tls;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use kubus_manifest::{Spelled, Warning};
use regex::Regex;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;

/// The limit of the file, and of each file that it names.
pub const FILE_LIMIT_BYTES: u64 = 512 << 10;
/// Each endpoint that is down delays a pull by its connect timeout.
const ENDPOINTS_LIMIT: usize = 32;

/// Why a file is refused.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// It is not YAML.
    #[error(transparent)]
    Syntax(#[from] kubus_manifest::Error),
    /// It is empty, or another kind of file.
    #[error("expected one YAML document with the fields mirrors and configs")]
    Documents,
    /// The path of a field, and what is wrong with it.
    #[error("{0}: {1}")]
    Field(String, String),
}

pub(crate) type Result<T> = std::result::Result<T, FileError>;

/// A valid file.
pub struct Parsed {
    /// Its settings.
    pub registries: Registries,
    /// What is valid, but may not be meant.
    pub warnings: Vec<String>,
}

/// Paths are relative to `directory`.
pub fn parse(bytes: &[u8], directory: &Path) -> Result<Parsed> {
    let parsed = kubus_manifest::parse_file(bytes)?;
    let mut remarks = Vec::new();
    for warning in parsed.warnings {
        match warning {
            Warning::RepeatedKey { .. } => remarks.push(warning.to_string()),
            other => return Err(other.into_error().into()),
        }
    }
    // The settings are replaced, so a wrong file or a broken pipe must not count as "no settings".
    let value = match parsed.documents.first() {
        Some(value @ Value::Object(_)) => value,
        None if !bytes.trim_ascii().is_empty() => &Value::Null,
        _ => return Err(FileError::Documents),
    };
    if parsed.documents.len() > 1 {
        remarks.push("only the first YAML document is read".to_owned());
    }
    let spellings = kubus_manifest::parse_spelled(&String::from_utf8_lossy(bytes)).unwrap_or_default();
    let remarks = RefCell::new(remarks);
    let root = Field::root(value, spellings.iter().find(|document| matches!(document, Spelled::Map(_))), &remarks);
    let [mirrors, configs] = root.fields(["mirrors", "configs"])?;
    let mut registries =
        Registries { mirrors: by_host(&mirrors, mirror)?, hosts: by_host(&configs, |field| host(field, directory))? };
    if registries.hosts.get_mut(WILDCARD).and_then(|host| host.credentials.take()).is_some() {
        let field = configs.child(WILDCARD).child("auth");
        field.ignore("any registry that a pod names would get this password; list the hosts that it is for");
    }
    let remarks = remarks.take();
    if let Some(remark) = remarks.first().filter(|_| registries == Registries::default()) {
        return Err(FileError::Field("the file has no usable setting".to_owned(), remark.clone()));
    }
    Ok(Parsed { warnings: [remarks, warnings(&registries)].concat(), registries })
}

fn by_host<T: PartialEq + Default>(field: &Field, read: impl Fn(&Field) -> Result<T>) -> Result<BTreeMap<String, T>> {
    let mut entries = BTreeMap::<String, T>::new();
    for key in field.keys()? {
        let entry = field.child(key);
        // k3s' manual has a URL as a key.
        let url = endpoint(key.trim_end_matches("/v1/")).filter(|url| url.splitn(4, '/').last() == Some("v2"));
        let name = if key == WILDCARD { Some(WILDCARD.to_owned()) } else { url.as_deref().map(host_of) };
        let Some(name) = name.filter(|_| !key.starts_with("http:")) else {
            entry.refuse_or_ignore(
                entry.child("fallback").boolean()? == Some(false),
                "expected HOST, HOST:PORT or \"*\" as the key",
            )?;
            continue;
        };
        let settings = read(&entry)?;
        let known = entries.entry(name.clone()).or_default();
        if *known == T::default() {
            *known = settings;
        } else if *known != settings && settings != T::default() {
            return Err(entry.error(format!("another entry is for {name} too, with other settings")));
        }
    }
    Ok(entries)
}

fn mirror(field: &Field) -> Result<Mirror> {
    let [endpoints, rewrites, fallback] = field.fields(["endpoint", "rewrite", "fallback"])?;
    let mut mirror = Mirror { is_exclusive: fallback.boolean()? == Some(false), ..Mirror::default() };
    for item in endpoints.items()? {
        match item.text()?.and_then(endpoint) {
            Some(url) if mirror.endpoints.contains(&url) => item.ignore("it is listed twice"),
            Some(url) => mirror.endpoints.push(url),
            None => {
                item.refuse_or_ignore(mirror.is_exclusive, "expected http(s)://HOST[:PORT][/PATH], without a user")?
            }
        }
    }
    if mirror.endpoints.len() > ENDPOINTS_LIMIT {
        return Err(endpoints.error(format!("there are more than {ENDPOINTS_LIMIT}")));
    }
    for pattern in rewrites.keys()? {
        let entry = rewrites.child(pattern);
        let regex = Regex::new(pattern).map_err(|error| entry.error(error))?;
        let replacement = entry.text()?.unwrap_or_default();
        if let Some(group) = unknown_group(&regex, replacement) {
            return Err(
                entry.error(format!("the pattern has no group {group:?}; write a group as (…), and use it as ${{1}}"))
            );
        }
        mirror.rewrites.push((pattern.clone(), replacement.to_owned()));
    }
    // A YAML mapping has no order.
    mirror.rewrites.sort_by_key(|(pattern, _)| std::cmp::Reverse(pattern.len()));
    if mirror.endpoints.is_empty() && mirror != Mirror::default() {
        field.refuse_or_ignore(mirror.is_exclusive, "rewrite and fallback need at least one endpoint")?;
        mirror.rewrites.clear();
    }
    Ok(mirror)
}

/// A group that `replacement` names and `pattern` lacks. It would be replaced by nothing.
fn unknown_group<'a>(pattern: &Regex, replacement: &'a str) -> Option<&'a str> {
    let is_known = |name: &str| match name.parse::<usize>() {
        Ok(index) => index < pattern.captures_len(),
        Err(_) => pattern.capture_names().any(|known| known == Some(name)),
    };
    let references = replacement.split('$').skip(1).map(|rest| rest.trim_start_matches('{'));
    let mut names = references.filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    names.find(|name| !is_known(name))
}

/// Completes an endpoint as k3s does: HTTPS but for other ports of loopback, and `/v2` unless it has a path.
fn endpoint(text: &str) -> Option<String> {
    let has_scheme = text.contains("://");
    let uri: Uri = if has_scheme { text.parse() } else { format!("https://{text}").parse() }.ok()?;
    let authority = uri.authority().filter(|authority| !authority.host().is_empty())?;
    let has_valid_port = authority.port_u16().is_some() || authority.as_str() == authority.host();
    let is_loopback = ["localhost", "127.0.0.1", "[::1]"].contains(&authority.host());
    let is_plain = !has_scheme && is_loopback && authority.port_u16().is_some_and(|port| port != 443);
    let scheme =
        if is_plain { "http" } else { uri.scheme_str().filter(|scheme| ["http", "https"].contains(scheme))? };
    let host = if canonical(authority.as_str()) == DOCKER_HUB { DOCKER_HUB_SERVER } else { authority.as_str() };
    let path = Some(uri.path().trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/v2");
    (has_valid_port && !text.contains(['@', '?', '#', '*', ','])).then(|| format!("{scheme}://{host}{path}"))
}

fn host(field: &Field, directory: &Path) -> Result<Host> {
    let [auth, tls] = field.fields(["auth", "tls"])?;
    let [ca, certificate, key, insecure] = tls.fields(["ca_file", "cert_file", "key_file", "insecure_skip_verify"])?;
    let client = match (certificate.file(directory)?, key.file(directory)?) {
        (Some(_), None) => return Err(key.error("cert_file needs it")),
        (None, Some(_)) => return Err(certificate.error("key_file needs it")),
        (certificate, key) => certificate.zip(key),
    };
    let settings = Tls { ca: ca.file(directory)?, client, is_insecure: insecure.boolean()?.unwrap_or(false) };
    tls::client_config(&settings).map_err(|error| tls.child(error.field).error(error.cause))?;
    Ok(Host { credentials: credentials(&auth)?, tls: settings })
}

fn credentials(field: &Field) -> Result<Option<Credentials>> {
    let [username, password, auth, token] = field.fields(["username", "password", "auth", "identity_token"])?;
    let basic = |(username, password): (&str, &str)| Credentials {
        username: username.to_owned(),
        password: password.to_owned(),
        identity_token: None,
    };
    let encoded = auth.text()?.map(|encoded| {
        let decoded = STANDARD.decode(encoded.trim()).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.as_deref().and_then(|text| text.trim_end_matches('\n').split_once(':'));
        pair.map(basic).ok_or_else(|| auth.error("expected USERNAME:PASSWORD in base64"))
    });
    let secret = password.text()?;
    let named = username.text()?.map(|name| Ok(basic((name, secret.unwrap_or_default()))));
    if named.is_none() && secret.is_some() {
        password.ignore("it has no username");
    }
    let refreshing =
        token.text()?.map(|token| Ok(Credentials { identity_token: Some(token.to_owned()), ..basic(("", "")) }));
    // containerd's order of precedence.
    let logins = [(named, &username), (refreshing, &token), (encoded, &auth)];
    let mut given = logins.into_iter().filter_map(|(login, field)| Some((login?, field)));
    let chosen = given.next().map(|(login, _)| login).transpose()?;
    for (login, field) in given {
        if login.ok() != chosen {
            field.ignore("the first of username, identity_token and auth applies");
        }
    }
    Ok(chosen)
}

fn warnings(registries: &Registries) -> Vec<String> {
    let mut warnings = Vec::new();
    let has_wildcard = registries.mirrors.get(WILDCARD).is_some_and(|mirror| !mirror.endpoints.is_empty());
    for (registry, mirror) in &registries.mirrors {
        if mirror.endpoints.is_empty() && !has_wildcard {
            warnings.push(format!("mirrors.{registry:?} has no endpoint and no effect; nodes do not share images"));
        }
        for url in &mirror.endpoints {
            let host = host_of(url);
            let without_port = |host: &str| host.split(':').next().map(str::to_owned);
            let similar = registries.hosts.keys().find(|name| without_port(name) == without_port(&host));
            if let Some(name) = similar.filter(|_| !registries.hosts.contains_key(&host)) {
                warnings.push(format!("configs.{name:?} does not apply to {url}, which has another port"));
            }
            if url.starts_with("http:") && registries.credentials(&host).is_some() {
                warnings.push(format!("the password for {host} is sent unencrypted to {url}"));
            }
            if !url.split('/').any(|part| part == "v2") {
                warnings.push(format!("{url} lacks /v2, which Kubus adds only to an endpoint without a path"));
            }
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_the_field_and_no_password() {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("text"), "no PEM").expect("a file");
        for (file, expected) in [
            ("", "expected one YAML document"),
            ("auths: {a: {auth: 4711}}", "no usable setting: auths"),
            ("mirrors:\na: {endpoint: [b]}", "no usable setting: a"),
            ("mirrors: {a: {endpoint: ['ftp://b'], fallback: false}}", "mirrors.a.endpoint[0]: expected http"),
            ("mirrors: {a/team: {endpoint: [b], fallback: false}}", "expected HOST"),
            ("mirrors: {a: {fallback: false}}", "need at least one endpoint"),
            ("mirror: {}", "mirror: unknown field"),
            ("mirrors: {a.test: {endpoints: [b]}}", "mirrors.\"a.test\".endpoints: unknown field"),
            ("mirrors: {a: {endpoint: b}}", "mirrors.a.endpoint: expected a list"),
            ("mirrors: {a: {endpoint: [b], rewrite: {'(': z}}}", "mirrors.a.rewrite.\"(\""),
            ("mirrors: {a: {endpoint: [b], rewrite: {'(.*)': $1_copy}}}", "no group \"1_copy\""),
            (
                "configs: {docker.io: {auth: {username: a}}, index.docker.io: {auth: {username: b}}}",
                "another entry is for docker.io",
            ),
            ("configs: {a: {auth: {username: u, password: [4711]}}}", "configs.a.auth.password: expected text"),
            ("configs: {a: {tls: {ca_file: missing}}}", "configs.a.tls.ca_file: cannot read"),
            ("configs: {a: {tls: {ca_file: text}}}", "configs.a.tls.ca_file: it has no certificate"),
            ("configs: {a: {tls: {cert_file: text}}}", "configs.a.tls.key_file"),
        ] {
            let error = parse(file.as_bytes(), directory.path()).err().expect(file).to_string();
            assert!(error.contains(expected) && !error.contains("4711"), "{file}: {error}");
        }
    }

    #[test]
    fn what_k3s_skips_is_skipped_with_a_warning() {
        for (file, expected) in [
            ("mirrors: {a: {endpoint: [b, 'https://u:4711@b']}}", "mirrors.a.endpoint[1]: ignored: expected http"),
            ("mirrors: {a: {endpoint: ['b:99999']}}", "mirrors.a.endpoint[0]"),
            ("mirrors: {a: {endpoint: ['ftp://b']}}", "mirrors.a.endpoint[0]"),
            ("mirrors: {a/team: {endpoint: [b]}, c: {}}", "mirrors.\"a/team\": ignored: expected HOST"),
            ("mirrors: {'*.test': {endpoint: [b]}, c: {}}", "expected HOST"),
            ("mirrors: {a: {rewrite: {x: z}}}", "mirrors.a: ignored: rewrite and fallback need"),
            ("configs: {'*': {auth: {username: u, password: '4711'}}}", "configs.\"*\".auth: ignored: any registry"),
            ("{auths: {a: {password: 4711}}, configs: {b: {}}}", "auths: ignored: unknown field"),
            ("configs: {a: {auth: {username: u, password: 4711, auth: dTpw}}}", "configs.a.auth.auth: ignored"),
        ] {
            let parsed = parse(file.as_bytes(), "/".as_ref()).expect(file);
            let warnings = parsed.warnings.join("; ");
            assert!(warnings.contains(expected) && !warnings.contains("4711"), "{file}: {warnings}");
            assert!(parsed.registries.credentials(WILDCARD).is_none());
        }
    }

    #[test]
    fn unquoted_login_keeps_its_spelling_under_two_names_of_docker_hub() {
        for password in ["007", "1.10", "yes", "1e3", "123456789012345678901234"] {
            let login = format!("{{auth: {{username: 12, password: {password}}}}}");
            let file = format!("auths: {{}}\nconfigs: {{docker.io: {login}, registry-1.docker.io: {login}}}");
            let parsed = parse(file.as_bytes(), "/".as_ref()).expect("valid");
            assert_eq!(parsed.registries.credentials(DOCKER_HUB).expect("a login").password, password);
            assert!(parsed.warnings.is_empty(), "{:?}", parsed.warnings);
        }
    }

    #[test]
    fn entries_that_have_no_effect_get_a_warning() {
        let file = "{mirrors: {a: {endpoint: ['b:5000']}, '*': null}, configs: {b: {auth: {identity_token: t}}}}";
        let warnings = parse(file.as_bytes(), "/".as_ref()).expect("valid").warnings;
        assert!(
            matches!(&warnings[..], [first, second] if first.contains("no effect") && second.contains("another port"))
        );
    }
}
