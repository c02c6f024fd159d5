//! Reads Traefik's own settings from the arguments and the environment of its container. Pure.

use k8s_openapi::api::core::v1::Container;

const VARIABLE_PREFIX: &str = "traefik_";
/// Traefik finds a file of these names by itself, and then ignores its arguments.
const FILES: [&str; 4] = ["/etc/traefik", "/traefik.toml", "/traefik.yaml", "/traefik.yml"];
/// The providers whose routes the import reads, and the settings that all providers share.
const KNOWN_PROVIDERS: [&str; 6] = [
    "kubernetescrd",
    "kubernetesgateway",
    "kubernetesingress",
    "kubernetesingressnginx",
    "precedence",
    "providersthrottleduration",
];

pub struct Setting {
    /// In lower case, such as `entrypoints.web.address`.
    pub key: String,
    pub value: String,
    /// The argument or the variable, for messages.
    pub origin: String,
    /// Traefik ignores its variables if it has arguments, so these can only restrict.
    is_certain: bool,
}

impl Setting {
    pub fn is_on(&self) -> bool {
        self.is_certain && ["true", "t", "1"].iter().any(|word| self.value.eq_ignore_ascii_case(word))
    }

    /// The name of its entry point, and the rest of its key.
    pub fn of_entry_point(&self) -> Option<(&str, &str)> {
        self.key.strip_prefix("entrypoints.")?.split_once('.')
    }
}

#[derive(Default)]
pub struct Settings {
    /// Arguments come first.
    pub all: Vec<Setting>,
    /// Each place with further settings or routes, which the import cannot read.
    pub unread: Vec<String>,
    /// Whether one of those may have entry points and providers too.
    pub is_partial: bool,
}

impl Settings {
    pub fn new(container: &Container) -> Self {
        let mut settings = Self::default();
        let mut words = container.command.iter().chain(&container.args).flatten().peekable();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix('-') else { continue };
            let (key, value) = flag
                .split_once('=')
                .unwrap_or_else(|| (flag, words.next_if(|next| !next.starts_with('-')).map_or("true", String::as_str)));
            let (key, origin) = (key.trim_start_matches('-').to_ascii_lowercase(), format!("-{key}"));
            settings.all.push(Setting { key, value: value.to_owned(), origin, is_certain: true });
        }
        let is_certain = settings.all.is_empty();
        for variable in container.env.iter().flatten() {
            let name = variable.name.to_ascii_lowercase();
            let Some(key) = name.strip_prefix(VARIABLE_PREFIX).map(|key| key.replace('_', ".")) else { continue };
            if variable.value_from.is_some() && key.starts_with("entrypoints.") {
                settings.unread.push(format!("the value of {}", variable.name));
                continue;
            }
            let value = variable.value.clone().unwrap_or_default();
            settings.all.push(Setting { key, value, origin: variable.name.clone(), is_certain });
        }
        if is_certain && container.env_from.iter().flatten().next().is_some() {
            settings.unread.push("its envFrom".to_owned());
        }
        let files = settings.all.iter().filter(|setting| setting.key == "configfile");
        settings.unread.extend(files.map(|setting| setting.origin.clone()));
        let mounts = container.volume_mounts.iter().flatten().map(|mount| mount.mount_path.trim_end_matches('/'));
        settings.unread.extend(mounts.filter(|path| FILES.iter().any(|file| path.ends_with(file))).map(str::to_owned));
        if settings.all.is_empty() && settings.unread.is_empty() {
            settings.unread.push("a file in its image".to_owned());
        }
        settings.is_partial = !settings.unread.is_empty();
        for Setting { key, origin, .. } in &settings.all {
            let provider = key.strip_prefix("providers.").and_then(|rest| rest.split(['.', '[']).next());
            if provider.is_some_and(|name| !KNOWN_PROVIDERS.contains(&name)) {
                settings.unread.push(origin.clone());
            }
        }
        settings
    }

    /// An empty value is none.
    pub fn value(&self, key: &str) -> Option<&str> {
        let found = self.all.iter().find(|setting| setting.key == key && !setting.value.is_empty());
        found.map(|setting| setting.value.as_str())
    }

    /// Whether a section is on, which any of its settings causes.
    pub fn has_section(&self, key: &str) -> bool {
        let is_inside = |setting: &Setting| {
            setting.key.strip_prefix(key).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        self.all.iter().any(is_inside) && !self.value(key).is_some_and(|value| value.eq_ignore_ascii_case("false"))
    }

    pub fn is_on(&self, key: &str) -> bool {
        self.all.iter().any(|setting| setting.key == key && setting.is_on())
    }
}
