//! Regular expressions, and an index by their literal prefixes, so that a lookup tries only those that can match.

use regex::bytes::{Regex, RegexBuilder};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The sizes that a compiled regular expression may have. The first that suffices stands for its size.
const REGEX_SIZES_BYTES: [usize; 5] = [4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20];
/// The size of all regular expressions of a namespace.
const NAMESPACE_LIMIT_BYTES: usize = 64 << 20;
/// The cache of each regular expression on each thread, as a multiple of its size.
const CACHE_FACTOR: usize = 8;

/// A regular expression and its size; `None` if it is invalid or too large.
type Compiled = Option<(Arc<Regex>, usize)>;

/// Compiled regular expressions, which are kept from one table to the next.
#[derive(Debug, Default)]
pub struct Regexes {
    used: HashMap<String, Compiled>,
    previous: HashMap<String, Compiled>,
    /// The namespace that is charged.
    namespace: String,
    charged_bytes: HashMap<String, usize>,
}

fn compile(pattern: &str) -> Compiled {
    let mut builder = RegexBuilder::new(pattern);
    // An encoded line break must not end a match.
    builder.unicode(false).dot_matches_new_line(true);
    REGEX_SIZES_BYTES.into_iter().find_map(|size| {
        let regex = builder.size_limit(size).dfa_size_limit(CACHE_FACTOR * size).build().ok()?;
        Some((Arc::new(regex), size))
    })
}

impl Regexes {
    /// Forgets those that were not used since the last call.
    pub fn sweep(&mut self) {
        self.previous = std::mem::take(&mut self.used);
        self.charged_bytes.clear();
    }

    /// Counts the following ones against the limit of `namespace`.
    pub fn charge_to(&mut self, namespace: &str) {
        namespace.clone_into(&mut self.namespace);
    }

    /// Returns `None` if `pattern` is invalid or too large, or its namespace has reached its limit.
    pub fn get(&mut self, pattern: &str) -> Option<Arc<Regex>> {
        if !self.used.contains_key(pattern) {
            let charged = self.charged_bytes.entry(self.namespace.clone()).or_default();
            if *charged >= NAMESPACE_LIMIT_BYTES {
                return None;
            }
            let compiled = self.previous.remove(pattern).unwrap_or_else(|| compile(pattern));
            *charged += compiled.as_ref().map_or(0, |(_, size)| *size);
            self.used.insert(pattern.to_owned(), compiled);
        }
        self.used.get(pattern)?.as_ref().map(|(regex, _)| regex.clone())
    }

    /// Like [`Self::get`], for `pattern` between `before` and `after`.
    pub fn enclosed(&mut self, before: &str, pattern: &str, after: &str) -> Option<Arc<Regex>> {
        // An unbalanced pattern could escape from the group.
        self.get(pattern)?;
        self.get(&format!("{before}(?:{pattern}){after}"))
    }
}

/// Values by a case-insensitive path prefix.
#[derive(Debug)]
pub struct PrefixIndex<T> {
    /// Each value with its position in the order of insertion.
    values: HashMap<Vec<u8>, Vec<(usize, T)>>,
    lengths: BTreeSet<usize>,
    count: usize,
}

impl<T> Default for PrefixIndex<T> {
    fn default() -> Self {
        Self { values: HashMap::new(), lengths: BTreeSet::new(), count: 0 }
    }
}

impl<T> PrefixIndex<T> {
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn add(&mut self, prefix: &[u8], value: T) {
        self.lengths.insert(prefix.len());
        self.values.entry(prefix.to_ascii_lowercase()).or_default().push((self.count, value));
        self.count += 1;
    }

    /// Among the values whose prefix starts `path`, the one with the highest `rank`, and then the oldest. `rank` also
    /// gets the rest of the path, and returns `None` to skip a value.
    pub fn best<R: Ord>(&self, path: &[u8], rank: impl Fn(&T, &[u8]) -> Option<R>) -> Option<&T> {
        if self.is_empty() {
            return None;
        }
        let lowercase = path.to_ascii_lowercase();
        let candidates = self.lengths.range(..=path.len()).flat_map(|length| {
            self.values.get(&lowercase[..*length]).into_iter().flatten().map(move |entry| (*length, entry))
        });
        let ranked = candidates.filter_map(|(length, (position, value))| {
            Some(((rank(value, &path[length..])?, std::cmp::Reverse(*position)), value))
        });
        ranked.max_by(|a, b| a.0.cmp(&b.0)).map(|(_, value)| value)
    }
}

/// What every match of a regular expression starts with.
pub fn literal_prefix(pattern: &str) -> &str {
    let (mut depth, mut is_countable) = (0_i32, true);
    for character in pattern.chars() {
        depth += i32::from(character == '(') - i32::from(character == ')');
        // Parentheses that are escaped or in a class cannot be counted.
        is_countable &= !matches!(character, '\\' | '[');
        if character == '|' && (depth <= 0 || !is_countable) {
            return "";
        }
    }
    let (literal, rest) = pattern.split_at(pattern.find(|c| r"\.^$*+?()[]{}".contains(c)).unwrap_or(pattern.len()));
    // These quantifiers make the last character optional.
    if rest.starts_with(['*', '?', '{']) { literal.strip_suffix(|_| true).unwrap_or_default() } else { literal }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn namespace_at_its_limit_leaves_others_their_regular_expressions() {
        let mut regexes = Regexes::default();
        regexes.charge_to("a");
        assert!(regexes.enclosed("(?i)^", "/app1(/|$)(.*)", "").is_some());
        assert!(regexes.charged_bytes["a"] <= NAMESPACE_LIMIT_BYTES / 5_000, "5,000 usual paths fit");
        regexes.charged_bytes.insert("a".to_owned(), NAMESPACE_LIMIT_BYTES - 1);
        assert!(regexes.get("/last").is_some() && regexes.get("/more").is_none());
        regexes.charge_to("b");
        assert!(regexes.get("/more").is_some());
    }

    #[test]
    fn a_lookup_tries_as_many_values_among_5000_as_among_10() {
        for count in [10, 5_000] {
            let mut index = PrefixIndex::default();
            for number in 0..count {
                index.add(literal_prefix(&format!("/app{number}(/|$)(.*)")).as_bytes(), number);
            }
            let tried = Cell::new(0);
            let rank = |_: &i32, _: &[u8]| Some(tried.replace(tried.get() + 1));
            assert_eq!((index.best(b"/APP7/x", rank), tried.get()), (Some(&7), 1));
        }
    }
}
