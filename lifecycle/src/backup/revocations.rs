//! What a restore does to revocations: it keeps the revoked keys that this home knows, and names the rest.

use crate::Home;
use crate::backup::local;
use crate::config::spec::ClusterSpec;
use crate::processes::process;
use crate::progress::step;
use crate::security::pki::{self, REVOKED_KEYS_FILE};
use jiff::Timestamp;
use kubus_client::certificate::{KEY_ID_PREFIX, REVOKED_FILE};
use kubus_proto::credentials::{Owner, Registry};
use kubus_proto::internal::collect::CollectByInsert;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// What the restore cannot know, and how to repeat it.
const REPEAT: &str = "  removed nodes: kubus delete node NAME
  deleted join tokens: kubus token delete NAME
  deleted or changed service accounts, token Secrets, roles and bindings: kubus delete, or kubus apply
  rotations since pki/ was copied: kubus rotate admin, kubus rotate ca, kubus up --rotate-encryption-key";

/// What `kubus-apiserver access` prints.
#[derive(Deserialize)]
struct Access {
    revision: u64,
    /// The date of the last write.
    time: String,
    keys: Registry,
    objects: Vec<Grantor>,
}

/// An identity, a token Secret, a role or a binding.
#[derive(Deserialize)]
struct Grantor {
    resource: String,
    namespace: String,
    name: String,
    uid: String,
    /// Its rules or subjects.
    grants: BTreeSet<String>,
}

impl Grantor {
    fn key(&self) -> (&str, &str, &str) {
        (&self.resource, &self.namespace, &self.name)
    }

    /// The command that takes back what the restore returns, given what this had become.
    fn remedy(&self, later: Option<&Self>) -> Option<String> {
        let namespace = if self.namespace.is_empty() { String::new() } else { format!(" -n {}", self.namespace) };
        let target = format!("{}/{}{namespace}", self.resource, self.name);
        // Tokens and node keys are bound to a uid; roles and bindings work by name.
        let is_identity = !self.resource.contains("role");
        match later {
            None => Some(format!("kubus delete {target}")),
            Some(later) if is_identity && later.uid != self.uid => {
                Some(format!("kubus delete {target}    # and create it again"))
            }
            Some(later) if !self.grants.is_subset(&later.grants) => {
                Some(format!("kubus edit {target}    # rules or subjects were changed"))
            }
            Some(_) => None,
        }
    }
}

fn read(home: &Home, file: &Path) -> anyhow::Result<Access> {
    Ok(serde_json::from_str(&process::output(local::offline(home, "access", file)?)?)?)
}

/// The key ids of the admin certificates that are valid in a backup.
pub fn admin_keys(home: &Home, file: &Path) -> anyhow::Result<Vec<String>> {
    let valid = read(home, file)?.keys.0.into_iter().filter(|(_, grant)| !grant.revoked);
    let of_members = valid.filter(|(_, grant)| matches!(grant.owner, Owner::Member(_)));
    Ok(of_members.map(|(key, _)| key).filter(|key| key.starts_with(KEY_ID_PREFIX)).collect())
}

/// The newest state that this home can still read: its store, or else its last scheduled backup.
fn newest(spec: &ClusterSpec, home: &Home) -> Option<Access> {
    let of_store = || {
        let directory = tempfile::tempdir_in(home.backups()).ok()?;
        let file = directory.path().join("store.backup");
        local::from_store(spec, home, &file).and_then(|_| read(home, &file)).ok()
    };
    of_store().or_else(|| read(home, &kubus_client::backups::list(&home.backups()).pop()?.1).ok())
}

/// Adds the revoked keys that this home knows to `spec`, and prints what restoring `file` undoes. `is_own_store` says
/// that the file was just made from this host's store. The stores must be stopped and still in place.
pub fn keep(spec: &mut ClusterSpec, home: &Home, file: &Path, is_own_store: bool) -> anyhow::Result<()> {
    let progress = step("Looking for revocations");
    let restored = read(home, file)?;
    let later =
        (!is_own_store).then(|| newest(spec, home)).flatten().filter(|later| later.revision >= restored.revision);
    let mut known: BTreeSet<String> = later.iter().flat_map(|later| later.keys.revoked()).cloned().collect_by_insert();
    for name in [REVOKED_FILE, REVOKED_KEYS_FILE].into_iter().filter(|name| home.pki(name).exists()) {
        known.extend(std::fs::read_to_string(home.pki(name))?.split_whitespace().map(str::to_owned));
    }
    // A host that was removed from the old cluster must not lock itself out of the new one.
    let own = pki::stored_identities(home)?.into_iter().filter_map(|identity| pki::public_key(home, &identity).ok());
    let own: Vec<String> = own.chain(pki::admin_key_id(home).ok()).collect();
    known.retain(|key| !own.contains(key));
    known.extend(spec.revoked.drain(..));
    drop(progress);
    eprint!("{}", report(&restored, later.as_ref(), &known, Timestamp::now()));
    let registries = later.iter().chain([&restored]).map(|access| &access.keys);
    known.extend(registries.flat_map(refused_from_start).filter(|key| !own.contains(key)).cloned());
    spec.revoked = known.into_iter().collect();
    Ok(())
}

/// The revoked keys, and the NATS keys of the old control planes. The restored cluster revokes the latter only once it
/// runs, and until then an old API server could connect and respond to requests.
fn refused_from_start(registry: &Registry) -> impl Iterator<Item = &String> {
    let of_members = registry.0.iter().filter(|(_, grant)| matches!(grant.owner, Owner::Member(_)));
    of_members.map(|(key, _)| key).filter(|key| !key.starts_with(KEY_ID_PREFIX)).chain(registry.revoked())
}

fn report(restored: &Access, later: Option<&Access>, revoked: &BTreeSet<String>, now: Timestamp) -> String {
    let list = |items: BTreeSet<String>| items.into_iter().map(|item| format!("  {item}\n")).collect::<String>();
    let mut text = format!("Warning: this undoes the revocations that were made after {}.\n", restored.time);

    if restored.keys.0.values().any(|grant| matches!(grant.owner, Owner::Member(_))) {
        text += "Removed members stay removed: the keys of all other control planes are revoked.\n";
    }

    let valid = || restored.keys.0.iter().filter(|(_, grant)| !grant.revoked);
    let name = |owner: &Owner| match owner {
        Owner::Member(id) => format!("member {id}"),
        Owner::Node(name) => format!("node {name}"),
        Owner::Token { name, .. } => format!("join token {name}"),
    };
    if !revoked.is_empty() {
        text += &format!("The revoked keys that this home knows ({}) stay revoked.\n", revoked.len());
        let kept = valid().filter(|(key, _)| revoked.contains(*key));
        text += &list(kept.map(|(_, grant)| format!("a key of {}", name(&grant.owner))).collect());
    }

    if let Some(later) = later {
        let now: BTreeMap<_, _> = later.objects.iter().map(|object| (object.key(), object)).collect_by_insert();
        let remedy = |object: &Grantor| object.remedy(now.get(&object.key()).copied());
        let remedies: BTreeSet<String> = restored.objects.iter().filter_map(remedy).collect_by_insert();
        text += &match remedies.is_empty() {
            true => format!("No node, service account, role or binding was removed up to {}.\n", later.time),
            false => format!("To repeat those up to {}, run:\n{}", later.time, list(remedies)),
        };
    }

    text += &format!("This home cannot name those after {}. Repeat each of them:\n", later.unwrap_or(restored).time);
    text += REPEAT;
    let is_usable = |owner: &Owner| match owner {
        Owner::Member(_) => false,
        Owner::Node(_) => true,
        Owner::Token { expires, .. } => *expires > now,
    };
    let usable = valid().filter(|(key, grant)| !revoked.contains(*key) && is_usable(&grant.owner));
    let usable = list(usable.map(|(_, grant)| name(&grant.owner)).collect());
    text + if usable.is_empty() { "\n" } else { "\nThe keys of these are valid after the restore:\n" } + &usable
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn access(day: u8, objects: &[(&str, &str, &str, &[&str])]) -> Access {
        let object = |(resource, name, uid, grants): &(&str, &str, &str, &[&str])| {
            let namespace = if *resource == "nodes" { "" } else { "shop" };
            json!({"resource": resource, "namespace": namespace, "name": name, "uid": uid, "grants": grants})
        };
        let grant = |node: &str| json!({"owner": {"node": node}, "uid": null, "revoked": false});
        let (objects, keys): (Vec<Value>, _) =
            (objects.iter().map(object).collect(), json!({"K1": grant("gone"), "K2": grant("stays")}));
        let time = format!("2030-01-0{day}T00:00:00Z");
        serde_json::from_value(json!({"revision": day, "time": time, "keys": keys, "objects": objects})).expect("fits")
    }

    #[test]
    fn old_members_are_refused_from_the_start_but_workers_and_admin_certificates_are_not() {
        let grant = |owner: Value, revoked: bool| json!({"owner": owner, "uid": null, "revoked": revoked});
        let keys = json!({
            "server": grant(json!({"member": 2}), false),
            format!("{KEY_ID_PREFIX}admin"): grant(json!({"member": 2}), false),
            "worker": grant(json!({"node": "stays"}), false),
            "removed": grant(json!({"node": "gone"}), true),
        });
        let registry: Registry = serde_json::from_value(keys).expect("fits");
        assert_eq!(refused_from_start(&registry).collect::<Vec<_>>(), ["server", "removed"]);
    }

    #[test]
    fn the_report_names_what_was_removed_and_nothing_that_was_added() {
        let restored = access(
            1,
            &[
                ("nodes", "gone", "1", &[]),
                ("serviceaccounts", "leaked", "1", &[]),
                ("rolebindings", "narrowed", "1", &["a", "b"]),
                ("rolebindings", "widened", "1", &["a"]),
            ],
        );
        let later = access(
            2,
            &[
                ("serviceaccounts", "leaked", "2", &[]),
                ("serviceaccounts", "new", "1", &[]),
                ("rolebindings", "narrowed", "1", &["a"]),
                ("rolebindings", "widened", "2", &["a", "b"]),
            ],
        );
        let text = report(&restored, Some(&later), &["K1".to_owned()].into(), Timestamp::now());
        let named = "  a key of node gone\nTo repeat those up to 2030-01-02T00:00:00Z, run:
  kubus delete nodes/gone
  kubus delete serviceaccounts/leaked -n shop    # and create it again
  kubus edit rolebindings/narrowed -n shop    # rules or subjects were changed
This home cannot name those after 2030-01-02";
        assert!(text.contains(named) && text.ends_with("restore:\n  node stays\n"), "{text}");

        let text = report(&restored, None, &BTreeSet::new(), Timestamp::now());
        assert!(text.contains("cannot name those after 2030-01-01") && text.contains("  node gone\n"), "{text}");
    }
}
