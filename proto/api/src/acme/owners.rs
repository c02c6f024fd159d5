//! Which namespaces may use a host name: the rule of `acme-domain-owners`, for ordering and for serving.

use crate::acme::settings::ANY_NAMESPACE;
use k8s_openapi::api::networking::v1::IngressClass;
use kubus_proto::ingress::OWN_CLASS;
use std::collections::BTreeMap;

/// On the IngressClass `kubus`, which no tenant can write. Its value is the setting's entries, separated by commas.
pub const OWNERS_ANNOTATION: &str = "kubus.io/domain-owners";

/// The namespaces of each listed domain. Names are in lower case, and a wildcard counts as its parent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DomainOwners(BTreeMap<String, Vec<String>>);

/// A domain that only some namespaces may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reservation<'a> {
    /// It includes the names below it, except those of a longer entry.
    pub domain: &'a str,
    namespaces: &'a [String],
}

impl Reservation<'_> {
    /// Whether `namespace` is an owner.
    pub fn admits(self, namespace: &str) -> bool {
        self.namespaces.iter().any(|owner| owner == namespace)
    }
}

impl DomainOwners {
    /// From pairs of a domain and a namespace.
    pub fn new<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut owners = Self::default();
        for (domain, namespace) in entries {
            owners.0.entry(domain.to_owned()).or_default().push(namespace.to_owned());
        }
        owners
    }

    /// What the controller manager has published in `class`, if that is Kubus' own.
    pub fn published_in(class: &IngressClass) -> Option<Self> {
        let is_built_in = class.metadata.name.as_deref() == Some(OWN_CLASS);
        let value = class.metadata.annotations.as_ref().filter(|_| is_built_in)?.get(OWNERS_ANNOTATION)?;
        Some(Self::new(value.split(',').filter_map(|entry| entry.split_once('='))))
    }

    /// Whether no domain is listed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn longest(&self, mut name: &str) -> Option<Reservation<'_>> {
        if self.is_empty() {
            return None;
        }
        loop {
            if let Some((domain, namespaces)) = self.0.get_key_value(name) {
                return Some(Reservation { domain, namespaces });
            }
            name = name.split_once('.')?.1;
        }
    }

    /// The namespaces of the longest domain that contains `name`. They may include [`ANY_NAMESPACE`].
    pub fn of(&self, name: &str) -> &[String] {
        self.longest(name).map_or(&[], |entry| entry.namespaces)
    }

    /// Whether the entry for `name` lists `namespace` itself.
    pub fn is_owner(&self, name: &str, namespace: &str) -> bool {
        self.longest(name).is_some_and(|entry| entry.admits(namespace))
    }

    /// `None` if every namespace may use `name`.
    pub fn reservation(&self, name: &str) -> Option<Reservation<'_>> {
        self.longest(name).filter(|entry| !entry.admits(ANY_NAMESPACE))
    }

    /// Whether `name` is reserved for other namespaces.
    pub fn refuses(&self, name: &str, namespace: &str) -> bool {
        self.reservation(name).is_some_and(|reservation| !reservation.admits(namespace))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_domain_decides_who_may_use_a_name() {
        let owners = DomainOwners::new([("a.test", "shop"), ("pay.a.test", "bank"), ("free.a.test", "*")]);
        for (name, admitted) in [
            ("a.test", "shop"),
            ("*.a.test", "shop"),
            ("repay.a.test", "shop"),
            ("eu.pay.a.test", "bank"),
            ("x.free.a.test", "shop bank"),
            ("*.test", "shop bank"),
            ("", "shop bank"),
        ] {
            let found = Vec::from_iter(["shop", "bank"].into_iter().filter(|user| !owners.refuses(name, user)));
            assert_eq!(found.join(" "), admitted, "{name}");
        }
    }
}
