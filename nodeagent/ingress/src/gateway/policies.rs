//! Decides which BackendTLSPolicy applies to each Service port, and loads its CA. Pure.
//! <https://gateway-api.sigs.k8s.io/api-types/backendtlspolicy/>

use super::types::{BackendTlsPolicy, Object, ObjectReference};
use super::{Fault, Resources};
use crate::backend_tls::BackendTls;
use crate::rules::{Compiler, seniority};
use crate::secrets::CONFIG_MAP_PREFIX;
use crate::table::Key;
use kubus_proto::selector::is_dns_subdomain;
use std::collections::HashMap;
use std::sync::Arc;

pub struct PolicyOutcome<'a> {
    pub object: &'a Object<BackendTlsPolicy>,
    /// The Services that it names.
    pub services: Vec<Key>,
    pub rejected: Option<Fault>,
    pub unresolved: Option<Fault>,
}

#[derive(Default)]
pub struct Policies<'a> {
    pub outcomes: Vec<PolicyOutcome<'a>>,
    /// By Service and port name; `None` for a policy that cannot be applied.
    targets: HashMap<(Key, Option<String>), Option<Arc<BackendTls>>>,
}

impl<'a> Policies<'a> {
    /// Without a Gateway of this controller, no CA is loaded.
    pub fn new(compiler: &mut Compiler<'_>, resources: &'a Resources, has_gateways: bool) -> Self {
        let mut all: Vec<_> = resources.backend_tls_policies.objects.iter().collect();
        all.sort_by_key(|&(_, policy)| seniority(&policy.metadata));
        let mut policies = Self::default();
        for ((namespace, _), object) in all {
            let mut outcome = PolicyOutcome { object, services: Vec::new(), rejected: None, unresolved: None };
            let tls = has_gateways.then(|| settings(compiler, namespace, &mut outcome)).flatten();
            for target in object.spec.target_refs.iter().filter(|target| target.is("", "Service")) {
                let place = ((namespace.clone(), target.name.clone()), target.section_name.clone());
                outcome.services.push(place.0.clone());
                if policies.targets.contains_key(&place) {
                    let message = format!("an older policy applies to the Service {}", target.name);
                    outcome.rejected.get_or_insert(Fault::new("Conflicted", message));
                }
                policies.targets.entry(place).or_insert_with(|| tls.clone());
            }
            policies.outcomes.push(outcome);
        }
        policies
    }

    /// `None` for plain text, and `Some(None)` if a policy demands TLS but cannot be applied.
    pub fn of(&self, service: Key, port_name: &str) -> Option<Option<Arc<BackendTls>>> {
        let of_port = self.targets.get(&(service.clone(), Some(port_name.to_owned())));
        of_port.or_else(|| self.targets.get(&(service, None))).cloned()
    }
}

fn settings(compiler: &mut Compiler<'_>, namespace: &str, outcome: &mut PolicyOutcome<'_>) -> Option<Arc<BackendTls>> {
    let BackendTlsPolicy { validation, options, .. } = &outcome.object.spec;
    let ([reference], true) = (&validation.ca_certificate_refs[..], options.is_empty()) else {
        let message = "only one of caCertificateRefs is supported, without wellKnownCACertificates and options";
        outcome.rejected = Some(Fault::new("Invalid", message));
        return None;
    };
    let load = |compiler: &mut Compiler<'_>, ObjectReference { name, .. }: &ObjectReference| {
        if !reference.is("", "ConfigMap") || !is_dns_subdomain(name) {
            return Err(Fault::new("InvalidKind", format!("the CA {name:?} must be a ConfigMap")));
        }
        let name = format!("{CONFIG_MAP_PREFIX}{name}");
        let loaded = compiler.secret(namespace, &name, |contents| contents.authority.clone().map(|_| contents.clone()));
        loaded.map_err(|cause| Fault::new("InvalidCACertificateRef", cause))
    };
    let secret = load(compiler, reference).map_err(|fault| {
        outcome.rejected = Some(Fault::new("NoValidCACertificate", &fault.message));
        outcome.unresolved = Some(fault);
    });
    let names = validation.subject_alt_names.iter().map(|name| name.hostname.clone().or(name.uri.clone()));
    Some(Arc::new(BackendTls {
        secret: Some(secret.ok()?),
        client: None,
        verifies: true,
        name: validation.hostname.clone(),
        sends_name: true,
        alternative_names: names.map(Option::unwrap_or_default).collect(),
    }))
}
