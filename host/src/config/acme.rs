//! The `acme-*` settings, which are saved with the cluster and passed to its controller managers.

use super::HostConfig;
use super::oidc::read_ca;
use super::value::Clearable;
use crate::Home;
use anyhow::ensure;
use kubus_api::acme::{DomainOwners, Settings};
use serde::{Deserialize, Serialize};

/// The copy of `--acme-ca-file` in `pki/`.
pub const CA_FILE: &str = "acme-ca.pem";

/// They stay while `acme-email` is empty, so that setting it again does not switch to the default CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeSettings {
    flags: Settings,
    /// The content of the CA file, so that control planes that join later have it too.
    pub ca: Option<String>,
}

impl AcmeSettings {
    pub fn is_on(&self) -> bool {
        self.flags.email.is_some()
    }

    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the settings that were given.
    pub fn change(&mut self, config: &HostConfig) -> anyhow::Result<()> {
        let flags = &mut self.flags;
        Clearable::apply(&config.acme_email, &mut flags.email);
        Clearable::apply(&config.acme_directory, &mut flags.directory);
        Clearable::apply(&config.acme_dns_server, &mut flags.dns_server);
        Clearable::apply(&config.acme_dns_provider, &mut flags.dns_provider);
        flags.self_check = config.acme_self_check.or(flags.self_check);
        for (given, saved) in [
            (&config.acme_domain_owners, &mut flags.domain_owners),
            (&config.acme_dns_zones, &mut flags.dns_zones),
            (&config.acme_resolvers, &mut flags.resolvers),
        ] {
            if let Some(given) = given {
                saved.clone_from(given);
            }
        }
        if let Some(Clearable(file)) = &config.acme_ca_file {
            self.ca = file.as_deref().map(|file| read_ca("acme-ca-file", file)).transpose()?;
        }
        Ok(flags.check()?)
    }

    /// The saved settings, with the home's copy of the CA file.
    pub fn config(&self, home: &Home) -> HostConfig {
        let list = |saved: &Vec<String>| (!saved.is_empty()).then(|| saved.clone());
        HostConfig {
            acme_email: Clearable::from_saved(&self.flags.email),
            acme_directory: Clearable::from_saved(&self.flags.directory),
            acme_ca_file: Clearable::from_saved(&self.ca.as_ref().map(|_| home.pki(CA_FILE))),
            acme_domain_owners: list(&self.flags.domain_owners),
            acme_dns_server: Clearable::from_saved(&self.flags.dns_server),
            acme_dns_provider: Clearable::from_saved(&self.flags.dns_provider),
            acme_dns_zones: list(&self.flags.dns_zones),
            acme_resolvers: list(&self.flags.resolvers),
            acme_self_check: self.flags.self_check,
            ..HostConfig::default()
        }
    }

    pub fn owners(&self) -> DomainOwners {
        DomainOwners::new(self.flags.owners())
    }

    /// Fails if the list `given` leaves out a reserved domain, unless the entry is among the `releasable` ones.
    pub fn check_reservations(&self, given: &[String], releasable: &[String]) -> anyhow::Result<()> {
        let owners = self.owners();
        let is_listed =
            |domain: &str| given.iter().filter_map(|entry| entry.split_once('=')).any(|(other, _)| other == domain);
        let dropped =
            self.flags.owners().filter(|(domain, _)| !is_listed(domain) && owners.reservation(domain).is_some());
        let entries = dropped.map(|(domain, owner)| format!("{domain}={owner}"));
        let entries: Vec<String> = entries.filter(|entry| !releasable.contains(entry)).collect();
        ensure!(
            entries.is_empty(),
            "acme-domain-owners replaces the whole list, and would end a reservation; add {} to it, or release a domain with DOMAIN=*",
            entries.join(", ")
        );
        Ok(())
    }

    /// The controller manager's arguments.
    pub fn arguments(&self, home: &Home) -> Vec<String> {
        if !self.is_on() {
            // Ingress controllers apply the owners to any certificate.
            return Settings { domain_owners: self.flags.domain_owners.clone(), ..Settings::default() }.arguments();
        }
        let ca = self.ca.as_ref().map(|_| format!("--acme-ca-file={}", home.pki(CA_FILE).display()));
        self.flags.arguments().into_iter().chain(ca).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_list_of_owners_ends_no_reservation_in_passing() {
        let list = |entries: &str| Vec::from_iter(entries.split_whitespace().map(str::to_owned));
        let flags = Settings { domain_owners: list("a.test=shop open.test=*"), ..Settings::default() };
        let before = AcmeSettings { flags, ca: None };
        for (entries, expected) in
            [("b.test=blog", false), ("a.test=shop b.test=blog", true), ("a.test=*", true), ("", false)]
        {
            assert_eq!(before.check_reservations(&list(entries), &[]).is_ok(), expected, "{entries}");
        }
    }
}
