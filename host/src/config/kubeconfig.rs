//! Writes the cluster's self-contained kubeconfig for kubectl, helm and client libraries, and lists the addresses
//! by which any kubeconfig can name the cluster.

use crate::config::spec::ClusterSpec;
use crate::config::sudo::{self, FileOwner};
use crate::{Home, file_lock};
use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kubus_formats::{ADMIN, KubeconfigFile, Section};
use kubus_http::tls::to_sec1;
use nix::fcntl::Flock;
use serde_json::json;
use std::fs::File;
use std::path::{Path, PathBuf};

/// The addresses at which a home's cluster serves HTTPS.
#[derive(Debug, Default)]
pub struct ApiAddresses {
    /// The URL in the home's kubeconfig.
    pub url: String,
    hosts: Vec<String>,
    ports: Vec<u16>,
    /// Names of load balancers, whose ports are unknown.
    aliases: Vec<String>,
}

impl ApiAddresses {
    /// No address matches if the home has no readable configuration.
    pub fn of(home: &Home) -> Self {
        let Ok(Some(spec)) = ClusterSpec::load(home) else { return Self::default() };
        let mut hosts: Vec<String> = spec.control_planes.iter().map(|one| one.address.to_string()).collect();
        hosts.extend(spec.is_on_one_machine().then(|| "localhost".to_owned()));
        let aliases = spec.network.tls_sans.iter().map(|name| name.to_ascii_lowercase());
        let aliases = aliases.chain(spec.api_address().map(|own| own.ip().to_string()));
        let aliases = aliases.filter(|name| !hosts.contains(name)).collect();
        Self { url: url(&spec).unwrap_or_default(), hosts, ports: spec.gateways, aliases }
    }

    /// Whether the cluster is at this address.
    pub fn contains(&self, host: &str, port: u16) -> bool {
        let has_host = |hosts: &[String]| hosts.iter().any(|known| known == host);
        has_host(&self.aliases) || (has_host(&self.hosts) && self.ports.contains(&port))
    }
}

fn url(spec: &ClusterSpec) -> Option<String> {
    let host = std::net::SocketAddr::new(spec.advertised_address(), *spec.gateways.first()?);
    let address = spec.api_address().map_or(host, Into::into);
    Some(match &spec.network.api_name {
        Some(name) => format!("https://{name}:{}", address.port()),
        None => format!("https://{address}"),
    })
}

/// Writes the cluster, admin user and context entries. User additions, such as a default namespace, are kept.
pub fn write(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let read = |file: &str| {
        let path = home.pki(file);
        std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let files = [read("ca.crt")?, read("admin.crt")?, to_sec1(&read("admin.key")?)].map(|file| STANDARD.encode(file));
    let server = url(spec).context("the cluster has no gateway")?;
    let name = spec.context();
    let files = files.each_ref().map(String::as_str);
    let user = if spec.context.is_some() { own_user(name) } else { ADMIN.to_owned() };
    update(&home.kubeconfig(), name, &user, &server, files)?;
    spec.merged_kubeconfig.iter().try_for_each(|path| merge(path, name, &server, files))
}

/// Writes the entries into a kubeconfig that other clusters may share. `files` are the CA, certificate and key in base64.
pub fn merge(path: &Path, context: &str, server: &str, files: [&str; 3]) -> anyhow::Result<()> {
    let _owner = FileOwner::assume(path);
    let _lock = lock(path);
    update(path, context, &own_user(context), server, files)
}

fn update(path: &Path, context: &str, user: &str, server: &str, files: [&str; 3]) -> anyhow::Result<()> {
    let mut config = KubeconfigFile::load(path)?;
    let before = config.value().clone();
    fill(&mut config, context, user, server, files);
    if *config.value() != before {
        config.save()?;
    }
    Ok(())
}

/// Keeps other clusters from rewriting a kubeconfig that they share with this one.
fn lock(path: &Path) -> Option<Flock<File>> {
    let directory = path.parent()?;
    std::fs::create_dir_all(directory).ok()?;
    file_lock::lock_directory(directory)
}

/// The name of a user entry that no other cluster has.
fn own_user(context: &str) -> String {
    format!("{context}-admin")
}

/// The kubeconfig of the user behind `sudo`, or else the `saved` one, or else this user's.
pub fn user_file(saved: Option<PathBuf>) -> anyhow::Result<PathBuf> {
    let directory = match (sudo::invoker(), saved) {
        (Some(user), _) => user.dir,
        (None, Some(saved)) => return Ok(saved),
        (None, None) => std::env::var_os("HOME").context("--merge-kubeconfig: HOME is not set")?.into(),
    };
    Ok(directory.join(".kube/config"))
}

/// Fails if merging would replace entries that this cluster did not write.
pub fn check_merge(old: &ClusterSpec, spec: &ClusterSpec) -> anyhow::Result<()> {
    let path = spec.merged_kubeconfig.as_ref().filter(|_| old.merged_kubeconfig != spec.merged_kubeconfig);
    path.map_or(Ok(()), |path| check_unused(path, spec.context()))
}

/// Fails if the kubeconfig has one of the context's entries.
pub fn check_unused(path: &Path, context: &str) -> anyhow::Result<()> {
    let config = KubeconfigFile::load(path)?;
    match entries(context).into_iter().find(|(section, name)| config.entry(*section, name).is_some()) {
        Some((section, name)) => {
            bail!(
                "--merge-kubeconfig: {} already has a {} {name}; delete it, or use --name",
                path.display(),
                section.keys().1
            )
        }
        None => Ok(()),
    }
}

fn entries(context: &str) -> [(Section, String); 3] {
    [
        (Section::Clusters, context.to_owned()),
        (Section::Contexts, context.to_owned()),
        (Section::Users, own_user(context)),
    ]
}

/// Removes the cluster from the kubeconfig that it was merged into.
pub fn unmerge(spec: &ClusterSpec) -> anyhow::Result<()> {
    remove(spec.merged_kubeconfig.as_deref(), spec.context())
}

/// Removes the context's entries from a kubeconfig, if there is one.
pub fn remove(path: Option<&Path>, context: &str) -> anyhow::Result<()> {
    let Some(path) = path.filter(|path| path.exists()) else { return Ok(()) };
    let _owner = FileOwner::assume(path);
    let _lock = lock(path);
    let mut config = KubeconfigFile::load(path)?;
    entries(context).iter().for_each(|(section, name)| _ = config.remove(*section, name));
    if config.current() == context {
        config.set_current("");
    }
    Ok(config.save()?)
}

fn fill(config: &mut KubeconfigFile, name: &str, user: &str, server: &str, [ca, certificate, key]: [&str; 3]) {
    config.set(Section::Clusters, name, json!({"certificate-authority-data": ca, "server": server}));
    config.set(Section::Users, user, json!({"client-certificate-data": certificate, "client-key-data": key}));
    if config.entry(Section::Contexts, name).is_none() {
        config.set(Section::Contexts, name, json!({"cluster": name, "user": user}));
    }
    if config.current().is_empty() {
        config.set_current(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_a_kubeconfig_and_keeps_what_users_add() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut config = KubeconfigFile::load(&directory.path().join("kubeconfig")).expect("an empty one");
        fill(&mut config, "kubus", ADMIN, "https://127.0.0.1:6443", ["Y2E=", "Y2VydA==", "a2V5"]);
        let expected = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "kubus",
            "clusters": [{"name": "kubus",
                "cluster": {"server": "https://127.0.0.1:6443", "certificate-authority-data": "Y2E="}}],
            "users": [{"name": "kubernetes-admin",
                "user": {"client-certificate-data": "Y2VydA==", "client-key-data": "a2V5"}}],
            "contexts": [{"name": "kubus", "context": {"cluster": "kubus", "user": "kubernetes-admin"}}],
        });
        assert_eq!(*config.value(), expected);
        config.set(
            Section::Contexts,
            "kubus",
            json!({"cluster": "kubus", "user": "kubernetes-admin", "namespace": "a"}),
        );
        config.set(Section::Contexts, "mine", json!({}));
        config.set_current("mine");
        fill(&mut config, "kubus", ADMIN, "https://127.0.0.1:7443", ["Y2E=", "Y2VydA==", "a2V5"]);
        let cluster = config.entry(Section::Clusters, "kubus").expect("the cluster");
        let context = config.entry(Section::Contexts, "kubus").expect("the context");
        assert_eq!((&cluster["server"], &context["namespace"]), (&json!("https://127.0.0.1:7443"), &json!("a")));
        assert_eq!(config.current(), "mine");
    }
}
