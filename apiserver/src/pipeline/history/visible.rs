//! Hides the history of a deleted namespace from the users of a later one with the same name, and every object's from users
//! who got their permission later.

use super::{grant, unreadable};
use crate::authenticate::Caller;
use crate::authorize::{self, Access, Attributes};
use crate::history::past::created_ms;
use crate::history::set::NAMESPACES;
use kubus_proto::ApiError;
use kubus_proto::kinds::namespace;
use kubus_storage::history::{Filter, Horizon, Reader, Record};
use kubus_storage::state::{Key, State};
use kubus_telemetry::NamespaceStart;

/// Which records of some objects a caller may read.
pub(super) struct Visible {
    reach: Reach,
    /// The changes up to this revision replaced values that the caller never had access to.
    granted: u64,
}

/// How far back a caller's permission reaches in the namespaces of one name.
pub(in crate::pipeline) enum Reach {
    /// None.
    Nothing,
    /// Those since this namespace was created. The permission comes from a RoleBinding in it.
    ///
    /// Records from the given revision on belong to it whatever their date, since its creation time may come from a wrong
    /// clock.
    Since(Key, Horizon, u64),
    /// All.
    Everything,
}

impl Visible {
    /// What `attributes` give `caller` access to.
    pub fn of(caller: &Caller, access: &Access, attributes: Attributes<'_>, reader: &Reader) -> Result<Self, ApiError> {
        let reach = Reach::of(caller, access, attributes, reader)?;
        let granted = match reach {
            Reach::Nothing => u64::MAX,
            Reach::Since(..) | Reach::Everything => grant::start(caller, access, &attributes, reader)?,
        };
        Ok(Self { reach, granted })
    }

    /// What the permission to get the object `key` gives `caller` access to.
    pub fn of_object(caller: &Caller, access: &Access, key: &Key, reader: &Reader) -> Result<Self, ApiError> {
        let (group, resource) = key.resource.split_once('/').unwrap_or_default();
        // A Namespace counts as being in itself.
        let namespace = if key.resource == NAMESPACES { &key.name } else { &key.namespace };
        let get = Attributes { verb: "get", group, resource, namespace, name: &key.name, ..Attributes::default() };
        Self::of(caller, access, get, reader)
    }

    /// Whether the caller may read `record`.
    pub fn includes(&self, record: &Record) -> bool {
        self.reach.includes(record) && record.revision > self.granted
    }

    /// Whether `record` is hidden only because the caller's permission is newer.
    pub fn precedes_grant(&self, record: &Record) -> bool {
        self.reach.includes(record) && record.revision <= self.granted
    }

    /// Whether the caller may read what the change log has for `revision`.
    pub fn includes_revision(&self, revision: u64, state: &State) -> bool {
        self.reach.includes_revision(revision, state) && revision >= self.granted
    }
}

impl Reach {
    /// What `attributes` give `caller` access to.
    pub fn of(caller: &Caller, access: &Access, attributes: Attributes<'_>, reader: &Reader) -> Result<Self, ApiError> {
        let state = reader.state();
        let allows = |attributes: &Attributes<'_>| {
            access.with_context(state, |context| {
                authorize::decide(caller.part, &caller.user, attributes, context).allowed
            })
        };
        if allows(&Attributes { namespace: "", ..attributes }) {
            return Ok(Self::Everything);
        }
        let key = Key::new(namespace::ROW.resource_key(), "", attributes.namespace);
        let Some(namespace) = state.get(&key).filter(|_| allows(&attributes)) else { return Ok(Self::Nothing) };
        let mut since = Horizon { revision: 0, at_ms: created_ms(&namespace.bytes).unwrap_or(i64::MAX) };
        // The creation time has only whole seconds.
        let (filter, mut certain) = (Filter::from(&key), namespace.revision);
        for found in reader.scan(&filter, u64::MAX, i64::MIN) {
            let (_, record) = found.map_err(unreadable)?;
            if record.before.is_none() || record.after.is_none() {
                since.revision = record.revision;
                if record.before.is_none() && record.after.as_deref().and_then(uid).as_ref() == Some(&namespace.uid) {
                    certain = record.revision;
                }
                break;
            }
        }
        Ok(Self::Since(key, since, certain))
    }

    fn includes(&self, record: &Record) -> bool {
        match self {
            Self::Nothing => false,
            Self::Since(_, since, certain) => {
                NamespaceStart { at_ms: since.at_ms, revision: since.revision, certain_revision: *certain }
                    .includes(record.revision, record.at_ms)
            }
            Self::Everything => true,
        }
    }

    fn includes_revision(&self, revision: u64, state: &State) -> bool {
        match self {
            Self::Nothing => false,
            Self::Since(key, ..) => {
                let then = state.object_at(key, revision).ok().flatten();
                then.zip(state.get(key)).is_some_and(|(then, now)| then.uid == now.uid)
            }
            Self::Everything => true,
        }
    }
}

fn uid(object: &[u8]) -> Option<String> {
    let object: serde_json::Value = kubus_proto::codec::decode(object).ok()?;
    object["metadata"]["uid"].as_str().map(str::to_owned)
}
