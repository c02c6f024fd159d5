//! Reads the JSON output of `nft list`, see `libnftables-json(5)`.

use super::kernel::{self, KernelError};
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;

/// What `nft --json list` prints.
#[derive(Default, Deserialize)]
pub struct Listing {
    nftables: Vec<Entry>,
}

/// One object. Those of other kinds have none of these fields.
#[derive(Deserialize)]
struct Entry {
    table: Option<Table>,
    set: Option<Set>,
    rule: Option<Rule>,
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

#[derive(Deserialize)]
pub struct Rule {
    pub handle: u64,
    #[serde(default)]
    pub comment: String,
}

impl Listing {
    /// Runs `nft` with these arguments. The result is empty if what they name does not exist.
    pub async fn read(arguments: &[&str]) -> Result<Self, KernelError> {
        let json = kernel::list("nft", &[&["--json"][..], arguments].concat()).await?;
        if json.is_empty() {
            return Ok(Self::default());
        }
        Ok(serde_json::from_str(&json)?)
    }

    /// The same, where a failure may count as an empty result.
    pub async fn read_or_empty(arguments: &[&str]) -> Self {
        Self::read(arguments).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the output of nft");
            Self::default()
        })
    }

    pub fn is_empty(&self) -> bool {
        self.nftables.is_empty()
    }

    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.nftables.iter().filter_map(|entry| entry.rule.as_ref())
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
