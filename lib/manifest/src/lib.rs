//! Reads YAML, JSON and env files as kubectl and kube-apiserver do, for every component.
//!
//! Text that kubectl reads gives the same values here. Where kubectl loses part of it silently, as with a repeated key,
//! the result also has a [`Warning`]. Every file that users type is read with [`read_text`], or its bytes with [`decode`].
//!
//! ```
//! let parsed = kubus_manifest::parse_file(b"commit: 41e7203\n---\nmode: 0644\n")?;
//! assert_eq!(parsed.documents[0]["commit"], "41e7203");
//! assert_eq!(parsed.documents[1]["mode"], 420);
//! # Ok::<(), kubus_manifest::Error>(())
//! ```

mod env_file;
pub mod json;
mod limits;
mod list;
mod report;
mod stream;
mod text;
mod typed;
mod yaml;

pub use env_file::{Variable, parse_env_file};
pub use json::parse_json;
pub use list::objects;
pub use report::{Error, Warning};
pub use stream::{Parsed, parse_body, parse_file, parse_spelled, parse_text};
pub use text::{MANIFEST_LIMIT_BYTES, SMALL_FILE_LIMIT_BYTES, decode, read_bytes, read_limited, read_text};
pub use typed::{TypedError, from_str, remove_nulls};
pub use yaml::Dialect;
pub use yaml::spelling::Spelled;

#[cfg(test)]
mod tests;
