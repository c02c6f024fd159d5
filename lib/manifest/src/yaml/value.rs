//! Expands nodes to JSON values: copies aliases, applies `<<` merges and converts keys to strings.

use super::Dialect;
use super::resolve::{Resolved, is_merge_key, resolve};
use super::tree::{Content, Node, Pair};
use crate::json;
use crate::report::{Error, Path, Warning, Warnings};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

pub(super) fn expand(root: &Node<'_>, dialect: Dialect, warnings: &mut Warnings) -> Result<Value, Error> {
    Expander { dialect, path: Path::default(), warnings }.value(root)
}

/// The node of each key of a map, after its merges.
pub(super) fn fields<'n>(
    pairs: &'n [Pair<'n>],
    dialect: Dialect,
    warnings: &mut Warnings,
) -> Result<Vec<(String, &'n Node<'n>)>, Error> {
    let fields = Expander { dialect, path: Path::default(), warnings }.fields(pairs)?;
    Ok(fields.into_iter().map(|(key, field)| (key, field.value)).collect())
}

struct Expander<'w> {
    dialect: Dialect,
    path: Path,
    warnings: &'w mut Warnings,
}

/// The value of a key, and whether the map itself has the key rather than a merged map.
struct Field<'n> {
    value: &'n Node<'n>,
    is_own: bool,
}

type Fields<'n> = BTreeMap<String, Field<'n>>;

impl Expander<'_> {
    fn value(&mut self, node: &Node<'_>) -> Result<Value, Error> {
        Ok(match &node.content {
            Content::Scalar(scalar) => match resolve(scalar, self.dialect).map_err(|reason| node.at.error(reason))? {
                Resolved::Null => Value::Null,
                Resolved::Bool(value) => value.into(),
                Resolved::Integer(value) => value.into(),
                Resolved::Unsigned(value) => value.into(),
                Resolved::Text(text) => text.into(),
                Resolved::Float(value) => json::number(value)
                    .ok_or_else(|| node.at.error(format!("unsupported value: {}; quote it", scalar.text)))?,
            },
            Content::Sequence(items) => {
                let mut values = Vec::with_capacity(items.len());
                for item in items {
                    self.path.push_index(values.len());
                    values.push(self.value(item)?);
                    self.path.pop();
                }
                Value::Array(values)
            }
            Content::Mapping(pairs) => {
                let mut values = Map::new();
                for (key, field) in self.fields(pairs)? {
                    self.path.push_key(&key);
                    values.insert(key, self.value(field.value)?);
                    self.path.pop();
                }
                Value::Object(values)
            }
        })
    }

    /// Decides which node gives each key its value.
    fn fields<'n>(&mut self, pairs: &'n [Pair<'n>]) -> Result<Fields<'n>, Error> {
        let mut fields = Fields::new();
        for [key, value] in pairs {
            let line = key.at.line;
            let Content::Scalar(scalar) = &key.content else {
                return Err(key.at.error("invalid map key: it is a map or list; quote a value that contains {{ }}"));
            };
            if is_merge_key(scalar) {
                self.merge(&mut fields, value, line)?;
                continue;
            }
            let resolved = resolve(scalar, self.dialect).map_err(|reason| key.at.error(reason))?;
            let is_text = matches!(resolved, Resolved::Text(_));
            let key = resolved.into_key().ok_or_else(|| key.at.error("unsupported map key: null; quote the key"))?;
            if !is_text && key != scalar.text {
                self.warnings.add(Warning::ChangedKey { line, written: scalar.text.clone(), key: key.clone() });
            }
            if fields.get(&key).is_some_and(|earlier| earlier.is_own) {
                self.warnings.add(Warning::RepeatedKey { line, path: self.path.of(&key), key: key.clone() });
            }
            fields.insert(key, Field { value, is_own: true });
        }
        Ok(fields)
    }

    /// Adds the fields of a map, or of a list of maps in which the first one wins.
    fn merge<'n>(&mut self, fields: &mut Fields<'n>, source: &'n Node<'n>, line: usize) -> Result<(), Error> {
        let maps: Vec<&Node<'_>> = match &source.content {
            Content::Sequence(items) => items.iter().rev().map(AsRef::as_ref).collect(),
            _ => vec![source],
        };
        for map in maps {
            let Content::Mapping(pairs) = &map.content else {
                return Err(map.at.error("map merge requires map or sequence of maps as the value"));
            };
            for (key, field) in self.fields(pairs)? {
                if fields.get(&key).is_some_and(|earlier| earlier.is_own) {
                    if self.dialect == Dialect::Kustomize {
                        continue;
                    }
                    self.warnings.add(Warning::MergedOver { line, path: self.path.of(&key) });
                }
                fields.insert(key, Field { is_own: false, ..field });
            }
        }
        Ok(())
    }
}
