//! Reads the configuration file of `kubus up` and `kubus join`.

use super::field::{Field, scalar_text};
use super::value::{Scalar, Syntax};
use super::{FIELDS, HostConfig};
use anyhow::{Context, anyhow, bail, ensure};
use kubus_formats::closest_match;
use kubus_manifest::SMALL_FILE_LIMIT_BYTES;
use serde_json::Value;
use std::path::Path;

/// The flags that do something once, and so do not belong in a file.
const ACTIONS: [&str; 11] = [
    "delete-data",
    "in-docker",
    "docker-arg",
    "install-nats-server",
    "config",
    "print-config",
    "restore",
    "replace",
    "drill",
    "rotate-encryption-key",
    "help",
];
/// The fields of [`ConfigFile`] beside the settings.
const OF_COMMAND: [&str; 3] = ["token", "no-node", "supervise"];

/// The command that reads a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reader {
    Up,
    Join,
}

#[derive(Debug, Default)]
pub struct ConfigFile {
    pub config: HostConfig,
    /// The operand of `kubus join`.
    pub token: Option<String>,
    pub no_node: bool,
    pub supervise: bool,
}

impl ConfigFile {
    /// Without a path, nothing is set.
    pub fn read(path: Option<&Path>, reader: Reader) -> anyhow::Result<Self> {
        let Some(path) = path else { return Ok(Self::default()) };
        let bytes = kubus_manifest::read_bytes(path, SMALL_FILE_LIMIT_BYTES)
            .with_context(|| format!("--config: cannot read {}", path.display()))?;
        Self::parse(&bytes, path.parent().unwrap_or(path), reader).with_context(|| path.display().to_string())
    }

    /// Paths are relative to `directory`.
    pub fn parse(bytes: &[u8], directory: &Path, reader: Reader) -> anyhow::Result<Self> {
        let text = kubus_manifest::decode(bytes)?;
        let parsed = kubus_manifest::parse_file(bytes)?;
        parsed.warnings.into_iter().next().map_or(Ok(()), |warning| Err(warning.into_error()))?;
        let documents: Vec<&Value> = parsed.documents.iter().filter(|document| !document.is_null()).collect();
        let entries = match documents[..] {
            // A failed template leaves such a file, which would reset every setting that the file had.
            [] => {
                bail!("the file has no settings; to return all of its settings to their defaults, write {{}} into it")
            }
            [Value::Object(entries)] => entries,
            _ => bail!("expected one YAML document of fields, such as \"nodes: 2\"; see: kubus up --print-config"),
        };
        let mut file = Self::default();
        for (name, value) in entries {
            let place = || line_of(&text, name).map_or(name.clone(), |line| format!("line {line}"));
            file.set(name, value, directory, reader).with_context(place)?;
        }
        super::octal::refuse(&text)?;
        Ok(file)
    }

    fn set(&mut self, name: &str, value: &Value, directory: &Path, reader: Reader) -> anyhow::Result<()> {
        let text = |syntax| scalar_text(name, value, syntax, directory);
        let switch = || bool::parse(&text(Syntax::Literal)?).context(name.to_owned());
        match name {
            "token" => {
                let token = text(Syntax::Text)?;
                let in_file = token.strip_prefix('@').map(|path| format!("@{}", directory.join(path).display()));
                self.token = Some(in_file.unwrap_or(token));
            }
            "no-node" => self.no_node = switch()?,
            "supervise" => self.supervise = switch()?,
            _ => {
                let field = Field::find(name).ok_or_else(|| unknown(name))?;
                let is_refused = reader == Reader::Join && field.definition.is_of_first_host;
                ensure!(!is_refused, "{name} is set on the first host, with kubus up; remove it here");
                field.set_from_file(&mut self.config, value, directory)?;
                field.require_unit(&field.word(value)).context(name.to_owned())?;
            }
        }
        Ok(())
    }
}

fn unknown(name: &str) -> anyhow::Error {
    if ACTIONS.contains(&name) {
        return anyhow!("{name} is not a setting; pass --{name} on the command line");
    }
    let names = FIELDS.iter().map(|field| field.name.as_str()).chain(OF_COMMAND);
    match closest_match(&name.trim_start_matches("KUBUS_").to_lowercase(), names) {
        Some(meant) => anyhow!("unknown field {name:?}; did you mean {meant:?}?"),
        None => anyhow!("unknown field {name:?}; the fields are the settings in: kubus up --help"),
    }
}

/// The first line that starts with the field.
fn line_of(text: &str, name: &str) -> Option<usize> {
    let text = text.replace(['"', '\''], "");
    let is_field =
        |line: &str| line.trim_start().strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with(':'));
    text.lines().position(is_field).map(|index| index + 1)
}
