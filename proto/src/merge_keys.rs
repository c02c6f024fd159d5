//! How the fields of a kind merge in a strategic merge patch, for clients that compute or apply one. The rules come from
//! the same table as the API server's, [`MergeMarkers`].
//! <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/update-api-object-kubectl-patch/>

use crate::KIND_TABLE;
use crate::go_types::{Form, MergeMarkers, Table};
use std::collections::HashMap;
use std::sync::LazyLock;

/// How one field merges.
#[derive(Clone, Copy, Debug)]
pub enum Rule {
    /// A map that merges field by field.
    Map(&'static MergeType),
    /// A map that keeps only the fields of the patch (`$retainKeys`), such as a Deployment's strategy.
    RetainedMap(&'static MergeType),
    /// A list of maps whose items are identified by a merge key.
    List {
        /// The merge key.
        key: &'static str,
        /// The type of the items.
        item: &'static MergeType,
        /// Whether an item keeps only the fields of the patch (`$retainKeys`), as a volume does.
        retain_keys: bool,
    },
    /// A list of scalars that merges as a set.
    Set,
    /// Replaced as a whole.
    Atomic,
}

/// A Go type, as far as merging needs it.
#[derive(Debug)]
pub struct MergeType {
    /// Its name in [`Table`].
    message: &'static str,
}

/// Maps merge and lists are replaced, as in a merge patch (RFC 7386).
pub static PLAIN: MergeType = MergeType { message: "" };
/// For kinds that are not built in. Like a Namespace they have object metadata and conditions, and no other merged list.
static ANY_OBJECT: MergeType = MergeType { message: "api.core.v1.Namespace" };

impl MergeType {
    /// The rule of a field. `is_map` says whether the field holds a map.
    pub fn rule(&self, field: &str, is_map: bool) -> Rule {
        let Some((message, form)) = find_field(self.message, field) else { return default_rule(&PLAIN, is_map) };
        let inner = of_form(form);
        let Some(markers) = MergeMarkers::of(marker_name(message), field) else { return default_rule(inner, is_map) };
        let (merges, retain_keys) = (markers.has_strategy("merge"), markers.has_strategy("retainKeys"));
        match (form, markers.patch_merge_key) {
            (Form::List(_), "") if merges => Rule::Set,
            (Form::List(item), key) if merges => Rule::List { key, item: of_form(item), retain_keys },
            _ if markers.has_strategy("replace") => Rule::Atomic,
            _ if retain_keys => Rule::RetainedMap(inner),
            _ => default_rule(inner, is_map),
        }
    }
}

/// The merge type of a kind's objects.
pub fn of_kind(group: &str, kind: &str) -> &'static MergeType {
    let row = KIND_TABLE.iter().find(|row| row.group == group && row.kind == kind);
    row.and_then(|row| Table::whole().of_kind(&row.api_version(), kind)).map_or(&ANY_OBJECT, of_message)
}

fn default_rule(inner: &'static MergeType, is_map: bool) -> Rule {
    if is_map { Rule::Map(inner) } else { Rule::Atomic }
}

/// Finds a field in a message or in the messages it embeds. Returns the message that declares it.
fn find_field(message: &'static str, name: &str) -> Option<(&'static str, &'static Form)> {
    Table::whole().fields(message).iter().find_map(|field| match field.form {
        Form::Inline(embedded) => find_field(embedded, name),
        _ => (field.name == name).then_some((message, &field.form)),
    })
}

/// `api.core.v1.PodSpec` is `core.v1.PodSpec` in the table of markers.
fn marker_name(message: &str) -> &str {
    message.rmatch_indices('.').nth(2).map_or(message, |(dot, _)| &message[dot + 1..])
}

fn of_form(form: &Form) -> &'static MergeType {
    if let Form::Message(message) = form { of_message(message) } else { &PLAIN }
}

fn of_message(message: &str) -> &'static MergeType {
    static TYPES: LazyLock<HashMap<&str, MergeType>> =
        LazyLock::new(|| Table::whole().messages().map(|message| (message, MergeType { message })).collect());
    TYPES.get(message).unwrap_or(&PLAIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_a_deployment_merge_as_documented() {
        let Rule::Map(spec) = of_kind("apps", "Deployment").rule("spec", true) else { panic!("spec") };
        assert!(matches!(spec.rule("strategy", true), Rule::RetainedMap(_)));
        let Rule::Map(template) = spec.rule("template", true) else { panic!("template") };
        let Rule::Map(pod) = template.rule("spec", true) else { panic!("pod") };
        let Rule::List { key: "name", item, retain_keys: false } = pod.rule("containers", false) else {
            panic!("containers")
        };
        assert!(matches!(item.rule("ports", false), Rule::List { key: "containerPort", .. }));
        assert!(matches!(item.rule("command", false), Rule::Atomic));
        assert!(matches!(pod.rule("nodeSelector", true), Rule::Map(_)));
    }
}
