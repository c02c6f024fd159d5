//! Loads the certificates and CAs that Gateways and their listeners name. Pure.
//! <https://gateway-api.sigs.k8s.io/geps/gep-91/>

use super::listeners::ListenerOutcome;
use super::types::{Gateway, ObjectReference};
use super::{Fault, Resources};
use crate::authority::Authority;
use crate::rules::{Compiler, Wanted};
use crate::secrets::{CONFIG_MAP_PREFIX, Contents};
use crate::termination::{ClientValidation, Termination};
use kubus_api::acme::REQUEST_KEY;
use kubus_proto::gateway_api::Reference;
use kubus_proto::selector::is_dns_subdomain;
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// The Secret with the certificate that a Gateway presents to backends.
pub type Identity = Result<Arc<Contents>, Fault>;

/// A Gateway or a ListenerSet, as a ReferenceGrant sees it.
#[derive(Clone, Copy)]
pub struct Referrer<'a> {
    pub resources: &'a Resources,
    pub kind: &'static str,
    pub namespace: &'a str,
}

impl Referrer<'_> {
    /// The namespace of a target of `kind`, if the referrer may use it.
    fn locate<'r>(
        &'r self,
        reference: &'r ObjectReference,
        kind: &str,
        invalid: &'static str,
    ) -> Result<&'r str, Fault> {
        let (namespace, name) = (reference.namespace.as_deref().unwrap_or(self.namespace), reference.name.as_str());
        if !reference.is("", kind) || !is_dns_subdomain(name) {
            return Err(Fault::new(invalid, format!("{name:?} must be a {kind}")));
        }
        let reference = Reference { from_kind: self.kind, from_namespace: self.namespace, kind, name };
        self.resources.permit(reference, namespace).map(|()| namespace)
    }

    /// A Secret that has a usable certificate.
    fn secret(&self, compiler: &mut Compiler<'_>, reference: &ObjectReference, invalid: &'static str) -> Identity {
        let namespace = self.locate(reference, "Secret", invalid)?;
        let loaded = compiler.secret(namespace, &reference.name, |all| all.certificate.clone().map(|_| all.clone()));
        loaded.map_err(|cause| Fault::new(invalid, cause))
    }

    /// The certificate of a listener's reference, or its previous one.
    fn certificate(
        &self,
        compiler: &mut Compiler<'_>,
        listener: &ListenerOutcome<'_>,
        position: usize,
    ) -> Option<Arc<CertifiedKey>> {
        let ListenerOutcome { spec, subject, .. } = listener;
        let reference = &spec.tls.certificate_refs[position];
        let secret = (self.locate(reference, "Secret", "").ok()?.to_owned(), reference.name.clone());
        let slot = (
            self.namespace.to_owned(),
            format!("{}/{}/{}:{}/{position}", self.kind, subject.key.1, spec.hostname, spec.port),
        );
        // A ReferenceGrant that is withdrawn ends the use of the previous Secret too.
        let old = compiler.previous.get(&slot).cloned().filter(|old| {
            let reference =
                Reference { from_kind: self.kind, from_namespace: self.namespace, kind: "Secret", name: &old.secret.1 };
            self.resources.permit(reference, &old.secret.0).is_ok()
        });
        let is_automatic = spec.tls.options.get(REQUEST_KEY).is_some_and(|value| value == "true");
        compiler.serve_certificate(slot, &Wanted { subject, host: &spec.hostname, secret, is_automatic }, old)
    }

    fn authority(&self, compiler: &mut Compiler<'_>, reference: &ObjectReference) -> Result<Arc<Authority>, Fault> {
        let namespace = self.locate(reference, "ConfigMap", "InvalidCACertificateKind")?;
        let name = format!("{CONFIG_MAP_PREFIX}{}", reference.name);
        let loaded = compiler.secret(namespace, &name, |contents| contents.authority.clone());
        loaded.map_err(|cause| Fault::new("InvalidCACertificateRef", cause))
    }

    pub fn identity(&self, compiler: &mut Compiler<'_>, gateway: &Gateway) -> Option<Identity> {
        let reference = gateway.tls.backend.client_certificate_ref.as_ref()?;
        Some(self.secret(compiler, reference, "InvalidClientCertificateRef"))
    }

    /// How a listener of this `gateway` terminates TLS. `owner` has the listener. `None` if it cannot, with the cause
    /// in its outcome.
    pub fn termination(
        &self,
        compiler: &mut Compiler<'_>,
        gateway: &Gateway,
        owner: Self,
        listener: &mut ListenerOutcome<'_>,
    ) -> Option<Termination> {
        const INVALID: &str = "InvalidCertificateRef";
        // Every reference is visited, so that all their objects are loaded at once.
        let references = &listener.spec.tls.certificate_refs;
        let secrets: Vec<_> = references.iter().map(|one| owner.secret(compiler, one, INVALID)).collect();
        let certificates: Vec<_> =
            (0..references.len()).filter_map(|at| owner.certificate(compiler, listener, at)).collect();
        let validation = gateway.tls.frontend.validation(listener.spec.port);
        let cas = validation.iter().flat_map(|validation| &validation.ca_certificate_refs);
        let cas: Vec<_> = cas.map(|one| self.authority(compiler, one)).collect();

        let missing = references.is_empty().then(|| Fault::new(INVALID, "the listener needs tls.certificateRefs"));
        let unusable = missing.or_else(|| secrets.iter().find_map(|secret| secret.clone().err()));
        let of_cas = cas.iter().find_map(|ca| ca.clone().err());
        listener.unresolved = unusable.or(of_cas).or(listener.unresolved.take());
        let authorities: Vec<_> = cas.into_iter().flatten().collect();
        if validation.is_some() && authorities.is_empty() {
            let message = "none of the CAs for client certificates can be used";
            listener.rejected.get_or_insert(Fault::new("NoValidCACertificate", message));
            return None;
        }
        let clients = validation.map(|own| ClientValidation { authorities, is_required: !own.is_insecure() });
        (!references.is_empty() && certificates.len() == references.len())
            .then_some(Termination { certificates, clients })
    }
}
