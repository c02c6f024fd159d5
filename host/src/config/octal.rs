//! Refuses a number with a leading zero in a configuration file. YAML reads `024` as 20, and a flag as 24.

use anyhow::ensure;
use kubus_manifest::Spelled;

/// Checks the fields of a file that has been parsed without an error.
pub fn refuse(text: &str) -> anyhow::Result<()> {
    for document in kubus_manifest::parse_spelled(text)? {
        let Spelled::Map(fields) = document else { continue };
        for (name, value) in fields {
            let Spelled::Scalar { text, is_string: false, .. } = value else { continue };
            let rest = text.trim_start_matches(['+', '-']).strip_prefix('0').unwrap_or_default();
            let is_octal = rest.starts_with(|next: char| next.is_ascii_digit() || next == '_');
            ensure!(!is_octal, "{name}: YAML reads a number such as {text} as octal; remove the leading zero");
        }
    }
    Ok(())
}
