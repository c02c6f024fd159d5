//! Writes the cluster's self-contained kubeconfig for kubectl, helm and client libraries.

use super::Home;
use super::spec::ClusterSpec;
use crate::kubeconfig::{ADMIN, Kubeconfig, Section};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

/// Writes the cluster, admin user and context entries. User additions, such as a default namespace, are kept.
pub fn write(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    let encoded = |file: &str| -> anyhow::Result<String> {
        let path = home.pki(file);
        Ok(STANDARD.encode(std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?))
    };
    let port = spec.gateways.first().context("the cluster has no gateway")?;
    let server = format!("https://{}", std::net::SocketAddr::new(spec.address, *port));
    let mut config = Kubeconfig::load(&home.kubeconfig())?;
    let before = config.value().clone();
    fill(&mut config, &spec.name, &server, [&encoded("ca.crt")?, &encoded("admin.crt")?, &encoded("admin.key")?]);
    if *config.value() != before {
        config.save()?;
    }
    Ok(())
}

fn fill(config: &mut Kubeconfig, name: &str, server: &str, [ca, certificate, key]: [&str; 3]) {
    config.set(Section::Clusters, name, json!({"certificate-authority-data": ca, "server": server}));
    config.set(Section::Users, ADMIN, json!({"client-certificate-data": certificate, "client-key-data": key}));
    if config.entry(Section::Contexts, name).is_none() {
        config.set(Section::Contexts, name, json!({"cluster": name, "user": ADMIN}));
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
        let mut config = Kubeconfig::load(&directory.path().join("kubeconfig")).expect("an empty one");
        fill(&mut config, "kubus", "https://127.0.0.1:6443", ["Y2E=", "Y2VydA==", "a2V5"]);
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
        fill(&mut config, "kubus", "https://127.0.0.1:7443", ["Y2E=", "Y2VydA==", "a2V5"]);
        let cluster = config.entry(Section::Clusters, "kubus").expect("the cluster");
        let context = config.entry(Section::Contexts, "kubus").expect("the context");
        assert_eq!((&cluster["server"], &context["namespace"]), (&json!("https://127.0.0.1:7443"), &json!("a")));
        assert_eq!(config.current(), "mine");
    }
}
