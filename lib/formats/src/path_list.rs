//! The value of a flag such as `-f`, which is a line of CSV in kubectl: `a.yaml,"b,c.yaml"`.

/// The paths in `value`. Unlike in kubectl, a name with a comma needs no quotes, unless each of its parts `exists` too.
pub fn split(value: &str, exists: impl Fn(&str) -> bool) -> Vec<String> {
    // Checking would expand a pattern twice.
    if !value.contains([',', '"']) {
        return vec![value.to_owned()];
    } else if value.split(',').all(&exists) {
        return value.split(',').map(str::to_owned).collect();
    }
    let mut paths = Vec::new();
    let mut rest = value;
    loop {
        let ends: Vec<usize> = rest.match_indices(',').map(|(index, _)| index).chain([rest.len()]).collect();
        let plain = |end: usize| (rest[..end].to_owned(), end);
        let existing = ends.iter().rfind(|end| exists(&rest[..**end])).map(|end| plain(*end));
        let quoted = || ends.iter().find_map(|end| Some((unquote(&rest[..*end])?, *end)));
        let (path, end) = existing.or_else(quoted).unwrap_or_else(|| plain(ends[0]));
        paths.push(path);
        let Some(tail) = rest.get(end + 1..) else { return paths };
        rest = tail;
    }
}

/// The value that names exactly `path`, whichever other files exist.
pub fn quote(path: &str) -> String {
    if path.contains(',') { format!("\"{}\"", path.replace('"', "\"\"")) } else { path.to_owned() }
}

fn unquote(field: &str) -> Option<String> {
    let inner = field.strip_prefix('"')?.strip_suffix('"')?;
    inner.split("\"\"").all(|part| !part.contains('"')).then(|| inner.replace("\"\"", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comma_separates_paths_unless_it_is_part_of_a_name() {
        let exists = |path: &str| ["a", "b", "a,b", "a,c", "c,d", "q\"x"].contains(&path);
        for (value, expected) in [
            ("a,b", "a|b"),
            ("a,c", "a,c"),
            ("b,c,d,a", "b|c,d|a"),
            ("a,missing,", "a|missing|"),
            (r#"b,"a,b","q""x",q"x"#, r#"b|a,b|q"x|q"x"#),
        ] {
            assert_eq!(split(value, exists).join("|"), expected);
        }
        for path in ["a,b", ",", r#"a","b"#] {
            assert_eq!(split(&quote(path), exists), [path]);
        }
    }
}
