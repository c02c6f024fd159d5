//! Decides which of a host's values go into the `ClusterSettings`. Pure.

use super::memory::Memory;
use super::values::{self, BUCKET};
use crate::config::retention;
use jiff::{SignedDuration, Timestamp};
use kubus_api::settings::Values;
use kubus_proto::json::items;
use serde_json::Value;

/// For this long, a command's value replaces any other. If it reaches the API later, it yields to a change from elsewhere.
const COMMAND_LIFETIME: SignedDuration = SignedDuration::from_mins(10);

pub struct Situation<'a> {
    pub memory: &'a Memory,
    /// This host's values.
    pub saved: &'a Values,
    /// The object's values; empty if it does not exist.
    pub stored: &'a Values,
    /// What the other control planes report; `None` until all of them have.
    pub peers: Option<Vec<&'a Values>>,
    /// Whether the object comes from a backup, and so may be another cluster's.
    pub is_restored: bool,
    pub now: Timestamp,
}

impl Situation<'_> {
    /// The values to write.
    pub fn changes(&self) -> Values {
        let mut result = self.stored.clone();
        for (name, own) in self.saved {
            if self.overrides(name, own) {
                result.insert(name.clone(), own.clone());
            } else if let Some(last) = self.memory.accepted.get(name).filter(|_| !self.is_restored) {
                // The field or the whole object may have been deleted.
                result.entry(name.clone()).or_insert_with(|| last.clone());
            }
        }
        let reported = values::reported(self.saved);
        let (switches, dependents): (Vec<_>, Vec<_>) =
            self.saved.iter().partition(|(name, _)| values::switch_of(name).is_none());
        for (name, own) in switches.into_iter().chain(dependents) {
            let has_switch = values::switch_of(name).is_none_or(|switch| result.get(switch) == self.saved.get(switch));
            if !result.contains_key(name) && has_switch && self.is_undisputed(name, &reported) {
                result.insert(name.clone(), own.clone());
            }
        }
        result.retain(|name, value| self.stored.get(name) != Some(&*value));
        result
    }

    fn overrides(&self, name: &str, own: &Value) -> bool {
        let memory = self.memory;
        let stored = self.stored.get(name);
        let is_changed = memory.given.contains(name) || memory.exchanged.get(name).is_some_and(|old| old != own);
        let is_recent = memory.given_at.is_some_and(|time| self.now.duration_since(time).abs() < COMMAND_LIFETIME);
        let is_known = stored.is_none() || stored == memory.accepted.get(name);
        (self.is_restored && stored.is_some()) || (is_changed && (is_known || (is_recent && !self.loses(name, own))))
    }

    /// Whether `own` would delete data or release a domain that a change which this host has missed protects. The command
    /// could compare it only with this host's earlier value.
    fn loses(&self, name: &str, own: &Value) -> bool {
        let Some(stored) = self.stored.get(name) else { return false };
        if name == "acme-domain-owners" {
            let has = |list: &Value, entry: &Value| items(list).any(|other| other == entry);
            let was_known = |entry: &Value| self.memory.accepted.get(name).is_some_and(|list| has(list, entry));
            return items(stored).any(|entry| !has(own, entry) && !was_known(entry));
        }
        retention::is_lower(name, own, stored) && !self.memory.consented.contains(name)
    }

    /// Whether no other host would lose a value. A host without a bucket loses nothing by getting one.
    fn is_undisputed(&self, name: &str, own: &Values) -> bool {
        let agrees = |peer: &&Values| {
            let is_unconcerned = values::switch_of(name).is_some_and(|switch| peer.get(switch) != own.get(switch));
            let accepts = |value: &Value| Some(value) == own.get(name) || (name == BUCKET && value == "");
            is_unconcerned || peer.get(name).is_none_or(accepts)
        };
        self.peers.as_ref().is_some_and(|peers| peers.iter().all(agrees))
    }
}
