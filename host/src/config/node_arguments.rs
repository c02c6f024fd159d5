//! The settings among the free flags of `node-arguments`. The node agent reports the flags that are malformed. Pure.

use super::HostConfig;
use super::field::Field;
use anyhow::Context;
use kubus_proto::time_span::Unit;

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

    fn released_duration(&self) -> Option<String> {
        if self.name.ends_with("-ms") {
            return Unit::MILLISECONDS.count(self.value).ok().map(|count: u64| count.to_string());
        }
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

/// `words`, with durations that the node agent also reads after a rollback.
pub fn with_released_durations(words: &[String]) -> Vec<String> {
    let mut rewritten = words.to_vec();
    for flag in flags(words) {
        if let Some(duration) = flag.released_duration() {
            let start = words[flag.index].len() - flag.value.len();
            rewritten[flag.index].replace_range(start.., &duration);
        }
    }
    rewritten
}
