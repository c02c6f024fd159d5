//! Reads the YAML or JSON of a file or flag, and prints its warnings.

use crate::console::Console;
use kubus_formats::yaml::YamlError;
use kubus_manifest::Dialect;
use serde_json::Value;

/// Every document of a file that is not empty, as `kubectl -f` reads it. Prints warnings under the name `source`.
pub(crate) fn read_file(bytes: &[u8], source: &str, console: &Console) -> Result<Vec<Value>, YamlError> {
    let parsed = kubus_manifest::parse_file(bytes)?;
    Ok(with_warnings(parsed, source, console))
}

/// Like [`read_file`], for the value of a flag.
pub(crate) fn read_text(text: &str, source: &str, console: &Console) -> Result<Vec<Value>, YamlError> {
    let parsed = kubus_manifest::parse_text(text, Dialect::Kubernetes)?;
    Ok(with_warnings(parsed, source, console))
}

fn with_warnings(parsed: kubus_manifest::Parsed, source: &str, console: &Console) -> Vec<Value> {
    for warning in &parsed.warnings {
        console.error_line(&format!("Warning: {source}: line {}: {warning}", warning.line()));
    }
    parsed.documents
}
