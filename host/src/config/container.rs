//! The settings of a cluster that runs in one container. Its home has only these and a kubeconfig; the cluster's own
//! home is in a Docker volume.

use super::field::Field;
use super::ingress::{self, IngressPorts, ON_WORKERS};
use super::options::Request;
use super::spec::GATEWAY_PORT;
use super::{HostConfig, clusters, kubeconfig, reset};
use crate::{Home, Runtime, home};
use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

/// The variable and the value that select the container's role in `deploy/compose/entrypoint.sh`.
const PART: (&str, &str) = ("KUBUS_PART", "alone");
/// The settings that apply to the container, and not to the cluster in it, with their defaults.
const OUTSIDE: [(&str, &str); 5] = [
    ("gateway-port", "6443"),
    ("ingress-http-port", "80"),
    ("ingress-https-port", "443"),
    ("ingress-address", "127.0.0.1"),
    ("merge-kubeconfig", "false"),
];
/// The settings that assume that other machines reach the host.
const UNSUPPORTED: [&str; 7] =
    ["address", "publish", "public-address", "behind-nat", "api-address", "api-name", "dual-stack"];
/// What `deploy/compose/compose.yaml` grants where Docker cannot start a privileged container.
const UNPRIVILEGED: [&str; 5] = [
    "--cap-add=NET_ADMIN",
    "--cap-add=SYS_ADMIN",
    "--cap-add=SYS_PTRACE",
    "--security-opt=apparmor=unconfined",
    "--security-opt=seccomp=unconfined",
];
/// Time for `kubus down` in the container, which applies the pods' grace period itself.
const STOP_TIMEOUT_S: u32 = 1_800;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Of the container, its network and its image, and the prefix of its volumes.
    pub name: String,
    pub context: String,
    pub docker_socket: PathBuf,
    /// The ports that Docker publishes on this machine.
    pub api_port: u16,
    pub ingress: IngressPorts,
    pub ingress_address: IpAddr,
    pub merged_kubeconfig: Option<PathBuf>,
    pub docker_arguments: Vec<String>,
    /// `None` for the Dockerfile's default.
    pub base_image: Option<String>,
    pub packages: Option<String>,
    pub is_privileged: bool,
    /// Whether the cluster has been up, so that its volume must exist.
    pub has_data: bool,
    /// The configuration file that has set each of the container's own settings.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    origins: BTreeMap<String, PathBuf>,
}

pub fn file(home: &Home) -> PathBuf {
    home.root().join("container.json")
}

/// Whether this process runs in such a container.
pub fn is_inside() -> bool {
    std::env::var(PART.0).is_ok_and(|part| part == PART.1)
}

/// Fails if the home's cluster is in a container, where a command that needs its files must run too.
pub fn refuse(home: &Home) -> anyhow::Result<()> {
    if !file(home).exists() {
        return Ok(());
    }
    let name = ContainerSpec::load(home)?.map(|spec| spec.name).unwrap_or_default();
    bail!("this cluster runs in a container; run the command there: docker exec {name} kubus COMMAND")
}

/// Whether the cluster in the container gets the setting with this name.
pub fn is_passed_on(name: &str) -> bool {
    OUTSIDE.iter().all(|(outside, _)| *outside != name) && !UNSUPPORTED.contains(&name)
}

/// The flags for `kubus up` in the container.
pub fn inner_flags(config: &HostConfig) -> Vec<String> {
    let flags = |field: &'static Field| {
        let values = match field.value(config) {
            Some(Value::Array(items)) if !items.is_empty() => items,
            value => Vec::from_iter(value),
        };
        values.into_iter().map(move |value| format!("--{}={}", field.name, field.word(&value)))
    };
    config.given().filter(|field| is_passed_on(&field.name)).flat_map(flags).collect()
}

impl ContainerSpec {
    /// It has no ports until [`Self::change`] chooses them.
    pub fn new(home: &Home, id: &str, docker_socket: PathBuf) -> Self {
        Self {
            name: format!("kubus-{}-{id}", clusters::name_of(home).unwrap_or("default")),
            context: clusters::context_of(home).unwrap_or_else(|| "kubus".to_owned()),
            docker_socket,
            api_port: 0,
            ingress: IngressPorts { http: 0, https: 0 },
            ingress_address: Ipv4Addr::LOCALHOST.into(),
            merged_kubeconfig: None,
            docker_arguments: Vec::new(),
            base_image: None,
            packages: None,
            is_privileged: true,
            has_data: false,
            origins: BTreeMap::new(),
        }
    }

    pub fn load(home: &Home) -> anyhow::Result<Option<Self>> {
        let path = file(home);
        if !path.exists() {
            return Ok(None);
        }
        let text = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is damaged", path.display()))
    }

    pub fn save(&self, home: &Home) -> anyhow::Result<()> {
        let path = file(home);
        home::write_private(&path, &serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// The settings of `request`, with the defaults of the container's own that its file no longer has.
    pub fn with_resets(&mut self, request: &Request) -> anyhow::Result<HostConfig> {
        let mut config = request.config.clone();
        for (name, default) in OUTSIDE {
            let Some(field) = Field::find(name) else { continue };
            let origin = self.origins.get(name).zip(request.file.as_ref());
            if !field.is_set(&config) && origin.is_some_and(|(origin, file)| reset::is_same_file(origin, file)) {
                field.set(&mut config, &[default.to_owned()])?;
            }
            if field.is_set(&config) {
                self.origins.remove(name);
                if let Some(file) = &request.file
                    && field.value(&config) == field.value(&request.of_file)
                {
                    self.origins.insert(name.to_owned(), file.clone());
                }
            }
        }
        Ok(config)
    }

    /// Applies the settings that were given. `free_port` returns its argument or another free port.
    pub fn change(&mut self, config: &HostConfig, mut free_port: impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        if let Some(field) = config.given().find(|field| UNSUPPORTED.contains(&field.name.as_str())) {
            bail!("--{}: a cluster in a container lacks this setting; create one with: sudo kubus up", field.name);
        }
        ensure!(config.runtime != Some(Runtime::Sim), "--runtime sim needs no root, and no --in-docker");
        ensure!(config.control_planes.is_none_or(|count| count == 1), "--control-planes: a container has only one");
        let has_ports = self.api_port != 0;
        match config.gateway_port {
            Some(port) if port != 0 && port != self.api_port => {
                ensure!(free_port(port) == port, "--gateway-port: port {port} is in use; choose another");
                self.api_port = port;
            }
            _ if has_ports => {}
            port => self.api_port = free_port(port.unwrap_or(GATEWAY_PORT)),
        }
        // Docker opens the ports, so the user may ask for one that only root could test.
        let asked = [config.ingress_http_port, config.ingress_https_port];
        let mut choose =
            |port| if (1..1024).contains(&port) && asked.contains(&Some(port)) { port } else { free_port(port) };
        self.ingress = ingress::ports(has_ports.then_some(self.ingress), config, &mut choose)?;
        self.ingress_address = config.ingress_address.unwrap_or(self.ingress_address);
        if let Some(is_merged) = config.merge_kubeconfig {
            let saved = self.merged_kubeconfig.take();
            self.merged_kubeconfig = is_merged.then(|| kubeconfig::user_file(saved)).transpose()?;
        }
        Ok(())
    }

    /// Applies the variables that describe the image and the container. One that is not set keeps its value.
    pub fn change_by_variables(&mut self, variable: impl Fn(&str) -> Option<String>) -> anyhow::Result<()> {
        self.base_image = variable("KUBUS_BASE_IMAGE").or(self.base_image.take()).filter(|name| !name.is_empty());
        self.packages = variable("KUBUS_PACKAGES").or(self.packages.take());
        if let Some(text) = variable("KUBUS_PRIVILEGED") {
            self.is_privileged = text.parse().context("KUBUS_PRIVILEGED")?;
        }
        Ok(())
    }

    pub fn url(&self) -> String {
        format!("https://127.0.0.1:{}", self.api_port)
    }

    /// The volumes with the cluster's home and with its images.
    pub fn volumes(&self) -> [String; 2] {
        ["home", "docker"].map(|suffix| format!("{}-{suffix}", self.name))
    }

    /// The options of `docker create`.
    pub fn create_options(&self) -> Vec<String> {
        let [home, images] = self.volumes();
        let publish = |address, outer, inner: u16| format!("--publish={}:{inner}", SocketAddr::new(address, outer));
        let mut options = vec![
            format!("--hostname={}", self.name),
            format!("--network={}", self.name),
            format!("--volume={home}:{}", clusters::SYSTEM_HOME),
            format!("--volume={images}:/var/lib/docker"),
            format!("--env=KUBUS_HOME={}", clusters::SYSTEM_HOME),
            format!("--env={}={}", PART.0, PART.1),
            format!("--stop-timeout={STOP_TIMEOUT_S}"),
            publish(Ipv4Addr::LOCALHOST.into(), self.api_port, GATEWAY_PORT),
            publish(self.ingress_address, self.ingress.http, ON_WORKERS.http),
            publish(self.ingress_address, self.ingress.https, ON_WORKERS.https),
        ];
        let rights: &[&str] = if self.is_privileged { &["--privileged"] } else { &UNPRIVILEGED };
        let fixed = ["--init", "--tmpfs=/run:exec", "--restart=unless-stopped"];
        options.extend(fixed.iter().chain(rights).map(|option| (*option).to_owned()));
        options.extend(self.docker_arguments.iter().cloned());
        options
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::from_flags;

    fn changed(flags: &str) -> anyhow::Result<ContainerSpec> {
        let mut spec = ContainerSpec::new(&Home::at("/home".into()), "id", PathBuf::new());
        spec.change(&from_flags(flags).expect("valid"), |port| port).map(|()| spec)
    }

    #[test]
    fn ports_are_published_on_loopback_and_kept() {
        let mut spec = changed("--gateway-port 7443 --ingress-http-port 8000").expect("valid");
        spec.change(&HostConfig::default(), |port| port + 1).expect("no change");
        let options = spec.create_options();
        let published: Vec<&str> = options.iter().filter_map(|option| option.strip_prefix("--publish=")).collect();
        assert_eq!(published, ["127.0.0.1:7443:6443", "127.0.0.1:8000:80", "127.0.0.1:443:443"]);
    }

    #[test]
    fn settings_that_a_container_cannot_honour_are_refused() {
        for flags in ["--address 192.0.2.1", "--publish", "--runtime sim", "--control-planes 3"] {
            assert!(changed(flags).is_err(), "{flags}");
        }
    }

    #[test]
    fn other_settings_reach_the_cluster_unchanged() {
        let flags = "--nodes 2 --disable= --labels a=b,c=d --oidc-required-claim a=b,c --oidc-required-claim d=e";
        let passed = inner_flags(&from_flags(&format!("{flags} --gateway-port 1")).expect("valid"));
        assert_eq!(from_flags(&passed.join(" ")).expect("valid"), from_flags(flags).expect("valid"));
    }
}
