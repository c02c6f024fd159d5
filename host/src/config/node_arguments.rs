//! The settings among the free flags of `node-arguments`. The node agent reports the flags that are malformed. Pure.

use super::HostConfig;
use super::field::Field;
use anyhow::Context;

/// A flag as `--name=value` or `--name value`.
struct Flag<'a> {
    name: &'a str,
    value: &'a str,
    /// The word that ends in the value.
    index: usize,
}

impl Flag<'_> {
    /// Stores its value in `config` and returns its field, if it is a valid setting of the node agent.
    fn store(&self, config: &mut HostConfig) -> Option<&'static Field> {
        let field = Field::find(self.name).filter(|field| field.definition.is_of_agent)?;
        field.set(config, &[self.value.to_owned()]).is_ok().then_some(field)
    }

    fn printed_duration(&self) -> Option<String> {
        let mut config = HostConfig::default();
        let field = self.store(&mut config).filter(|field| field.definition.value_name.contains("DURATION"))?;
        Some(field.word(&field.value(&config)?))
    }
}

fn flags(words: &[String]) -> impl Iterator<Item = Flag<'_>> {
    words.iter().enumerate().filter_map(|(index, word)| {
        let name = word.strip_prefix("--")?;
        match name.split_once('=') {
            Some((name, value)) => Some(Flag { name, value, index }),
            None => Some(Flag { name, value: words.get(index + 1)?, index: index + 1 }),
        }
    })
}

/// The settings that `words` override.
pub fn overrides(words: &[String]) -> HostConfig {
    let mut config = HostConfig::default();
    for flag in flags(words) {
        flag.store(&mut config);
    }
    config
}

/// Refuses a duration without a unit.
pub fn require_units(words: &[String]) -> anyhow::Result<()> {
    for flag in flags(words) {
        if let Some(field) = Field::find(flag.name) {
            field.require_unit(flag.value).with_context(|| format!("node-arguments: --{}", flag.name))?;
        }
    }
    Ok(())
}

/// `words`, with each duration as its setting prints it. That adds the unit which an earlier release did not save.
pub fn with_units(words: &[String]) -> Vec<String> {
    let mut rewritten = words.to_vec();
    for flag in flags(words) {
        if let Some(duration) = flag.printed_duration() {
            let start = words[flag.index].len() - flag.value.len();
            rewritten[flag.index].replace_range(start.., &duration);
        }
    }
    rewritten
}
