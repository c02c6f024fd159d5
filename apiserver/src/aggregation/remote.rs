//! Reads APIServices that name a Service.

use crate::webhook::{Address, Endpoint};
use kubus_proto::kinds::api_service;
use kubus_storage::state::{Key, State};
use serde_json::Value;

/// An aggregated API server for one group version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remote {
    /// The group.
    pub group: String,
    /// The version.
    pub version: String,
    /// Namespace of its Service.
    pub namespace: String,
    /// Name of its Service.
    pub service: String,
    /// Port of its Service.
    pub port: u16,
    /// The CA bundle in PEM; empty for the system's CAs, `None` to skip verification.
    pub authorities: Option<Vec<u8>>,
}

impl Remote {
    /// Reads an APIService; `None` if it is served locally.
    pub fn of(api: &Value) -> Option<Self> {
        let spec = &api["spec"];
        let Endpoint { place: Address::Service { namespace, name, port, .. }, ca_bundle } = Endpoint::of(spec) else {
            return None;
        };
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Some(Self {
            group: text(&spec["group"])?,
            version: text(&spec["version"])?,
            namespace,
            service: name,
            port,
            authorities: (spec["insecureSkipTLSVerify"] != true).then_some(ca_bundle),
        })
    }

    /// Name of its APIService.
    pub fn name(&self) -> String {
        format!("{}.{}", self.version, self.group)
    }

    /// The path of its group version.
    pub fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }
}

/// The aggregated API server that serves `path`, if any.
pub fn find(state: &State, path: &str) -> Option<Remote> {
    let mut parts = path.strip_prefix("/apis/")?.split('/');
    let (group, version) = (parts.next()?, parts.next()?);
    let object = state.get(&Key::new(api_service::ROW.resource_key(), "", format!("{version}.{group}")))?;
    Remote::of(&object.decode().ok()?)
}

/// All aggregated API servers in `state`.
pub fn all(state: &State) -> Vec<Remote> {
    let objects = state.list(&api_service::ROW.resource_key(), None, None);
    objects.filter_map(|(_, object)| Remote::of(&object.decode().ok()?)).collect()
}
