//! Selects the objects that a patch or replacement applies to.

use super::Outcome;
use super::resource::{Gvk, Id, Resource};
use kubus_proto::selector::Selector;
use regex::Regex;
use serde::Deserialize;

/// Each field but the last two is an anchored regular expression. An empty field matches everything.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Target {
    group: String,
    version: String,
    kind: String,
    pub(super) name: String,
    namespace: String,
    label_selector: String,
    annotation_selector: String,
}

/// A compiled [`Target`].
pub(super) struct Matcher {
    group: Option<Regex>,
    version: Option<Regex>,
    kind: Option<Regex>,
    name: Option<Regex>,
    namespace: Option<Regex>,
    labels: Selector,
    annotations: Selector,
}

/// Compiles a regular expression. As in Go, braces that are not a repetition stand for themselves.
pub(super) fn regex(pattern: &str) -> Outcome<Regex> {
    let literal_braces = || Regex::new(&pattern.replace('{', r"\{"));
    Regex::new(pattern).or_else(|error| literal_braces().map_err(|_| error.to_string()))
}

impl Target {
    pub(super) fn matcher(&self) -> Outcome<Matcher> {
        let anchored = |text: &str| (!text.is_empty()).then(|| regex(&format!("^(?:{text})$"))).transpose();
        let selector = |text: &str| Selector::parse(text).map_err(|error| format!("selector {text:?}: {error}"));
        Ok(Matcher {
            group: anchored(&self.group)?,
            version: anchored(&self.version)?,
            kind: anchored(&self.kind)?,
            name: anchored(&self.name)?,
            namespace: anchored(&self.namespace)?,
            labels: selector(&self.label_selector)?,
            annotations: selector(&self.annotation_selector)?,
        })
    }
}

fn matches(pattern: &Option<Regex>, text: &str) -> bool {
    pattern.as_ref().is_none_or(|pattern| pattern.is_match(text))
}

impl Matcher {
    /// Whether a patch applies: the name and the namespace may each be the original or the current one.
    pub(super) fn selects_for_patch(&self, resource: &Resource) -> bool {
        let ids = || [resource.original_id(), resource.id()];
        self.matches_kind(&resource.gvk())
            && ids().iter().any(|id| matches(&self.name, &id.name))
            && ids().iter().any(|id| matches(&self.namespace, &id.scope))
            && self.matches_metadata(resource)
    }

    /// Whether a replacement applies: any ID that the object has had may match.
    pub(super) fn selects_for_replacement(&self, resource: &Resource) -> bool {
        resource.ids().any(|id| self.matches_id(&id)) && self.matches_metadata(resource)
    }

    /// Whether an entry of `reject` excludes an object. Its ID patterns and its selectors each do so on their own.
    pub(super) fn rejects(&self, resource: &Resource) -> bool {
        let has_id =
            [&self.group, &self.version, &self.kind, &self.name, &self.namespace].iter().any(|it| it.is_some());
        let has_selector = !self.labels.is_empty() || !self.annotations.is_empty();
        (has_id && resource.ids().any(|id| self.matches_id(&id))) || (has_selector && self.matches_metadata(resource))
    }

    fn matches_kind(&self, gvk: &Gvk) -> bool {
        matches(&self.kind, &gvk.kind) && matches(&self.group, &gvk.group) && matches(&self.version, &gvk.version)
    }

    fn matches_id(&self, id: &Id) -> bool {
        self.matches_kind(&id.gvk) && matches(&self.name, &id.name) && matches(&self.namespace, &id.namespace)
    }

    fn matches_metadata(&self, resource: &Resource) -> bool {
        let matches = |selector: &Selector, field| selector.is_empty() || selector.matches(&resource.strings(field));
        matches(&self.labels, "labels") && matches(&self.annotations, "annotations")
    }
}
