//! The configuration file of `kubus up` and `kubus join`. Its fields are their flags, so it is read by turning it into
//! arguments, and has no definitions or checks of its own.

mod print;
#[cfg(test)]
mod tests;

pub use print::effective;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource};
use kubus_formats::internal::closest_match;
use serde_json::Value;
use std::io::Read;
use std::path::{Path, PathBuf};

const FLAG: &str = "config";
const FILE_LIMIT_BYTES: u64 = 1 << 20;
/// The field for the operand of `kubus join`.
const TOKEN: &str = "token";
/// The flags that do something once, and so do not belong in a file.
const ACTIONS: [&str; 5] = [FLAG, "print-config", "restore", "rotate-encryption-key", "help"];
/// The fields that only `kubus join` has. `kubus up` accepts them on a host that has joined.
const OF_JOIN: [&str; 2] = [TOKEN, "no-node"];
/// The flags whose value is a list in one word, with its separator.
const JOINED_LISTS: [(&str, &str); 3] = [("node-arguments", " "), ("load-balancer-pool", ","), ("eviction-hard", ",")];
/// The kinds of values that may be numbers. YAML changes the spelling of others, such as `007`.
const NUMERIC: [&str; 6] = ["N", "PORT", "MS", "SIZE", "DURATION", "BOOL"];

/// The definition of `--config`.
pub fn flag() -> Arg {
    Arg::new(FLAG).long(FLAG).value_name("FILE").value_parser(clap::value_parser!(PathBuf)).help(
        "YAML file whose fields are these flags without their dashes; a flag on the command line overrides its field",
    )
}

/// The arguments that the `--config` in the `matches` of `command` stands for; `None` without that flag.
pub fn arguments(command: &Command, matches: &ArgMatches) -> anyhow::Result<Option<Vec<String>>> {
    let Ok(Some(path)) = matches.try_get_one::<PathBuf>(FLAG) else { return Ok(None) };
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_LIMIT_BYTES + 1).read_to_end(&mut bytes))
        .with_context(|| format!("--config: cannot read {}", path.display()))?;
    let is_given = |flag: &Arg| matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
    let directory = path.parent().unwrap_or(path);
    let all = expand(command, &bytes, directory, &is_given).with_context(|| path.display().to_string())?;
    let lacks_token =
        command.get_positionals().any(|token| !is_given(token)) && all.iter().all(|word| word.starts_with("--"));
    ensure!(!lacks_token, "{} has no field {TOKEN:?}; add it, or pass the token on the command line", path.display());
    Ok(Some(all))
}

/// The name and the definition of each field.
fn fields(command: &Command) -> impl Iterator<Item = (&str, &Arg)> {
    let own = command.get_arguments().filter(|flag| !flag.is_global_set() && !flag.is_hide_set());
    own.map(|flag| (flag.get_long().unwrap_or(TOKEN), flag)).filter(|(name, _)| !ACTIONS.contains(name))
}

fn expand(
    command: &Command,
    bytes: &[u8],
    directory: &Path,
    is_given: &dyn Fn(&Arg) -> bool,
) -> anyhow::Result<Vec<String>> {
    ensure!(bytes.len() as u64 <= FILE_LIMIT_BYTES, "the file is larger than {} MiB", FILE_LIMIT_BYTES >> 20);
    let parsed = kubus_manifest::parse_file(bytes)?;
    parsed.warnings.into_iter().next().map_or(Ok(()), |warning| Err(warning.into_error()))?;
    let documents: Vec<&Value> = parsed.documents.iter().filter(|document| !document.is_null()).collect();
    let entries = match documents[..] {
        [] => return Ok(Vec::new()),
        [Value::Object(entries)] => entries,
        _ => bail!("expected one YAML document of fields, such as \"nodes: 2\"; see: kubus up --print-config"),
    };
    let mut all = Vec::new();
    for (name, value) in entries {
        let words = match fields(command).find(|(own, _)| own == name) {
            Some((_, flag)) => {
                words(flag, name, value, directory).map(|words| words.into_iter().filter(|_| !is_given(flag)).collect())
            }
            None if OF_JOIN.contains(&name.as_str()) => Ok(vec![format!("--{}", crate::config::settings::JOINED_FLAG)]),
            None => Err(unknown(command, name)),
        };
        all.extend(words.with_context(|| line_of(bytes, name).map_or(name.clone(), |line| format!("line {line}")))?);
    }
    Ok(all)
}

fn unknown(command: &Command, name: &str) -> anyhow::Error {
    if ACTIONS.contains(&name) {
        return anyhow!("{name} is not a setting; pass --{name} on the command line");
    } else if crate::config::join_flags::OF_FIRST_HOST.contains(&name) {
        return anyhow!("{name} is set on the first host, with kubus up; remove it here");
    }
    match closest_match(&name.trim_start_matches("KUBUS_").to_lowercase(), fields(command).map(|(own, _)| own)) {
        Some(meant) => anyhow!("unknown field {name:?}; did you mean {meant:?}?"),
        None => anyhow!("unknown field {name:?}; the fields are the flags in: kubus {} --help", command.get_name()),
    }
}

/// The first line that starts with the field. The bytes may be UTF-16.
fn line_of(bytes: &[u8], name: &str) -> Option<usize> {
    let text = String::from_utf8_lossy(bytes).replace(['\0', '"', '\'', '\u{feff}', '\u{fffd}'], "");
    let is_field =
        |line: &str| line.trim_start().strip_prefix(name).is_some_and(|rest| rest.trim_start().starts_with(':'));
    text.lines().position(is_field).map(|index| index + 1)
}

/// The arguments for one field, checked by the flag's own parser.
fn words(flag: &Arg, name: &str, value: &Value, directory: &Path) -> anyhow::Result<Vec<String>> {
    let kind = flag.get_value_names().and_then(<[_]>::first).map_or("", |kind| kind.as_str());
    let text = |value: &Value| match value {
        Value::String(path) if matches!(kind, "FILE" | "DIR") && !path.is_empty() => {
            Ok(directory.join(path).display().to_string())
        }
        Value::String(text) => Ok(match text.strip_prefix('@').filter(|_| name == TOKEN) {
            Some(path) => format!("@{}", directory.join(path).display()),
            None => text.clone(),
        }),
        Value::Bool(_) | Value::Number(_) if NUMERIC.contains(&kind) => Ok(value.to_string()),
        Value::Bool(_) | Value::Number(_) => Err(anyhow!("{name}: YAML reads this as {value}; put it in quotes")),
        Value::Null => Err(anyhow!("{name} has no value; remove it, or write \"\" to clear the setting")),
        Value::Array(_) | Value::Object(_) => Err(anyhow!("{name}: expected a single value")),
    };
    let separator = JOINED_LISTS.iter().find(|(own, _)| *own == name).map(|(_, separator)| *separator);
    let values = match (value, separator) {
        (Value::Array(items), Some(separator)) => {
            let items = items.iter().map(text).collect::<anyhow::Result<Vec<_>>>()?;
            ensure!(items.iter().all(|item| !item.contains(separator)), "{name}: an item contains {separator:?}");
            vec![items.join(separator)]
        }
        (Value::Array(items), _) if items.is_empty() && name == "disable" => vec!["none".to_owned()],
        (Value::Array(items), _) if matches!(flag.get_action(), ArgAction::Append) => {
            items.iter().map(text).collect::<anyhow::Result<_>>()?
        }
        _ => vec![text(value)?],
    };
    let word = |value: &String| if flag.is_positional() { value.clone() } else { format!("--{name}={value}") };
    let alone = Arg::new("value").long("value").value_parser(flag.get_value_parser().clone());
    let alone = Command::new("").no_binary_name(true).arg(alone.value_delimiter(flag.get_value_delimiter()));
    for value in &values {
        if let Err(error) = alone.clone().try_get_matches_from([format!("--value={value}")]) {
            let choices: Vec<String> = flag.get_possible_values().iter().map(|own| own.get_name().to_owned()).collect();
            let cause = match std::error::Error::source(&error) {
                Some(cause) => cause.to_string(),
                None if choices.is_empty() || kind == "BOOL" => format!("expected {kind}"),
                None => format!("expected one of {}", choices.join(", ")),
            };
            bail!("{name}: invalid value {value:?}: {cause}");
        }
    }
    // A switch that is off must not conflict with other flags, or require any.
    let is_off = |value: &&String| flag.is_require_equals_set() && *value == "false";
    Ok(values.iter().filter(|value| !is_off(value)).map(word).collect())
}
