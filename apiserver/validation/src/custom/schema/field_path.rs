//! The paths in a rule's `fieldPath` and in `selectableFields`, such as `.limits['example.com/gpu']`.

use super::Structural;

/// The escapes in a quoted name.
const ESCAPES: [(char, char); 9] = [
    ('a', '\x07'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
    ('v', '\x0b'),
    ('\'', '\''),
    ('\\', '\\'),
];

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FieldPathError {
    #[error("expected .name or ['name'] but got: {0}")]
    Syntax(String),
    #[error("does not refer to a valid field")]
    Unknown,
}

/// Returns the path as field errors write it, and its schema. An entry of a map that takes anything has none.
pub(crate) fn resolve_field_path<'s>(
    start: &'s Structural,
    path: &str,
) -> Result<(String, Option<&'s Structural>), FieldPathError> {
    let mut printed = String::new();
    let mut shape = Some(start);
    let mut rest = path;
    while !rest.is_empty() {
        let (name, after) = split_step(rest).ok_or_else(|| FieldPathError::Syntax(rest.to_owned()))?;
        let parent = shape.ok_or(FieldPathError::Unknown)?;
        if parent.properties.contains_key(&name) {
            printed.extend([".", &name]);
        } else if parent.properties.is_empty() && parent.additional.is_some() {
            printed.extend(["[", &name, "]"]);
        } else {
            return Err(FieldPathError::Unknown);
        }
        shape = parent.field(&name);
        rest = after;
    }
    Ok((printed, shape))
}

/// Splits off the first name.
fn split_step(path: &str) -> Option<(String, &str)> {
    if let Some(rest) = path.strip_prefix('.') {
        let (name, after) = rest.split_at(rest.find(['.', '[', ']']).unwrap_or(rest.len()));
        return (!name.is_empty()).then(|| (name.to_owned(), after));
    }
    let mut characters = path.strip_prefix("['")?.chars();
    let mut name = String::new();
    loop {
        match characters.next()? {
            '\'' => return Some((name, characters.as_str().strip_prefix(']')?)),
            '\\' => {
                let letter = characters.next()?;
                name.push(ESCAPES.iter().find(|(known, _)| *known == letter)?.1);
            }
            other => name.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn paths_name_properties_and_map_entries() {
        let shape = Structural::parse(&json!({"properties": {"it's": {}, "map": {"additionalProperties": true}}}));
        let printed = |path| resolve_field_path(&shape, path).ok().map(|(printed, _)| printed);
        for (path, expected) in [(r"['it\'s']", ".it's"), (".map.a", ".map[a]"), (".map['a.b']", ".map[a.b]")] {
            assert_eq!(printed(path).as_deref(), Some(expected));
        }
        for path in ["map", ".", ".other", ".map[0]", ".map['a'", r".map['\q']", ".map.a.b"] {
            assert_eq!(printed(path), None, "{path}");
        }
    }
}
