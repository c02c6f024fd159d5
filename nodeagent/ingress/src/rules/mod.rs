//! Compiles the watched objects into the routing table. No I/O.

mod annotations;
mod certificates;
mod conflicts;
#[cfg(test)]
pub(crate) mod fixtures;
#[cfg(test)]
mod host_tests;
mod ingresses;
#[cfg(test)]
mod tests;

pub(crate) use certificates::Wanted;
pub(crate) use conflicts::{Claim, Requests, Strength};
pub(crate) use kubus_gateway_api::key_of;

use crate::backends::Backends;
use crate::secrets::{CONFIG_MAP_PREFIX, Contents, Secrets};
use crate::served::Served;
use crate::table::{Key, Regexes, Table};
use conflicts::Ledger;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_api::acme::DomainOwners;
use kubus_proto::ingress::foreign_access_control;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// A snapshot of the watched objects.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// All Ingresses, of any class.
    pub ingresses: Vec<Arc<Ingress>>,
    /// All IngressClasses.
    pub classes: Vec<Arc<IngressClass>>,
    /// All Services.
    pub services: Vec<Arc<Service>>,
    /// All EndpointSlices.
    pub slices: Vec<Arc<EndpointSlice>>,
}

impl Observed {
    pub(crate) fn owners(&self) -> Option<DomainOwners> {
        self.classes.iter().find_map(|class| DomainOwners::published_in(class))
    }
}

/// The object that an event is about.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Subject {
    pub kind: &'static str,
    pub key: Key,
    pub uid: Option<String>,
}

impl Subject {
    pub fn new(kind: &'static str, metadata: &ObjectMeta) -> Arc<Self> {
        Arc::new(Self { kind, key: key_of(metadata), uid: metadata.uid.clone() })
    }

    fn has_rules(&self) -> bool {
        !matches!(self.kind, "Gateway" | "ListenerSet")
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the {} {}/{}", self.kind, self.key.0, self.key.1)
    }
}

/// Something wrong with an object that only shows together with other objects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Problem {
    pub subject: Arc<Subject>,
    pub reason: &'static str,
    pub message: String,
}

#[derive(Debug, Default)]
pub(crate) struct Compiled {
    pub table: Table,
    /// The Secrets that the objects reference, loaded or not.
    pub secrets: BTreeSet<Key>,
    pub problems: BTreeSet<Problem>,
    pub served: Served,
}

/// The inputs and the result so far.
pub(crate) struct Compiler<'a> {
    pub backends: Backends<'a>,
    pub regexes: &'a mut Regexes,
    secrets: &'a Secrets,
    /// The Services with another controller's access control, and its annotation.
    protected: HashMap<Key, &'a str>,
    /// The certificates of the previous table.
    pub previous: Arc<Served>,
    pub ledger: Ledger,
    pub compiled: Compiled,
}

impl<'a> Compiler<'a> {
    pub fn new(observed: &'a Observed, secrets: &'a Secrets, regexes: &'a mut Regexes) -> Self {
        regexes.sweep();
        let backends = Backends::new(&observed.services, &observed.slices);
        let services = observed.services.iter().map(|service| &service.metadata);
        let protected = services
            .filter_map(|metadata| foreign_access_control(metadata).map(|key| (key_of(metadata), key)))
            .collect();
        Self {
            backends,
            regexes,
            secrets,
            protected,
            previous: Arc::default(),
            ledger: Ledger::default(),
            compiled: Compiled::default(),
        }
    }

    pub fn owners(&self) -> &DomainOwners {
        &self.compiled.table.anywhere.owners
    }

    /// Why no route may lead to this Service.
    pub fn service_protection(&self, namespace: &str, name: &str) -> Option<String> {
        let key = self.protected.get(&(namespace.to_owned(), name.to_owned()))?;
        Some(format!("annotation {key} of the Service {name} may restrict access and is not supported"))
    }

    /// Takes a `part` of a Secret. The error is a sentence for the user.
    pub fn secret<T>(
        &mut self,
        namespace: &str,
        name: &str,
        part: impl FnOnce(&Arc<Contents>) -> Result<T, String>,
    ) -> Result<T, String> {
        let key = (namespace.to_owned(), name.to_owned());
        let found = match self.secrets.get(&key) {
            Some(Some(contents)) => part(contents),
            Some(None) => Err("it does not exist".to_owned()),
            None => Err("the controller has not been able to read it; see its log".to_owned()),
        };
        self.compiled.secrets.insert(key);
        let (kind, name) = name.strip_prefix(CONFIG_MAP_PREFIX).map_or(("Secret", name), |name| ("ConfigMap", name));
        found.map_err(|cause| format!("the {kind} {namespace}/{name} cannot be used: {cause}"))
    }
}

/// Orders objects for conflicts: the older one wins, and then the first by name.
pub(crate) fn seniority(metadata: &ObjectMeta) -> impl Ord + use<'_> {
    (metadata.creation_timestamp.as_ref().map(|time| time.0), &metadata.namespace, &metadata.name)
}
