//! The `matchConditions` of webhooks and policies: CEL expressions that must all be true.

use super::authorizer::AuthorizerVariables;
use super::matching::Version;
use super::{Objects, Write, request};
use kubus_storage::state::State;
use kubus_validation::cel::{Budget, Expression, Kind, Scope, dynamic};
use serde_json::Value;

/// The variables available to a webhook's conditions.
pub const VARIABLES: [(&str, Kind<'static>); 4] =
    [("object", Kind::Dyn), ("oldObject", Kind::Dyn), ("request", Kind::Dyn), ("authorizer", Kind::Dyn)];

/// Named expressions. One that does not compile fails whenever it is evaluated.
#[derive(Debug, Default)]
pub struct Conditions(Vec<(String, Result<Expression, String>)>);

impl Conditions {
    /// Compiles `matchConditions` with `variables` in scope.
    pub fn read(list: &Value, variables: &[(&str, Kind<'_>)]) -> Self {
        let read = |condition: &Value| {
            let source = condition["expression"].as_str().unwrap_or_default();
            let name = condition["name"].as_str().unwrap_or_default().to_owned();
            (name, Expression::compile(source, variables, &[Kind::Bool]).map_err(|error| error.to_string()))
        };
        Self(list.as_array().into_iter().flatten().map(read).collect())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions are true. A false one decides, even if others fail to evaluate.
    pub fn matches(&self, scope: &Scope<'_>, budget: &mut Budget) -> Result<bool, String> {
        let mut failures = Vec::new();
        for (name, expression) in &self.0 {
            let outcome = match expression {
                Ok(expression) => expression.holds(scope, budget).map_err(|error| error.to_string()),
                Err(error) => Err(error.clone()),
            };
            match outcome {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => failures.push(format!("expression {name:?} resulted in error: {error}")),
            }
        }
        if failures.is_empty() { Ok(true) } else { Err(failures.join(", ")) }
    }

    /// Evaluates the conditions for a request whose objects are in `version`.
    pub fn matches_request(
        &self,
        write: &Write<'_>,
        version: &Version<'_>,
        objects: Objects<'_>,
        state: &State,
    ) -> Result<bool, String> {
        let request = request::describe(write, version);
        let mut scope = Scope::default();
        scope.set("object", dynamic(objects.new));
        scope.set("oldObject", dynamic(objects.old));
        scope.set("request", dynamic(&request));
        AuthorizerVariables::of(write, version, state).add_to(&mut scope);
        self.matches(&scope, &mut Budget::default())
    }
}
