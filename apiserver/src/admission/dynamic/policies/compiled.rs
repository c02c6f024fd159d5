//! Compiles policies, once for each revision.

use crate::admission::dynamic::conditions::Conditions;
use crate::admission::dynamic::matching::Matcher;
use kubus_proto::json::text;
use kubus_proto::{KindRow, Reason};
use kubus_storage::state::{Key, State};
use kubus_validation::cel::{Expression, Kind};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

/// Maximum number of cached policies. The cache is cleared when it is full.
const CACHE_LIMIT: usize = 1_024;
/// The variables available to expressions, besides the policy's own.
const VARIABLES: [&str; 6] = ["object", "oldObject", "request", "params", "namespaceObject", "authorizer"];

/// A compiled expression or its compile error.
pub(super) type Compiled = Result<Expression, String>;

/// One entry of `validations`.
#[derive(Debug)]
pub(super) struct Validation {
    /// The source of the expression.
    pub(super) source: String,
    /// The compiled expression.
    pub(super) expression: Compiled,
    /// The failure message; may be empty.
    pub(super) message: String,
    /// An expression that computes the failure message.
    pub(super) message_expression: Option<Compiled>,
    /// The status reason of the denial.
    pub(super) reason: Reason,
}

/// One entry of `mutations`, by what its expression returns.
#[derive(Debug)]
pub(super) enum Mutation {
    /// An apply configuration.
    Apply(Compiled),
    /// The operations of a JSON patch.
    Patch(Compiled),
}

impl Mutation {
    pub(super) fn expression(&self) -> &Compiled {
        match self {
            Mutation::Apply(expression) | Mutation::Patch(expression) => expression,
        }
    }
}

/// A compiled policy.
#[derive(Debug)]
pub(super) struct Policy {
    /// Its name.
    pub(super) name: String,
    /// `matchConstraints`.
    pub(super) matcher: Matcher,
    /// `matchConditions`.
    pub(super) conditions: Conditions,
    /// `failurePolicy: Ignore`.
    pub(super) fails_open: bool,
    /// Kind of its parameters: apiVersion and kind.
    pub(super) param_kind: Option<(String, String)>,
    /// Named expressions, in order of declaration.
    pub(super) variables: Vec<(String, Compiled)>,
    /// The validations of a validating policy.
    pub(super) validations: Vec<Validation>,
    /// Audit annotations by key.
    pub(super) annotations: Vec<(String, Compiled)>,
    /// The mutations of a mutating policy.
    pub(super) mutations: Vec<Mutation>,
    /// `reinvocationPolicy: IfNeeded`.
    pub(super) reinvoke: bool,
}

impl Policy {
    fn read(name: &str, policy: &Value) -> Self {
        let spec = &policy["spec"];
        let mut known: Vec<(String, Kind<'static>)> =
            VARIABLES.iter().map(|name| ((*name).to_owned(), Kind::Dyn)).collect();
        let compile = |source: &Value, known: &[(String, Kind<'static>)], wanted: &[Kind<'static>]| {
            let known: Vec<(&str, Kind<'_>)> = known.iter().map(|(name, kind)| (name.as_str(), kind.clone())).collect();
            let source = source.as_str().unwrap_or_default();
            Expression::compile(source, &known, wanted).map_err(|error| error.to_string())
        };
        let mut variables = Vec::new();
        for variable in spec["variables"].as_array().into_iter().flatten() {
            let name = text(&variable["name"]).to_owned();
            variables.push((name.clone(), compile(&variable["expression"], &known, &[])));
            known.push((format!("variables.{name}"), Kind::Dyn));
        }
        let validation = |validation: &Value| Validation {
            source: text(&validation["expression"]).to_owned(),
            expression: compile(&validation["expression"], &known, &[Kind::Bool]),
            message: text(&validation["message"]).to_owned(),
            message_expression: validation["messageExpression"]
                .is_string()
                .then(|| compile(&validation["messageExpression"], &known, &[Kind::Text])),
            reason: match validation["reason"].as_str() {
                Some("Forbidden") => Reason::Forbidden,
                Some("Unauthorized") => Reason::Unauthorized,
                Some("RequestEntityTooLarge") => Reason::RequestEntityTooLarge,
                _ => Reason::Invalid,
            },
        };
        let annotation = |annotation: &Value| {
            let expression = compile(&annotation["valueExpression"], &known, &[Kind::Text, Kind::Null]);
            (text(&annotation["key"]).to_owned(), expression)
        };
        let mutation = |mutation: &Value| match mutation["patchType"].as_str() {
            Some("JSONPatch") => Mutation::Patch(compile(&mutation["jsonPatch"]["expression"], &known, &[])),
            _ => Mutation::Apply(compile(&mutation["applyConfiguration"]["expression"], &known, &[])),
        };
        let conditions: Vec<(&str, Kind<'_>)> = VARIABLES.iter().map(|name| (*name, Kind::Dyn)).collect();
        let param_kind = &spec["paramKind"];
        Self {
            name: name.to_owned(),
            matcher: Matcher::read(&spec["matchConstraints"]),
            conditions: Conditions::read(&spec["matchConditions"], &conditions),
            fails_open: spec["failurePolicy"] == "Ignore",
            param_kind: param_kind
                .is_object()
                .then(|| (text(&param_kind["apiVersion"]).to_owned(), text(&param_kind["kind"]).to_owned())),
            validations: spec["validations"].as_array().into_iter().flatten().map(validation).collect(),
            annotations: spec["auditAnnotations"].as_array().into_iter().flatten().map(annotation).collect(),
            mutations: spec["mutations"].as_array().into_iter().flatten().map(mutation).collect(),
            reinvoke: spec["reinvocationPolicy"] == "IfNeeded",
            variables,
        }
    }
}

/// Compiled policies by uid and revision.
type Cache = HashMap<(String, u64), Arc<Policy>>;

static CACHE: LazyLock<RwLock<Cache>> = LazyLock::new(RwLock::default);

/// The compiled policy `name` of the kind `row`.
pub(super) fn policy(row: &KindRow, name: &str, state: &State) -> Option<Arc<Policy>> {
    let object = state.get(&Key::new(row.resource_key(), "", name))?;
    let identity = (object.uid.clone(), object.revision);
    if let Some(known) = CACHE.read().unwrap_or_else(PoisonError::into_inner).get(&identity) {
        return Some(known.clone());
    }
    let policy = Arc::new(Policy::read(name, &object.decode().ok()?));
    let mut cache = CACHE.write().unwrap_or_else(PoisonError::into_inner);
    if cache.len() >= CACHE_LIMIT {
        cache.clear();
    }
    cache.retain(|(uid, revision), _| *uid != identity.0 || *revision > identity.1);
    cache.insert(identity, policy.clone());
    Some(policy)
}
