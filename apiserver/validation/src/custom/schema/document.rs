//! Validates a CRD's `openAPIV3Schema` in Kubernetes' stages: its structure, then its defaults, then its CEL rules.
//! The rules for single keywords apply at every stage.

use super::node::Node;
use super::{Structural, default_values, is_known_format, keywords, structural};
use crate::custom::rules::Rules;
use kubus_proto::status::Cause;
use kubus_schema::causes::{Causes, forbidden, invalid};
use serde_json::Value;

/// How deep schemas may nest.
const DEPTH_LIMIT: usize = 64;

/// The most errors of a stored CRD that an update may keep.
const EXCUSABLE_LIMIT: usize = 5_000;

/// The errors and warnings of a CRD schema.
#[derive(Debug, Default)]
pub struct Findings {
    /// The field errors.
    pub causes: Vec<Cause>,
    /// The warnings.
    pub warnings: Vec<String>,
}

/// Which stages run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stages {
    /// A later stage would mostly report consequences of the first error.
    UntilError,
    /// For a caller that excuses some errors, which must not hide others.
    All,
}

impl Stages {
    /// A collector for the errors of these stages.
    pub(crate) fn collector(self) -> Causes {
        match self {
            Stages::UntilError => Causes::default(),
            Stages::All => Causes::with_limit(EXCUSABLE_LIMIT),
        }
    }
}

/// Validates the schema at `path`.
pub fn check_schema(path: &str, schema: &Value) -> Findings {
    Findings { causes: schema_errors(path, schema, Stages::UntilError), warnings: schema_warnings(path, schema) }
}

pub(crate) fn schema_errors(path: &str, schema: &Value, stages: Stages) -> Vec<Cause> {
    let root = Node::root(path, schema);
    let nodes = root.with_descendants();
    if let Some(node) = nodes.iter().find(|node| node.depth > DEPTH_LIMIT) {
        return vec![forbidden(&node.path, format!("schemas may not nest deeper than {DEPTH_LIMIT}"))];
    }
    let runs_all = stages == Stages::All;
    let is_supported = nodes.iter().all(keywords::is_supported);
    let shape = Structural::parse(schema);
    let (rules, rule_errors) = Rules::compile(path, &shape);
    let mut causes = stages.collector();
    if runs_all || is_supported {
        structural::check(&root, &mut causes);
        if runs_all || causes.is_empty() {
            default_values::check(path, &shape, &rules, &mut causes);
        }
    }
    keywords::check(&root, &mut causes);
    if (runs_all || causes.is_empty()) && nodes.iter().any(|node| node.has("$schema")) {
        causes.push(invalid(path, "", "OpenAPIV3Schema 'schema' is not supported"));
    }
    if runs_all || causes.is_empty() {
        causes.extend(rule_errors);
    }
    causes.into()
}

pub(crate) fn schema_warnings(path: &str, schema: &Value) -> Vec<String> {
    let nodes = Node::root(path, schema).with_descendants();
    let unknown = nodes.iter().filter(|node| node.has("format") && !is_known_format(node.text("format")));
    unknown.map(|node| format!("{}: unrecognized format {:?}", node.at("format"), node.text("format"))).collect()
}
