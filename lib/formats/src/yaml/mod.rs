//! YAML as kubectl writes and reads it.

mod emit;
mod kyaml;
mod parse;
mod style;

pub use emit::to_yaml;
pub use kyaml::to_kyaml;
pub use parse::{YamlError, parse_documents};
