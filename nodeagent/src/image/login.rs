//! Registry credentials from `imagePullSecrets` and Docker's `config.json`.
//! <https://kubernetes.io/docs/tasks/configure-pod-container/pull-image-private-registry/>

use super::reference::Reference;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1::Secret;
pub use kubus_runtime::Login;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Key of a Secret of type `kubernetes.io/dockerconfigjson`.
const CONFIG_JSON: &str = ".dockerconfigjson";
/// Key of a Secret of type `kubernetes.io/dockercfg`.
const CONFIG: &str = ".dockercfg";
/// Names that Docker's own registry has, beside that in images' names.
const DOCKER_HUB: [&str; 3] = ["index.docker.io", "docker.io", "registry-1.docker.io"];

/// Logins by registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logins(Vec<(String, Login)>);

#[derive(Deserialize)]
struct ConfigJson {
    auths: BTreeMap<String, Entry>,
}

#[derive(Deserialize)]
struct Entry {
    #[serde(default)]
    username: String,
    #[serde(default)]
    password: String,
    /// Both in one, in base64.
    auth: Option<String>,
    #[serde(rename = "identitytoken")]
    identity_token: Option<String>,
}

impl Entry {
    fn login(self) -> Login {
        let Self { mut username, mut password, auth, identity_token } = self;
        let decoded = auth.and_then(|auth| String::from_utf8(STANDARD.decode(auth.trim()).ok()?).ok());
        if let Some((user, word)) = decoded.as_deref().and_then(|both| both.split_once(':')) {
            (username, password) = (user.to_owned(), word.trim_end_matches('\0').to_owned());
        }
        Login { username, password, identity_token }
    }
}

impl Logins {
    /// Adds those of a Secret; false where it has none that can be read.
    pub fn add(&mut self, secret: &Secret) -> bool {
        let data = |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map(|bytes| bytes.0.as_slice());
        match (data(CONFIG_JSON), data(CONFIG)) {
            (Some(bytes), _) => self.add_config(bytes),
            (None, Some(bytes)) => serde_json::from_slice(bytes).map(|entries| self.add_entries(entries)).is_ok(),
            (None, None) => false,
        }
    }

    /// Adds those of a Docker `config.json`; false if it cannot be read.
    pub(super) fn add_config(&mut self, bytes: &[u8]) -> bool {
        serde_json::from_slice(bytes).map(|config: ConfigJson| self.add_entries(config.auths)).is_ok()
    }

    fn add_entries(&mut self, entries: BTreeMap<String, Entry>) {
        self.0.extend(entries.into_iter().map(|(place, entry)| (place, entry.login())));
    }

    /// The credentials for an image, the most specific match first.
    pub fn of(&self, image: &Reference) -> Vec<&Login> {
        let name = image.text.split('@').next().unwrap_or_default();
        let mut found: Vec<(usize, &Login)> =
            self.0.iter().filter_map(|(place, login)| Some((fits(place, &image.registry, name)?, login))).collect();
        found.sort_by_key(|(length, _)| std::cmp::Reverse(*length));
        found.into_iter().map(|(_, login)| login).collect()
    }
}

/// The length of a registry pattern (`https://host:port/path`, `*.host`) if it matches the image.
fn fits(place: &str, registry: &str, name: &str) -> Option<usize> {
    let place = place.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let parts = || host.split('.').zip(registry.split('.'));
    let as_long = host.split('.').count() == registry.split('.').count();
    let same_host = registry == "docker.io" && DOCKER_HUB.contains(&host)
        || as_long && parts().all(|(pattern, part)| pattern == "*" || pattern == part);
    // Docker's own files name a version of the registry's API, not a repository.
    let path = if matches!(path, "v1" | "v2") { "" } else { path };
    let repository = name.split_once('/').map_or("", |(_, repository)| repository);
    let same_path =
        path.is_empty() || repository.strip_prefix(path).is_some_and(|r| r.is_empty() || r.starts_with(['/', ':']));
    (same_host && same_path).then_some(place.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::reference::parse;
    use serde_json::{Value, json};

    fn secret(key: &str, config: &Value) -> Secret {
        let data = json!({key: STANDARD.encode(config.to_string())});
        serde_json::from_value(json!({"data": data})).expect("a Secret")
    }

    #[test]
    fn logins_are_found_by_the_images_place() {
        let entry = |user: &str| json!({"auth": STANDARD.encode(format!("{user}:pass:word"))});
        let mut logins = Logins::default();
        assert!(logins.add(&secret(
            CONFIG_JSON,
            &json!({"auths": {
            "https://index.docker.io/v1/": entry("hub"), "registry:5000": entry("own"),
            "registry:5000/team": {"username": "team", "password": "p"}, "*.example.com": entry("any")}})
        )));
        assert!(logins.add(&secret(CONFIG, &json!({"quay.io": {"username": "old", "password": "p"}}))));
        assert!(!logins.add(&secret("other", &json!({}))) && !logins.add(&secret(CONFIG_JSON, &json!([]))));
        for (image, users) in [
            ("nginx", vec!["hub"]),
            ("registry:5000/app:1", vec!["own"]),
            ("registry:5000/team/app", vec!["team", "own"]),
            ("registry:5000/teams/app", vec!["own"]),
            ("a.example.com/x", vec!["any"]),
            ("a.b.example.com/x", vec![]),
            ("quay.io/x/y", vec!["old"]),
        ] {
            let found = logins.of(&parse(image).expect(image));
            assert_eq!(found.iter().map(|l| l.username.as_str()).collect::<Vec<_>>(), users, "{image}");
        }
        assert_eq!(logins.of(&parse("nginx").expect("a name"))[0].password, "pass:word");
    }
}
