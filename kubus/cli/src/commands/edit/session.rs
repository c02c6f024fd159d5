//! An edit session: reopens the editor with the errors until the change is accepted or cancelled.

use super::editor;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::printer::{to_json, without_managed_fields};
use kubus_formats::yaml::{parse_documents, to_kyaml, to_yaml};
use kubus_manifest::MANIFEST_LIMIT_BYTES;
use serde_json::{Value, json};

/// Maximum number of times that an invalid file is reopened.
const REOPEN_LIMIT: usize = 100;

/// The comment at the top of the file.
pub(in crate::commands) const INTRODUCTION: &str = "\
# Please edit the object below. Lines beginning with a '#' will be ignored,
# and an empty file will abort the edit. If an error occurs while saving this file will be
# reopened with the relevant failures.
#
";

/// How a text is shown.
pub(in crate::commands) struct Edit {
    /// Comment on top of it.
    pub introduction: &'static str,
    /// Its format.
    pub format: Format,
    /// Windows line endings.
    pub uses_crlf: bool,
}

/// The formats that can be edited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::commands) enum Format {
    Yaml,
    Kyaml,
    /// JSON has no comments, so it gets no introduction.
    Json,
}

impl Format {
    /// The format that `-o` names, if it can be edited.
    pub fn named(output: Option<&str>) -> Option<Self> {
        match output.unwrap_or_default() {
            "" | "yaml" => Some(Self::Yaml),
            "kyaml" => Some(Self::Kyaml),
            "json" => Some(Self::Json),
            _ => None,
        }
    }
}

/// Why an edit was not accepted.
#[derive(Debug)]
pub(in crate::commands) enum Refusal {
    /// The edit is invalid. Each reason is shown as a comment at the top of the reopened file.
    Wrong(Vec<String>),
    /// The edit is valid but cannot be saved now. The file is kept, and `{file}` in the message is replaced by its
    /// path.
    Kept(String),
    /// A fatal error.
    Failed(CliError),
}

/// Parses the edited text; a syntax error reopens the editor.
pub(in crate::commands) fn read_objects(text: &str) -> Result<Vec<Value>, Refusal> {
    let documents = parse_documents(text)
        .map_err(|error| Refusal::Wrong(vec![format!("The edited file had a syntax error: {error}")]))?;
    Ok(documents.into_iter().flat_map(kubus_manifest::objects).collect())
}

impl Edit {
    /// Opens `objects` in the editor and passes the result to `save`, repeating until `save` accepts it.
    pub async fn run(
        &self,
        objects: &[Value],
        context: &Context,
        mut save: impl AsyncFnMut(&str) -> Result<(), Refusal>,
    ) -> Result<()> {
        let original = self.text_of(objects);
        let mut text = original.clone();
        let mut reasons: Vec<String> = Vec::new();
        for _ in 0..REOPEN_LIMIT {
            let shown = format!("{}{text}", self.comment(&reasons));
            let file = editor::write(
                &if self.uses_crlf { shown.replace('\n', "\r\n") } else { shown },
                self.format == Format::Json,
            )?;
            let keep = || {
                context.console.error_line(&format!("A copy of your changes has been stored to {:?}", file.display()));
            };
            if let Err(error) = editor::open(&file) {
                keep();
                return Err(error);
            }
            let saved = kubus_manifest::read_text(&file, MANIFEST_LIMIT_BYTES).inspect_err(|_| keep())?;
            let edited = self.without_comments(&saved);
            if !reasons.is_empty() && edited.trim() == text.trim() {
                keep();
                fail!("Edit cancelled, no valid changes were saved.");
            }
            for (is_cancelled, why) in [
                (edited.trim().is_empty(), "Edit cancelled, saved file was empty."),
                (edited.trim() == original.trim(), "Edit cancelled, no changes made."),
            ] {
                if is_cancelled {
                    editor::remove(&file);
                    context.console.error_line(why);
                    return Ok(());
                }
            }
            match save(&edited).await {
                Ok(()) => {
                    editor::remove(&file);
                    return Ok(());
                }
                Err(Refusal::Wrong(why)) => {
                    editor::remove(&file);
                    reasons = why;
                }
                Err(Refusal::Kept(advice)) => {
                    context.console.error_line(&advice.replace("{file}", &file.display().to_string()));
                    return Err(CliError::Exit(1));
                }
                Err(Refusal::Failed(error)) => {
                    keep();
                    return Err(error);
                }
            }
            text = edited;
        }
        fail!("Edit cancelled, the file was still invalid after {REOPEN_LIMIT} attempts")
    }

    fn text_of(&self, objects: &[Value]) -> String {
        let mut all = objects.to_vec();
        all.iter_mut().for_each(without_managed_fields);
        let document = match all.as_slice() {
            [one] => one.clone(),
            _ => json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": all}),
        };
        match self.format {
            Format::Yaml => to_yaml(&document),
            Format::Kyaml => to_kyaml(&document),
            Format::Json => to_json(&document),
        }
    }

    /// The header: the introduction and errors in YAML, and only the errors in JSON, which has no comments.
    fn comment(&self, reasons: &[String]) -> String {
        let mut comment = if self.format == Format::Json { String::new() } else { self.introduction.to_owned() };
        for reason in reasons {
            reason.lines().for_each(|line| comment.push_str(&format!("# {line}\n")));
            comment.push_str("#\n");
        }
        comment
    }

    /// Strips the leading comments only, since a later `#` may be part of a value.
    fn without_comments(&self, text: &str) -> String {
        let mut lines: Vec<&str> = text.lines().skip_while(|line| line.starts_with('#')).collect();
        lines.push("");
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_comments_in_front_are_taken_out() {
        let edit = Edit { introduction: INTRODUCTION, format: Format::Yaml, uses_crlf: false };
        let comment = edit.comment(&["pods \"a\" was not valid:\n* x: Required value".to_owned()]);
        assert!(comment.ends_with("#\n# pods \"a\" was not valid:\n# * x: Required value\n#\n"), "{comment}");
        let text = format!("{comment}a: |\n  # text\nb: 1\n");
        assert_eq!(edit.without_comments(&text), "a: |\n  # text\nb: 1\n");
    }
}
