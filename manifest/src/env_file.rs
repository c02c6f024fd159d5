//! Files of `KEY=VALUE` lines, as `--from-env-file` reads them.

use crate::encoding::BOM;
use crate::report::Error;

/// One line of an env file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Variable<'a> {
    /// The text before `=`.
    pub name: &'a str,
    /// Everything after `=`, including quotes and spaces. `None` asks for the value in the caller's environment.
    pub value: Option<&'a str>,
}

/// The variables of an env file. Text that is not UTF-8 is refused, because decoding it would alter a secret.
pub fn parse_env_file(bytes: &[u8]) -> Result<Vec<Variable<'_>>, Error> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let lines = || bytes[..error.valid_up_to()].split(|byte| *byte == b'\n');
        // The line is not shown, because it may hold a secret.
        let reason = "invalid UTF-8; convert the file to UTF-8, or use --from-file for binary values".to_owned();
        Error { line: lines().count(), column: 1 + lines().next_back().map_or(0, <[u8]>::len), reason }
    })?;
    let lines = text.strip_prefix(BOM).unwrap_or(text).split('\n');
    let lines = lines.map(|line| line.strip_suffix('\r').unwrap_or(line).trim_start());
    let variables = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let (name, value) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
        Variable { name: name.trim_end(), value }
    });
    Ok(variables.collect())
}
