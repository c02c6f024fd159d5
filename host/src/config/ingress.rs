//! Whether this machine runs an Ingress controller, and on which ports.

use crate::Runtime;
use crate::config::HostConfig;
use crate::config::settings::BuiltIn;
use crate::config::spec::ClusterSpec;
use anyhow::bail;
use serde::{Deserialize, Serialize};

/// Maximum number of ports to try.
const TRIES: u16 = 100;
pub const ON_WORKERS: IngressPorts = IngressPorts { http: 80, https: 443 };

/// The listening ports of the Ingress controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IngressPorts {
    /// HTTP port.
    pub http: u16,
    /// HTTPS port.
    pub https: u16,
}

/// Chooses the ports, given those that the cluster already `has`. `free_port` returns its argument if that port is
/// free.
pub fn ports(
    has: Option<IngressPorts>,
    config: &HostConfig,
    free_port: &mut impl FnMut(u16) -> u16,
) -> anyhow::Result<IngressPorts> {
    let mut port = |flag: &str, asked: Option<u16>, has: Option<u16>, usual: u16, others: u16| match (asked, has) {
        (None, Some(port)) => Ok(port),
        (Some(asked), Some(port)) if asked == port || asked == 0 => Ok(port),
        (None, None) => Ok(first_free(std::iter::once(usual).chain(others..others + TRIES), free_port)),
        (Some(0), None) => Ok(free_port(0)),
        (Some(asked), _) if free_port(asked) == asked => Ok(asked),
        (Some(asked), _) => {
            bail!("--{flag}: port {asked} is in use or not permitted; choose another, or 0 for a free port")
        }
    };
    Ok(IngressPorts {
        http: port("ingress-http-port", config.ingress_http_port, has.map(|has| has.http), 80, 8_080)?,
        https: port("ingress-https-port", config.ingress_https_port, has.map(|has| has.https), 443, 8_443)?,
    })
}

/// The first free port of `ports`, or else any.
fn first_free(mut ports: impl Iterator<Item = u16>, free_port: &mut impl FnMut(u16) -> u16) -> u16 {
    ports.find(|port| free_port(*port) == *port).unwrap_or_else(|| free_port(0))
}

impl ClusterSpec {
    /// Enables the Ingress controller on a control plane with Docker nodes. Other hosts cannot reach pods, and
    /// simulated pods are not reachable at all.
    pub(crate) fn change_ingress(
        &mut self,
        config: &HostConfig,
        free_port: &mut impl FnMut(u16) -> u16,
    ) -> anyhow::Result<()> {
        if self.settings.disabled.contains(&BuiltIn::Ingress) && self.is_control_plane() {
            if config.ingress_http_port.or(config.ingress_https_port).is_some_and(|port| port != 0) {
                bail!("--ingress-http-port, --ingress-https-port: the Ingress controller is turned off; see --disable");
            }
            self.ingress = None;
        } else if self.is_control_plane() && self.runtime == Runtime::Docker && !self.nodes.is_empty() {
            // A process that has the port at another address is not in the way.
            let address = self.network.ingress_address.filter(|address| !address.is_loopback());
            let is_free = |port| port != 0 && address.is_some_and(|at| std::net::TcpListener::bind((at, port)).is_ok());
            let mut choose = |port| if is_free(port) { port } else { free_port(port) };
            self.ingress = Some(ports(self.ingress, config, &mut choose)?);
        } else if config.ingress_address.is_some() {
            bail!("--ingress-address: only a control plane with Docker nodes has this setting");
        } else if config.ingress_http_port.or(config.ingress_https_port).is_some_and(|port| port != 0) {
            bail!("--ingress-http-port, --ingress-https-port: only a control plane with Docker nodes has this setting");
        }
        Ok(())
    }

    /// Name of this machine's Ingress controller, and its ports.
    pub fn ingress_name(&self) -> Option<(String, IngressPorts)> {
        self.ingress.map(|ports| (format!("ingress-{}", self.replica().unwrap_or(0)), ports))
    }

    /// The ports of this host's controller, or else of those that workers may run.
    pub fn cluster_ingress_ports(&self) -> Option<IngressPorts> {
        let has_workers = !self.is_on_one_machine() && self.runtime == Runtime::Docker;
        self.ingress.or((has_workers && !self.settings.disabled.contains(&BuiltIn::Ingress)).then_some(ON_WORKERS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_the_usual_ones_or_free_and_stay() {
        let config =
            |http, https| HostConfig { ingress_http_port: http, ingress_https_port: https, ..HostConfig::default() };
        let some = |http, https| Some(IngressPorts { http, https });
        let mut all_free = |port| port;
        let mut few_free = |port| if port < 1_024 || port == 8_080 { 40_000 } else { port };
        for (has, asked, expected) in [
            (None, config(None, None), some(80, 443)),
            (None, config(Some(88), None), some(88, 443)),
            (some(80, 8_443), config(None, None), some(80, 8_443)),
            (some(80, 443), config(Some(0), Some(444)), some(80, 444)),
        ] {
            assert_eq!(ports(has, &asked, &mut all_free).ok(), expected);
        }
        assert_eq!(ports(None, &config(None, None), &mut few_free).ok(), some(8_081, 8_443));
        let any = ports(None, &config(Some(0), Some(0)), &mut few_free).expect("any port");
        assert_eq!(Some(any), some(40_000, 40_000));
        let error = ports(None, &config(Some(80), None), &mut few_free).expect_err("taken").to_string();
        assert!(error.starts_with("--ingress-http-port: port 80 is in use"), "{error}");
    }

    #[test]
    fn only_machines_with_control_plane_and_pods_have_one() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&HostConfig::default(), |port| port).expect("new cluster");
        assert_eq!(spec.ingress_name().expect("one").0, "ingress-1");
        let mut spec = ClusterSpec::new("y".into());
        let config = HostConfig { runtime: Some(Runtime::Sim), ..HostConfig::default() };
        spec.change(&config, |port| port).expect("new cluster");
        assert!(spec.ingress_name().is_none());
        assert!(spec.change(&HostConfig { ingress_http_port: Some(80), ..config }, |port| port).is_err());
    }
}
