//! Paths that are protected or blocked. Pure.
//!
//! A broader route often leads to the same backend, so a guard covers every path that nginx or the backend might take
//! for its own: any case, a trailing slash, and `;parameters`.

use super::patterns::{PrefixIndex, literal_prefix};
use super::{Rank, Rule};
use crate::path::{normalize, without_trailing_slashes};
use regex::bytes::Regex;
use std::sync::Arc;

/// How a guarded path is compared.
#[derive(Clone, Debug)]
pub enum Scope {
    Exact,
    /// Whole path segments.
    Prefix,
    /// Everything that starts with it.
    StringPrefix,
    Regex(Arc<Regex>),
}

#[derive(Debug)]
struct Guard {
    scope: Scope,
    rank: Rank,
    rule: Arc<Rule>,
}

/// The guarded paths of one host.
#[derive(Debug, Default)]
pub struct Guards(PrefixIndex<Guard>);

impl Guards {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, path: &str, scope: Scope, rank: Rank, rule: &Arc<Rule>) {
        let mut add = |prefix: &[u8], scope| self.0.add(prefix, Guard { scope, rank, rule: rule.clone() });
        match scope {
            Scope::Exact | Scope::Prefix => add(without_trailing_slashes(&normalize(path)), scope),
            Scope::Regex(_) => add(literal_prefix(path).as_bytes(), scope),
            Scope::StringPrefix => {
                let literal = normalize(path);
                add(without_trailing_slashes(&literal), Scope::Prefix);
                add(&literal, scope);
            }
        }
    }

    /// The rule of the highest guard that covers `path`.
    pub fn find(&self, path: &[u8], applies: &impl Fn(&Rule) -> bool) -> Option<(Rank, &Arc<Rule>)> {
        let guard = self.0.best(path, |guard, rest| {
            let covers = match &guard.scope {
                Scope::Exact => matches!(rest, b"" | b"/"),
                Scope::Prefix => matches!(rest.first(), None | Some(b'/' | b';')),
                Scope::StringPrefix => true,
                Scope::Regex(regex) => regex.is_match(path),
            };
            (covers && applies(&guard.rule)).then_some((guard.rank, guard.rule.refusal().is_some()))
        })?;
        Some((guard.rank, &guard.rule))
    }
}
