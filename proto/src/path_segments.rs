//! The segments of a resource's path, which borrow from it. Every request's path is parsed several times.

use crate::kinds::versions::{self, ServedVersion};
use crate::kinds::{KindRow, by_plural};
use crate::path::decode;
use std::borrow::Cow;

/// The fields of a [`ResourcePath`](crate::path::ResourcePath).
#[derive(Debug)]
pub struct Segments<'a> {
    /// Row of the kind.
    pub row: &'static KindRow,
    /// The requested API version.
    pub version: &'static str,
    /// The conversion, if the requested version is not the storage version.
    pub served: Option<&'static ServedVersion>,
    /// Empty for cluster-scoped objects and for lists across all namespaces.
    pub namespace: Cow<'a, str>,
    /// Empty for collections.
    pub name: Cow<'a, str>,
    /// Empty for the object itself.
    pub subresource: Cow<'a, str>,
}

impl<'a> Segments<'a> {
    /// `None` if `path` names no resource. `custom` looks up a custom resource by group, version and plural.
    pub fn parse(path: &'a str, custom: impl FnOnce(&str, &str, &str) -> Option<&'static KindRow>) -> Option<Self> {
        let mut parts = path.trim_matches('/').split('/').map(decoded);
        let (group, version) = match &*parts.next()? {
            "api" => (Cow::Borrowed(""), parts.next()?),
            "apis" => (parts.next()?, parts.next()?),
            _ => return None,
        };
        let namespace = if starts_with_namespace(parts.clone()) { parts.nth(1)? } else { Cow::default() };
        let plural = parts.next()?;
        let served = versions::by_plural(&group, &version, &plural);
        let (row, version) = match served {
            Some(served) => (served.row, served.version),
            None => {
                let row = by_plural(&group, &plural).or_else(|| custom(&group, &version, &plural))?;
                (row, row.versions().find(|known| *known == version)?)
            }
        };
        let name = parts.next().unwrap_or_default();
        let subresource = parts.next().unwrap_or_default();
        let is_valid = parts.next().is_none() && (namespace.is_empty() || row.namespaced);
        is_valid.then_some(Self { row, version, served, namespace, name, subresource })
    }
}

/// [`decode`] without a copy of a segment that has no escapes.
pub fn decoded(part: &str) -> Cow<'_, str> {
    if part.contains('%') { decode(part).into() } else { part.into() }
}

/// Whether the segments lead to a resource in a namespace, and not to a Namespace or one of its subresources.
fn starts_with_namespace<'a>(mut parts: impl Iterator<Item = Cow<'a, str>>) -> bool {
    if parts.next().as_deref() != Some("namespaces") {
        return false;
    }
    parts.nth(1).is_some_and(|third| !matches!(&*third, "status" | "finalize") || parts.next().is_some())
}
