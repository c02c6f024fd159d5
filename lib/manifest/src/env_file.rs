//! Files of `KEY=VALUE` lines, as `--from-env-file` reads them.

/// One line of an env file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Variable<'a> {
    /// The text before `=`.
    pub name: &'a str,
    /// Everything after `=`, including quotes and spaces. `None` asks for the value in the caller's environment.
    pub value: Option<&'a str>,
}

/// The variables in the text of an env file.
pub fn parse_env_file(text: &str) -> Vec<Variable<'_>> {
    let lines = text.split('\n').map(|line| line.strip_suffix('\r').unwrap_or(line).trim_start());
    let variables = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(|line| {
        let (name, value) = line.split_once('=').map_or((line, None), |(name, value)| (name, Some(value)));
        Variable { name: name.trim_end(), value }
    });
    variables.collect()
}
