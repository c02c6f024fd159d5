//! Chooses each host's certificate, and keeps its previous one until the new one exists.

use super::ingresses::Source;
use super::{Compiler, Subject};
use crate::certificates::has_name;
use crate::served::Certificate;
use crate::table::{Key, wildcard};
use kubus_api::acme::REQUEST_KEY;
use kubus_gateway_api::is_for_cert_manager;
use kubus_proto::ingress::{CERTIFICATE_KEPT, CERTIFICATE_SHADOWED};
use rustls::sign::CertifiedKey;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

/// The Secret that an object names for a host.
pub struct Wanted<'a> {
    pub subject: &'a Arc<Subject>,
    pub host: &'a str,
    pub secret: Key,
    /// Whether Kubus orders its certificate.
    pub is_automatic: bool,
}

impl Source<'_> {
    fn is_automatic(&self) -> bool {
        let metadata = &self.ingress.metadata;
        metadata.annotations.iter().flatten().any(|(key, value)| key == REQUEST_KEY && value == "true")
            && !is_for_cert_manager(metadata)
    }

    fn tls_secrets(&self) -> impl Iterator<Item = Key> {
        let names = self.spec.tls.iter().flatten().flat_map(|tls| &tls.secret_name);
        names.filter(|name| !name.is_empty()).map(|name| (self.key.0.clone(), name.clone()))
    }
}

/// The TLS entries for each host, the oldest first.
type Offers = BTreeMap<String, Vec<(Arc<Subject>, Key)>>;

impl Compiler<'_> {
    pub(super) fn add_certificates(&mut self, sources: &[Source<'_>]) {
        let mut offers = Offers::new();
        sources.iter().for_each(|source| self.offer(source, &mut offers));
        let automatic: HashSet<Key> =
            sources.iter().filter(|source| source.is_automatic()).flat_map(|source| source.tls_secrets()).collect();
        for (host, all) in &offers {
            let Some((subject, secret)) = self.choose(host, all).cloned() else { continue };
            self.compiled.table.certificates.insert(host.clone(), secret.clone());
            self.serve_host(&Wanted { subject: &subject, host, is_automatic: automatic.contains(&secret), secret });
        }
        sources.iter().for_each(|source| self.add_covering_certificates(source));
        // These hosts are remembered too, because a site may move to or from a wildcard.
        for source in sources {
            for host in source.hosts().iter().filter(|host| !offers.contains_key(*host)) {
                let Some(secret) = self.compiled.table.certificate(host).cloned() else { continue };
                let is_automatic = automatic.contains(&secret);
                self.serve_host(&Wanted { subject: &source.subject, host, secret, is_automatic });
            }
        }
    }

    fn offer(&mut self, source: &Source<'_>, offers: &mut Offers) {
        let namespace = &source.key.0;
        for tls in source.spec.tls.iter().flatten() {
            let Some(secret) = tls.secret_name.as_ref().filter(|name| !name.is_empty()) else { continue };
            if let Err(cause) = self.secret(namespace, secret, |contents| contents.certificate.clone()) {
                self.report(source, "CertificateUnusable", cause);
            }
            let mut hosts = Vec::from_iter(tls.hosts.iter().flatten().map(|host| host.to_ascii_lowercase()));
            // A TLS entry without hosts applies to the hosts of the rules.
            if hosts.is_empty() {
                hosts.extend(source.hosts());
            }
            for host in hosts {
                if self.owners().refuses(&host, namespace) {
                    self.refuse_host(&source.subject, &host);
                    continue;
                }
                let users = self.compiled.table.hosts.get(&host).map_or(&[][..], |paths| &paths.ingress_owners);
                if let Some(user) =
                    self.ledger.first_user(&host).filter(|_| !users.is_empty() && !users.contains(namespace))
                {
                    let message =
                        format!("the certificate is not used for {host}: only other namespaces have rules for it");
                    self.report(source, "CertificateUnusable", message);
                    self.report_shadowed(&user, &source.subject, CERTIFICATE_SHADOWED, &format!("TLS for {host}"));
                    continue;
                }
                if let Some(paths) = self.compiled.table.hosts.get_mut(&host).filter(|_| source.is_automatic()) {
                    paths.acme_owners.push(namespace.clone());
                }
                offers.entry(host).or_default().push((source.subject.clone(), (namespace.clone(), secret.clone())));
            }
        }
    }

    /// The namespace that provides a host's certificate keeps it, because a tenant can add the host to an older Ingress.
    fn choose<'o>(&mut self, host: &str, offers: &'o [(Arc<Subject>, Key)]) -> Option<&'o (Arc<Subject>, Key)> {
        let is_provider = |namespace: &String| {
            self.previous.get(&(namespace.clone(), host.to_owned())).is_some_and(|old| old.secret.0 == *namespace)
        };
        let first = offers.iter().find(|(_, secret)| is_provider(&secret.0)).or(offers.first())?;
        let mut alike = offers.iter().filter(|(subject, _)| subject.key.0 == first.0.key.0);
        let chosen = alike.find(|(_, secret)| self.loaded(secret).is_some()).unwrap_or(first);
        for (subject, secret) in offers.iter().filter(|(subject, secret)| *subject != chosen.0 && *secret != chosen.1) {
            let both = self.loaded(secret).zip(self.loaded(&chosen.1));
            if both.is_none_or(|(own, served)| own.key.cert != served.key.cert) {
                let what = format!("TLS for {}", if host.is_empty() { "other hosts" } else { host });
                self.report_shadowed(&chosen.0, subject, CERTIFICATE_SHADOWED, &what);
            }
        }
        Some(chosen)
    }

    /// A host that no TLS entry lists gets one of its Ingress's certificates that has its name.
    fn add_covering_certificates(&mut self, source: &Source<'_>) {
        for secret in source.tls_secrets() {
            let loaded = self.loaded(&secret);
            for host in source.hosts() {
                let table = &mut self.compiled.table;
                let covers = || match &loaded {
                    Some(certificate) => has_name(&certificate.key, &host),
                    // The names of a Secret that does not exist yet are unknown.
                    None => {
                        source.tls_secrets().count() == 1
                            && self.previous.contains_key(&(secret.0.clone(), host.clone()))
                    }
                };
                if table.certificate(&host).is_none_or(|own| Some(own) == table.certificates.get("")) && covers() {
                    table.certificates.entry(host).or_insert_with(|| secret.clone());
                }
            }
        }
    }

    fn serve_host(&mut self, wanted: &Wanted<'_>) {
        let host = wanted.host;
        let slot = (wanted.subject.key.0.clone(), host.to_owned());
        let name = wildcard(host).unwrap_or_default();
        let old = self.previous.get(&slot).filter(|old| self.compiled.table.may_certify(&name, host, &old.secret.0));
        let old = old.cloned();
        if let Some(key) = self.serve_certificate(slot, wanted, old) {
            self.compiled.table.anywhere.served.entry(host.to_owned()).or_insert(key);
        }
    }

    fn loaded(&self, secret: &Key) -> Option<Certificate> {
        Certificate::new(secret, self.secrets.get(secret)?.as_ref()?)
    }

    /// The wanted certificate, or the `old` one of this slot while the wanted one is not ready.
    pub fn serve_certificate(
        &mut self,
        slot: Key,
        wanted: &Wanted<'_>,
        old: Option<Certificate>,
    ) -> Option<Arc<CertifiedKey>> {
        let new = self.loaded(&wanted.secret);
        let stays = |old: &Certificate| match &new {
            Some(new) if new == old => false,
            // An order leaves out the names that fail.
            Some(new) => {
                let name = wanted.host.replace('*', "any");
                wanted.is_automatic && !has_name(&new.key, &name) && has_name(&old.key, &name)
            }
            // Deleting the Secret that an object still names withdraws its certificate, unless Kubus replaces it.
            None => {
                let is_deleted = old.secret == wanted.secret && matches!(self.secrets.get(&old.secret), Some(None));
                wanted.is_automatic || !is_deleted
            }
        };
        let kept = old.filter(stays);
        if kept.is_some() {
            let host = if wanted.host.is_empty() { "every host" } else { wanted.host };
            let mut message =
                format!("{host} keeps its previous certificate until the Secret {} has one for it", wanted.secret.1);
            if let Some(Some(contents)) = self.secrets.get(&wanted.secret)
                && let Err(cause) = &contents.certificate
            {
                message += &format!(": {cause}");
            }
            self.report_on(wanted.subject, CERTIFICATE_KEPT, message);
        }
        let served = kept.or(new)?;
        Some(self.compiled.served.entry(slot).or_insert(served).key.clone())
    }
}
