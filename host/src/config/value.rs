//! The types of settings: how each is parsed from text, and printed as JSON.

use crate::Runtime;
use crate::config::network::PodBackend;
use crate::config::settings::BuiltIn;
use anyhow::{Context, anyhow, bail};
use clap::ValueEnum;
use ipnet::{IpNet, Ipv4Net};
use kubus_api::settings::SMALLEST_QUOTA_BYTES;
use kubus_proto::address_range::AddressRange;
use kubus_proto::quantity::Quantity;
use kubus_proto::time_span::{self, Unit};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

/// How a configuration file may write a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// Only as a string, since YAML changes the spelling of numbers such as `007`.
    Text,
    /// Also as a number or a boolean.
    Literal,
    /// As a string that is relative to the file's directory.
    Path,
}

/// A single value.
pub trait Scalar: Sized {
    const SYNTAX: Syntax = Syntax::Text;

    fn parse(text: &str) -> anyhow::Result<Self>;

    /// The JSON that a configuration file would have.
    fn print(&self) -> Value;
}

/// The type of a field: a [`Scalar`], or a list of them.
pub trait Setting: Sized {
    const SYNTAX: Syntax;
    const IS_LIST: bool;

    fn from_items(items: &[String]) -> anyhow::Result<Self>;

    fn to_json(&self) -> Value;
}

impl<T: Scalar> Setting for T {
    const SYNTAX: Syntax = <T as Scalar>::SYNTAX;
    const IS_LIST: bool = false;

    fn from_items(items: &[String]) -> anyhow::Result<Self> {
        let [text] = items else { bail!("expected a single value") };
        T::parse(text)
    }

    fn to_json(&self) -> Value {
        self.print()
    }
}

impl<T: Scalar> Setting for Vec<T> {
    const SYNTAX: Syntax = <T as Scalar>::SYNTAX;
    const IS_LIST: bool = true;

    fn from_items(items: &[String]) -> anyhow::Result<Self> {
        items.iter().map(|text| T::parse(text)).collect()
    }

    fn to_json(&self) -> Value {
        self.iter().map(T::print).collect()
    }
}

/// A setting that the empty text removes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Clearable<T>(pub Option<T>);

impl<T: Clone> Clearable<T> {
    /// Replaces `saved` if the setting is `given`.
    pub fn apply(given: &Option<Self>, saved: &mut Option<T>) {
        if let Some(Self(value)) = given {
            saved.clone_from(value);
        }
    }

    /// The setting that gives `saved` its value, if it has one.
    pub fn from_saved(saved: &Option<T>) -> Option<Self> {
        saved.is_some().then(|| Self(saved.clone()))
    }
}

impl<T: Scalar> Scalar for Clearable<T> {
    const SYNTAX: Syntax = <T as Scalar>::SYNTAX;

    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(Self((!text.is_empty()).then(|| T::parse(text)).transpose()?))
    }

    fn print(&self) -> Value {
        self.0.as_ref().map_or(json!(""), T::print)
    }
}

/// A duration in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seconds(pub u64);

impl Scalar for Seconds {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(Self(Unit::SECONDS.count(text)?))
    }

    fn print(&self) -> Value {
        json!(format!("{}s", self.0))
    }
}

/// A duration that earlier releases read only as a number of milliseconds, and that is therefore printed as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Milliseconds(pub u64);

impl Scalar for Milliseconds {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(Self(Unit::MILLISECONDS.count(text)?))
    }

    fn print(&self) -> Value {
        json!(self.0)
    }
}

/// A duration of the node agent, as it was written. Empty returns it to its default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Period(String);
pub type Retention = Period;

impl Period {
    pub fn duration(&self) -> Option<Duration> {
        time_span::unsigned(&self.0).ok()
    }
}

impl Scalar for Period {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        if !text.is_empty() {
            text.parse::<time_span::TimeSpan>()?;
        }
        Ok(Self(text.to_owned()))
    }

    fn print(&self) -> Value {
        json!(self.0)
    }
}

/// An eviction signal with its [`Period`], as `SIGNAL=DURATION`. The node agent checks the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignalPeriod(String);

impl Scalar for SignalPeriod {
    fn parse(text: &str) -> anyhow::Result<Self> {
        let Some((signal, period)) = text.split_once('=') else { return Ok(Self(text.to_owned())) };
        Ok(Self(format!("{signal}={}", Period::parse(period.trim())?.0)))
    }

    fn print(&self) -> Value {
        json!(self.0)
    }
}

/// A size in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bytes(pub u64);

impl Scalar for Bytes {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        let bytes = Quantity::parse(text).ok().and_then(|quantity| u64::try_from(quantity.value()).ok());
        bytes.map(Self).context("expected a size, such as 256Mi")
    }

    fn print(&self) -> Value {
        json!(self.0)
    }
}

/// The store quota in bytes; `None` for `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(pub Option<u64>);

impl Scalar for Quota {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        match Bytes::parse(text) {
            _ if text == "auto" => Ok(Self(None)),
            Ok(Bytes(bytes)) if bytes >= SMALLEST_QUOTA_BYTES => Ok(Self(Some(bytes))),
            _ => bail!("must be auto or at least 1Mi"),
        }
    }

    fn print(&self) -> Value {
        self.0.map_or(json!("auto"), Value::from)
    }
}

/// A size of the node agent, which parses it itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amount(String);

impl Scalar for Amount {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(Self(text.to_owned()))
    }

    fn print(&self) -> Value {
        json!(self.0)
    }
}

impl Scalar for bool {
    const SYNTAX: Syntax = Syntax::Literal;

    fn parse(text: &str) -> anyhow::Result<Self> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "t" | "yes" | "y" | "on" | "1" => Ok(true),
            "false" | "f" | "no" | "n" | "off" | "0" => Ok(false),
            _ => bail!("expected true or false"),
        }
    }

    fn print(&self) -> Value {
        json!(self)
    }
}

impl Scalar for PathBuf {
    const SYNTAX: Syntax = Syntax::Path;

    /// The result is absolute, because the components have another working directory.
    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(std::path::absolute(text)?)
    }

    fn print(&self) -> Value {
        json!(self.to_string_lossy())
    }
}

impl Scalar for AddressRange {
    fn parse(text: &str) -> anyhow::Result<Self> {
        Ok(text.parse()?)
    }

    fn print(&self) -> Value {
        json!(self.to_string())
    }
}

/// Implements [`Scalar`] through `FromStr` and `Serialize`.
macro_rules! from_str {
    ($($type:ty: $syntax:ident, $expected:literal;)+) => {$(
        impl Scalar for $type {
            const SYNTAX: Syntax = Syntax::$syntax;

            fn parse(text: &str) -> anyhow::Result<Self> {
                text.parse().map_err(|_| anyhow!(concat!("expected ", $expected)))
            }

            fn print(&self) -> Value {
                json!(self)
            }
        }
    )+};
}

from_str! {
    u8: Literal, "a whole number from 0 to 255";
    u16: Literal, "a whole number from 0 to 65535";
    NonZeroU16: Literal, "a whole number from 1 to 65535";
    u64: Literal, "a whole number that is not negative";
    String: Text, "text";
    IpAddr: Text, "an IP address";
    Ipv4Addr: Text, "an IPv4 address";
    IpNet: Text, "a CIDR, such as 192.0.2.7/32";
    Ipv4Net: Text, "an IPv4 CIDR, such as 10.42.0.0/16";
}

/// Implements [`Scalar`] for enums.
macro_rules! choice {
    ($($type:ty),+) => {$(
        impl Scalar for $type {
            fn parse(text: &str) -> anyhow::Result<Self> {
                parse_choice(text)
            }

            fn print(&self) -> Value {
                json!(self)
            }
        }
    )+};
}

choice!(Runtime, PodBackend, BuiltIn);

fn parse_choice<T: ValueEnum>(text: &str) -> anyhow::Result<T> {
    T::from_str(text, false).map_err(|_| {
        let choices = T::value_variants().iter().filter_map(T::to_possible_value);
        let names: Vec<String> = choices.map(|choice| choice.get_name().to_owned()).collect();
        anyhow!("expected one of {}", names.join(", "))
    })
}
