//! Reads the JSON output of `nft list`, see `libnftables-json(5)`.

use super::kernel;
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;

/// What `nft --json list` prints.
#[derive(Default, Deserialize)]
pub struct Listing {
    nftables: Vec<Entry>,
}

/// One object. Those of other kinds have neither field.
#[derive(Deserialize)]
struct Entry {
    table: Option<Table>,
    set: Option<Set>,
}

#[derive(Deserialize)]
struct Table {
    name: String,
}

/// A named set.
#[derive(Deserialize)]
pub struct Set {
    pub name: String,
    #[serde(default, rename = "elem")]
    elements: Vec<Value>,
}

impl Listing {
    /// Lists `what`. The result is empty if that does not exist, or if `nft` fails.
    pub async fn read(what: &[&str]) -> Self {
        let arguments = [&["--json", "list"][..], what].concat();
        let Ok(json) = kernel::output("nft", &arguments).await else { return Self::default() };
        serde_json::from_str(&json).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot decode the output of nft");
            Self::default()
        })
    }

    /// The names of the tables.
    pub fn tables(&self) -> impl Iterator<Item = &str> {
        self.nftables.iter().filter_map(|entry| Some(entry.table.as_ref()?.name.as_str()))
    }

    pub fn sets(&self) -> impl Iterator<Item = &Set> {
        self.nftables.iter().filter_map(|entry| entry.set.as_ref())
    }
}

impl Set {
    /// The elements that are single addresses.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        // An element with an expiry is wrapped in an object.
        self.elements
            .iter()
            .filter_map(|element| element.pointer("/elem/val").unwrap_or(element).as_str()?.parse().ok())
    }
}
