//! Go templates, for `-o go-template=…`: <https://pkg.go.dev/text/template>.
//!
//! Implemented here because no maintained crate has text/template's rules and error messages, which scripts rely on.

mod format;
mod functions;
mod lex;
mod parse;
mod run;
#[cfg(test)]
mod tests;
mod tree;
mod value;

use serde_json::Value as Json;

/// The name of a template in errors, as in kubectl.
const NAME: &str = "output";

/// A parse or execution error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("template: output:{0}")]
pub struct TemplateError(String);

/// A parsed template.
#[derive(Clone, Debug)]
pub struct Template {
    tree: tree::Tree,
    text: String,
    /// Whether a missing key is an error.
    strict: bool,
}

impl Template {
    /// Reads a template.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        Ok(Self { tree: parse::parse(text)?, text: text.to_owned(), strict: false })
    }

    /// Sets whether missing keys are errors.
    pub fn strict(self, strict: bool) -> Self {
        Self { strict, ..self }
    }

    /// Executes the template on `object`. Returns the output so far, even after an error.
    pub fn render(&self, object: &Json) -> (String, Result<(), TemplateError>) {
        run::run(&self.tree, &self.text, self.strict, object)
    }
}
