//! The objects of one resource by name, with an index of their labels and of the fields that clients select by. The
//! index is derived from the objects, so it is neither stored nor replicated.

use super::key::NameRef;
use super::stored::Compressor;
use super::{Name, Object, Stored};
use equivalent::{Comparable, Equivalent};
use imbl::{OrdMap, OrdSet};
use kubus_proto::msgpack::Reader;
use std::cmp::Ordering;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Bound;
use std::sync::Arc;

/// The indexed fields: a pod's node, and the object that an Event is about.
const FIELDS: [&str; 2] = ["spec.nodeName", "involvedObject.name"];
/// Terms with at least this many objects count as equally common.
const COUNT_LIMIT: usize = 1_024;
/// Objects that a sweep visits while it finds most of them uncompressed, as after a start. That takes about 2 ms.
const BURST_COUNT: usize = 256;

/// A label or field with its value, hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term(u64);

impl Term {
    /// The term of a label.
    pub fn label(key: &str, value: &str) -> Self {
        Self::of(false, key.as_bytes(), value.as_bytes())
    }

    /// The term of a field, if it is indexed.
    pub fn field(path: &str, value: &str) -> Option<Self> {
        FIELDS.contains(&path).then(|| Self::of(true, path.as_bytes(), value.as_bytes()))
    }

    fn of(is_field: bool, key: &[u8], value: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        (is_field, key, value).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// The terms of an object. Like a selector, it finds none in bytes that it cannot read.
fn terms(object: &Object) -> Option<Vec<Term>> {
    let (mut reader, mut terms) = (Reader::new(object.packed()), Vec::new());
    for _ in 0..reader.map()? {
        let is_field = reader.text()? == b"fields";
        for _ in 0..reader.map()? {
            let (key, value) = (reader.text()?, reader.text()?);
            if !is_field || FIELDS.iter().any(|field| field.as_bytes() == key) {
                terms.push(Term::of(is_field, key, value));
            }
        }
    }
    terms.sort_unstable();
    Some(terms)
}

type Posting = (Term, Arc<Name>);

/// A borrowed [`Posting`].
struct PostingRef<'a>(Term, NameRef<'a>);

impl Equivalent<Posting> for PostingRef<'_> {
    fn equivalent(&self, posting: &Posting) -> bool {
        self.compare(posting).is_eq()
    }
}

impl Comparable<Posting> for PostingRef<'_> {
    fn compare(&self, (term, name): &Posting) -> Ordering {
        self.0.cmp(term).then_with(|| self.1.compare(name))
    }
}

type Item<'a> = (&'a Arc<Name>, &'a Stored);

/// Immutable and cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Objects {
    by_name: OrdMap<Arc<Name>, Stored>,
    index: OrdSet<Posting>,
    /// The sum of [`Stored::size`].
    bytes: u64,
    compressor: Compressor,
    /// The last object that [`Objects::sweep`] visited.
    swept: Option<Arc<Name>>,
    /// Whether that sweep compressed most of what it visited.
    is_behind: bool,
}

impl Objects {
    pub fn len(&self) -> usize {
        self.by_name.len()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, namespace: &str, name: &str) -> Option<Item<'_>> {
        self.by_name.get_key_value(&NameRef { namespace, name })
    }

    /// Stores or, with `None`, removes an object.
    pub fn set(&mut self, name: &Arc<Name>, object: Option<Arc<Object>>) {
        let new = object.as_deref().and_then(terms).unwrap_or_default();
        self.replace(name, object.map(Stored::from), &new);
    }

    /// `new` are the terms of `stored`.
    fn replace(&mut self, name: &Arc<Name>, stored: Option<Stored>, new: &[Term]) {
        self.bytes += stored.as_ref().map_or(0, Stored::size);
        let replaced = match stored {
            Some(stored) => self.by_name.insert(name.clone(), stored),
            None => self.by_name.remove(name),
        };
        self.bytes -= replaced.as_ref().map_or(0, Stored::size);
        let old = replaced.and_then(|stored| terms(&stored.load())).unwrap_or_default();
        for term in old.iter().filter(|term| new.binary_search(term).is_err()) {
            self.index.remove(&(*term, name.clone()));
        }
        for term in new.iter().filter(|term| old.binary_search(term).is_err()) {
            self.index.insert((*term, name.clone()));
        }
    }

    /// Stores an object of a snapshot: as `known` if that is the same, and otherwise compressed if `compress` is set.
    pub fn restore(&mut self, name: &Arc<Name>, object: Arc<Object>, known: Option<&Stored>, compress: bool) {
        let same = known.filter(|known| known.revision() == object.revision && known.load() == object).cloned();
        let form = same.or_else(|| compress.then(|| self.compressor.compress(&object))?);
        let terms = terms(&object).unwrap_or_default();
        self.replace(name, Some(form.unwrap_or_else(|| object.into())), &terms);
    }

    /// Visits at least the next `count` objects, and compresses those older than `revision`. It stops at the last
    /// object, and the next call starts over.
    pub fn sweep(&mut self, count: usize, revision: u64) {
        let count = if self.is_behind { count.max(BURST_COUNT) } else { count };
        let after = self.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut compressed = Vec::new();
        for (position, (name, stored)) in self.by_name.range((after, Bound::Unbounded)).take(count).enumerate() {
            let old = stored.plain().filter(|object| object.revision < revision);
            compressed.extend(old.and_then(|object| Some((name.clone(), self.compressor.compress(object)?))));
            if position + 1 == count {
                self.swept = Some(name.clone());
            }
        }
        self.is_behind = compressed.len() > count / 2;
        self.by_name.extend(compressed);
    }

    /// The objects in order, optionally within one namespace and starting behind `after`.
    pub fn list<'a>(
        &'a self,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = Item<'a>> + use<'a> {
        // The next possible namespace, as a bound, spares a comparison with each object's name.
        let next = namespace.map(|namespace| [namespace, "\0"].concat());
        let end =
            next.as_deref().map_or(Bound::Unbounded, |namespace| Bound::Excluded(NameRef { namespace, name: "" }));
        self.by_name.range::<_, NameRef<'_>>((start(namespace, after), end))
    }

    /// Like [`Objects::list`], for the objects that have `term`.
    pub fn with_term<'a>(
        &'a self,
        term: Term,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = Item<'a>> + use<'a> {
        self.names(term, namespace, after).filter_map(|name| self.by_name.get_key_value(name))
    }

    /// The term that the fewest objects have.
    pub fn rarest(&self, terms: &[Term], namespace: Option<&str>) -> Option<Term> {
        match terms {
            [only] => Some(*only),
            _ => terms.iter().copied().min_by_key(|term| self.names(*term, namespace, None).take(COUNT_LIMIT).count()),
        }
    }

    fn names<'a>(
        &'a self,
        term: Term,
        namespace: Option<&'a str>,
        after: Option<(&'a str, &'a str)>,
    ) -> impl Iterator<Item = &'a Arc<Name>> + use<'a> {
        let first = start(namespace, after).map(|name| PostingRef(term, name));
        let range = self.index.range::<_, PostingRef<'_>>((first, Bound::Unbounded));
        range.take_while(move |(found, name)| *found == term && is_within(name, namespace)).map(|(_, name)| name)
    }
}

fn start<'a>(namespace: Option<&'a str>, after: Option<(&'a str, &'a str)>) -> Bound<NameRef<'a>> {
    let first = NameRef { namespace: namespace.unwrap_or_default(), name: "" };
    let after = after.map(|(namespace, name)| NameRef { namespace, name });
    after.filter(|after| *after >= first).map_or(Bound::Included(first), Bound::Excluded)
}

fn is_within(name: &Name, namespace: Option<&str>) -> bool {
    namespace.is_none_or(|namespace| *name.namespace == *namespace)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Draft;
    use proptest::prelude::*;
    use serde_json::json;

    fn pod((app, node): &(String, String)) -> Arc<Object> {
        let pod = json!({"metadata": {"labels": {"app": app, "spec.nodeName": "a"}}, "spec": {"nodeName": node}});
        Arc::new(Draft::encode(&kubus_proto::kinds::pod::ROW, &pod).expect("encodes").complete(1))
    }

    #[test]
    fn list_stays_in_its_namespace_wherever_it_starts() {
        let object = pod(&Default::default());
        let mut objects = Objects::default();
        // Every odd namespace is empty, some are prefixes of others, and the tree has three levels.
        for number in (0..120).step_by(2) {
            for name in 0..number % 19 {
                let name = Name { namespace: number.to_string().into(), name: name.to_string().into() };
                objects.set(&Arc::new(name), Some(object.clone()));
            }
        }
        let all: Vec<&Arc<Name>> = objects.by_name.keys().collect();
        for namespace in (0..120).map(|number| number.to_string()) {
            for after in [("", ""), ("50", "3"), ("z", ""), (&namespace, "3"), (&namespace, "z")] {
                let listed = objects.list(Some(&namespace), Some(after)).map(|(name, _)| name);
                let is_expected =
                    |name: &&Arc<Name>| *name.namespace == namespace && (&*name.namespace, &*name.name) > after;
                assert!(listed.eq(all.iter().copied().filter(is_expected)), "{namespace} after {after:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn the_index_finds_what_a_scan_finds(
            writes in prop::collection::vec(("[ab]", "[a-e]", prop::option::of(("[ab]?", "[ab]?"))), 0..40),
            namespace in prop::option::of("[ab]"),
            after in prop::option::of(("[ab]", "[a-e]")),
            value in "[ab]?",
        ) {
            let mut objects = Objects::default();
            for (namespace, name, content) in writes {
                let name = Arc::new(Name { namespace: namespace.into(), name: name.into() });
                objects.set(&name, content.as_ref().map(pod));
                objects.sweep(2, u64::MAX);
            }
            prop_assert_eq!(objects.bytes(), objects.list(None, None).map(|(_, stored)| stored.load().size()).sum::<u64>());
            prop_assert_eq!(objects.index.len(), 3 * objects.len());
            let (namespace, after) = (namespace.as_deref(), after.as_ref().map(|(a, b)| (a.as_str(), b.as_str())));
            let indexed = |term| objects.with_term(term, namespace, after).map(|(name, _)| name).collect::<Vec<_>>();
            let scanned = |has: &dyn Fn(&Object) -> bool| {
                let found = objects.list(namespace, after).filter(|(_, stored)| has(&stored.load()));
                found.map(|(name, _)| name).collect::<Vec<_>>()
            };
            let (label, node) = (Term::label("app", &value), Term::field("spec.nodeName", &value).expect("indexed"));
            prop_assert_eq!(indexed(label), scanned(&|object| object.selectable().labels["app"] == value));
            prop_assert_eq!(indexed(node), scanned(&|object| object.scope == value));
        }
    }
}
