//! The fields of [`HostConfig`] as command-line flags.

use super::field::Field;
use super::{FIELDS, HostConfig};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use std::marker::PhantomData;

/// Selects the fields that a command has as flags.
pub trait Selection {
    fn includes(field: &Field) -> bool;
}

/// The settings that a command's flags give.
#[derive(Clone, Debug, Default)]
pub struct Flags<S> {
    pub config: Box<HostConfig>,
    selection: PhantomData<S>,
}

impl<S> From<HostConfig> for Flags<S> {
    fn from(config: HostConfig) -> Self {
        Self { config: Box::new(config), selection: PhantomData }
    }
}

fn flag(field: &'static Field) -> Arg {
    let definition = field.definition;
    let default = field.default_text().map(|text| format!(" [default: {text}]")).unwrap_or_default();
    // Clap runs the field's check, so that its error names the flag.
    let check = move |text: &str| {
        field.require_unit(text)?;
        field.set(&mut HostConfig::default(), &[text.to_owned()]).map(|()| text.to_owned())
    };
    let flag = Arg::new(field.id)
        .long(field.name.as_str())
        .value_name(definition.value_name)
        .help(format!("{}{default}", field.help))
        .help_heading(definition.scope.heading())
        .action(if definition.is_repeatable { ArgAction::Append } else { ArgAction::Set })
        .value_parser(check);
    if definition.is_switch { flag.num_args(0..=1).require_equals(true).default_missing_value("true") } else { flag }
}

impl<S: Selection> Args for Flags<S> {
    fn augment_args(command: Command) -> Command {
        command.args(FIELDS.iter().filter(|field| S::includes(field)).map(flag))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<S: Selection> FromArgMatches for Flags<S> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::from(HostConfig::default());
        flags.update_from_arg_matches(matches).map(|()| flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        for field in FIELDS.iter().filter(|field| S::includes(field)) {
            let Some(words) = matches.get_many::<String>(field.id) else { continue };
            let stored = field.set(&mut self.config, &words.cloned().collect::<Vec<_>>());
            stored
                .map_err(|cause| clap::Error::raw(ErrorKind::InvalidValue, format!("--{}: {cause}\n", field.name)))?;
        }
        Ok(())
    }
}
