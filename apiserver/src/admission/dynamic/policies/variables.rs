//! Policy variables: named expressions that are evaluated lazily.

use super::compiled::Compiled;
use kubus_validation::cel::variables::HOLDER;
use kubus_validation::cel::{Budget, EvaluationError, Expression, Scope};
use serde_json::Value;
use std::collections::HashMap;

/// The variables of one evaluation.
pub(super) struct Variables<'p> {
    all: &'p [(String, Compiled)],
    /// The variables evaluated so far. The values of the successful ones are in the scope.
    known: HashMap<&'p str, Result<(), String>>,
}

impl<'p> Variables<'p> {
    pub(super) fn new(all: &'p [(String, Compiled)]) -> Self {
        Self { all, known: HashMap::new() }
    }

    /// Evaluates a boolean expression.
    pub(super) fn holds(
        &mut self,
        expression: &Compiled,
        scope: &mut Scope<'_>,
        budget: &mut Budget,
    ) -> Result<bool, String> {
        self.run(expression, self.all.len(), scope, budget, Expression::holds)
    }

    /// Evaluates a string expression; `None` if it returns null.
    pub(super) fn text(
        &mut self,
        expression: &Compiled,
        scope: &mut Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<String>, String> {
        self.run(expression, self.all.len(), scope, budget, Expression::text)
    }

    /// Evaluates an expression to JSON.
    pub(super) fn json(
        &mut self,
        expression: &Compiled,
        scope: &mut Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Value, String> {
        let made = self.run(expression, self.all.len(), scope, budget, Expression::evaluate)?;
        made.json().map_err(|error| error.to_string())
    }

    /// Evaluates an expression that sees the first `visible` variables. Each time it fails, one more variable that it names is
    /// computed and it runs again. So a variable behind a guard neither costs anything nor fails the rule.
    fn run<T>(
        &mut self,
        expression: &Compiled,
        visible: usize,
        scope: &mut Scope<'_>,
        budget: &mut Budget,
        evaluate: fn(&Expression, &Scope<'_>, &mut Budget) -> Result<T, EvaluationError>,
    ) -> Result<T, String> {
        let (expression, all) = (expression.as_ref().map_err(Clone::clone)?, &self.all[..visible]);
        loop {
            let error = match evaluate(expression, scope, budget) {
                Ok(value) => return Ok(value),
                Err(error @ EvaluationError::Budget) => return Err(error.to_string()),
                Err(error) => error.to_string(),
            };
            let named = expression.selected_of(HOLDER);
            let reached = named.iter().find(|name| error.contains(&format!("'{HOLDER}.{name}'")));
            // The others too: `error || variables.x` is true if the variable is.
            let mut pending = reached.into_iter().chain(&named).filter(|name| !self.known.contains_key(name.as_str()));
            let Some(index) = pending.find_map(|name| all.iter().position(|(declared, _)| declared == name)) else {
                let cause = reached.and_then(|name| Some((name, self.known.get(name.as_str())?.as_ref().err()?)));
                return Err(
                    cause.map_or(error, |(name, why)| format!("composited variable {name:?} fails to evaluate: {why}"))
                );
            };
            let (name, compiled) = &all[index];
            let value = self.run(compiled, index, scope, budget, Expression::evaluate);
            let outcome = value.and_then(|value| {
                scope.set_result(&format!("{HOLDER}.{name}"), value).map_err(|error| error.to_string())
            });
            self.known.insert(name, outcome);
        }
    }
}
