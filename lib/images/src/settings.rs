//! The settings as they are stored, and the sources that they give an image. Pure.

use regex::Regex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Where the settings are stored. The API server lets every node read this Secret.
pub const SECRET_NAMESPACE: &str = "kube-system";
/// See [`SECRET_NAMESPACE`].
pub const SECRET_NAME: &str = "kubus-registries";
/// The key with [`Registries`] as JSON.
pub const SECRET_KEY: &str = "registries.json";

/// Stands for every registry that has no entry.
pub(crate) const WILDCARD: &str = "*";
pub(crate) const DOCKER_HUB: &str = "docker.io";
pub(crate) const DOCKER_HUB_SERVER: &str = "registry-1.docker.io";

/// The settings of all registries. An agent refuses the fields of a later release instead of ignoring them.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Registries {
    /// By the registry in images' names.
    pub(crate) mirrors: BTreeMap<String, Mirror>,
    /// By the host and port that is contacted.
    pub(crate) hosts: BTreeMap<String, Host>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Mirror {
    /// URLs without a slash at their end, to which a repository's path is appended.
    pub endpoints: Vec<String>,
    /// Patterns and their replacements. The first that matches applies.
    pub rewrites: Vec<(String, String)>,
    /// Whether the registry itself is never asked.
    pub is_exclusive: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Host {
    pub credentials: Option<Credentials>,
    pub tls: Tls,
}

/// What a registry is logged in to with.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Credentials {
    /// User name.
    pub username: String,
    /// Password.
    pub password: String,
    /// An OAuth refresh token, instead of both.
    pub identity_token: Option<String>,
}

/// The texts are in PEM format.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Tls {
    pub ca: Option<String>,
    /// A certificate chain and its key.
    pub client: Option<(String, String)>,
    pub is_insecure: bool,
}

/// One place to pull an image from.
#[derive(Clone)]
pub struct Source {
    /// The URL of the repository.
    pub url: String,
    /// Whether Docker can pull from it with its own settings.
    pub is_plain_pull: bool,
    /// The image's registry, if this is another host.
    pub(crate) mirror_of: Option<String>,
    pub(crate) repository: String,
    pub(crate) host: Host,
    /// The credentials of the hosts that a mirror may redirect to. A registry that a pod names cannot make use of them.
    pub(crate) redirect_logins: BTreeMap<String, Credentials>,
}

/// One spelling for each host, so that Docker Hub's names and the default port find their settings.
pub(crate) fn canonical(host: &str) -> String {
    match host.to_ascii_lowercase().trim_end_matches(":443") {
        "index.docker.io" | DOCKER_HUB_SERVER => DOCKER_HUB.to_owned(),
        other => other.to_owned(),
    }
}

pub(crate) fn host_of(url: &str) -> String {
    canonical(url.split('/').nth(2).unwrap_or_default())
}

impl Registries {
    /// The credentials for pods that have none for `registry`.
    pub fn credentials(&self, registry: &str) -> Option<&Credentials> {
        self.hosts.get(&canonical(registry))?.credentials.as_ref()
    }

    /// Where to try the repository `path` of `registry`, in order. `login` is for the registry, and goes to no other host.
    pub fn sources(&self, registry: &str, path: &str, login: Option<&Credentials>) -> Vec<Source> {
        let registry = canonical(registry);
        let is_official = registry == DOCKER_HUB && !path.contains('/');
        let path = if is_official { format!("library/{path}") } else { path.to_owned() };
        let configured = self.hosts.iter().filter_map(|(name, host)| Some((name.clone(), host.credentials.clone()?)));
        let logins: BTreeMap<_, _> = configured.chain(login.map(|login| (registry.clone(), login.clone()))).collect();
        let source = |endpoint: &str, repository: &str| {
            let name = host_of(endpoint);
            let is_mirror = name != registry;
            let tls = self.hosts.get(&name).or(self.hosts.get(WILDCARD)).map(|host| host.tls.clone());
            let credentials = if is_mirror { self.credentials(&name) } else { login }.cloned();
            Source {
                url: format!("{endpoint}/{repository}"),
                is_plain_pull: false,
                mirror_of: is_mirror.then(|| registry.clone()),
                repository: repository.to_owned(),
                host: Host { credentials, tls: tls.unwrap_or_default() },
                redirect_logins: if is_mirror { logins.clone() } else { BTreeMap::new() },
            }
        };
        let mirror = self.mirrors.get(&registry).or(self.mirrors.get(WILDCARD)).cloned().unwrap_or_default();
        let rewritten = mirror.rewrite(&path);
        let mut sources: Vec<Source> = mirror.endpoints.iter().map(|endpoint| source(endpoint, &rewritten)).collect();

        let server = if registry == DOCKER_HUB { DOCKER_HUB_SERVER } else { &registry };
        let mut original = source(&format!("https://{server}/v2"), &path);
        original.is_plain_pull = original.host.tls == Tls::default();
        // A port speaks one protocol, so a registry that is listed with HTTP is not tried again with HTTPS.
        let is_listed = sources.iter().any(|listed| listed.url.replacen("http:", "https:", 1) == original.url);
        sources.extend((!mirror.is_exclusive && !is_listed).then_some(original));
        sources
    }

    /// The settings as lines of text, without passwords and keys.
    pub fn describe(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (registry, mirror) in &self.mirrors {
            lines.push(format!("Images of {registry}:"));
            lines.extend(mirror.rewrites.iter().map(|(pattern, text)| format!("  rewrite {pattern} to {text}")));
            lines.extend(mirror.endpoints.iter().map(|endpoint| format!("  try {endpoint}")));
            lines.extend((!mirror.is_exclusive).then(|| "  try the registry itself, without rewrites".to_owned()));
        }
        for (name, Host { credentials, tls }) in &self.hosts {
            let login = credentials.as_ref().map(|credentials| match credentials.identity_token {
                Some(_) => "log in with an identity token".to_owned(),
                None => format!("log in as {}", credentials.username),
            });
            let settings = [
                login.as_deref(),
                tls.ca.as_ref().map(|_| "trust a private CA"),
                tls.client.as_ref().map(|_| "send a client certificate"),
                tls.is_insecure.then_some("do not verify its certificate"),
            ];
            lines.push(format!("Connections to {name}:"));
            lines.extend(settings.into_iter().flatten().map(|setting| format!("  {setting}")));
        }
        lines
    }
}

impl Mirror {
    fn rewrite(&self, path: &str) -> String {
        let apply = |(pattern, replacement): &(String, String)| {
            let pattern = Regex::new(pattern).ok().filter(|pattern| pattern.is_match(path))?;
            let rewritten = pattern.replace_all(path, replacement);
            // containerd cleans the path, and published patterns rely on that.
            Some(rewritten.split('/').filter(|segment| !segment.is_empty()).collect::<Vec<_>>().join("/"))
        };
        self.rewrites.iter().find_map(apply).unwrap_or_else(|| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
mirrors:
  docker.io:
    endpoint: ["https://cache.test/", "http://other.test:5000/v2/hub"]
    rewrite: {"^(.*)$": "all/$1", "^library/(.*)": "/official//$1"}
  plain.test:5000: {endpoint: ["http://plain.test:5000"]}
  closed.test: {endpoint: [cache.test], fallback: false}
  exempt.test:
  "*": {endpoint: ["localhost:5000"]}
configs:
  https://cache.test:443/v2: {auth: {username: cache, password: x}, tls: {ca_file: }}
  registry-1.docker.io: {auth: {auth: aHViOmE6Yg==}}
  exempt.test: {tls: {insecure_skip_verify: true}}
"#;

    fn registries() -> Registries {
        crate::file::parse(FILE.as_bytes(), "/".as_ref()).expect("valid").registries
    }

    /// Each source's URL and user, and `docker` for a plain pull.
    fn sources(registry: &str, path: &str) -> Vec<String> {
        let login = Credentials { username: "pod".to_owned(), ..Credentials::default() };
        let describe = |source: Source| {
            let user = source.host.credentials.map_or("-".to_owned(), |credentials| credentials.username);
            format!("{} {user}{}", source.url, if source.is_plain_pull { " docker" } else { "" })
        };
        registries().sources(registry, path, Some(&login)).into_iter().map(describe).collect()
    }

    #[test]
    fn mirrors_get_the_rewrite_and_only_the_registry_gets_its_login() {
        let expected = [
            "https://cache.test/v2/official/nginx cache",
            "http://other.test:5000/v2/hub/official/nginx -",
            "https://registry-1.docker.io/v2/library/nginx pod docker",
        ];
        assert_eq!(sources("index.docker.io", "nginx"), expected);
        assert_eq!(sources("plain.test:5000", "a"), ["http://plain.test:5000/v2/a pod"]);
        assert_eq!(registries().credentials("docker.io").map(|login| login.password.as_str()), Some("a:b"));
    }

    #[test]
    fn the_wildcard_applies_to_registries_without_an_entry_and_falls_back() {
        assert_eq!(sources("any.test", "a"), ["http://localhost:5000/v2/a -", "https://any.test/v2/a pod docker"]);
        assert_eq!(sources("exempt.test", "a"), ["https://exempt.test/v2/a pod"]);
        assert_eq!(sources("closed.test", "a"), ["https://cache.test/v2/a cache"]);
    }
}
