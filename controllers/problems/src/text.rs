//! Makes text from workloads and servers safe to store, print and send.

/// The longest line of a finding.
const LINE_LIMIT_BYTES: usize = 400;

/// One short line, without control characters, and without the passwords and queries of URLs.
pub fn line(text: &str) -> String {
    let text = text.replace(char::is_control, " ");
    let words: Vec<String> = text.trim_end().split(' ').map(without_credentials).collect();
    let text = words.join(" ");
    match text.len() > LINE_LIMIT_BYTES {
        true => format!("{}…", &text[..text.floor_char_boundary(LINE_LIMIT_BYTES)]),
        false => text,
    }
}

fn without_credentials(word: &str) -> String {
    let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
    match (rest.rfind('@'), rest.find('?')) {
        (None, None) => word.to_owned(),
        (Some(at), None) => format!("{scheme}://…{}", &rest[at..]),
        (None, Some(query)) => format!("{scheme}://{}?…", &rest[..query]),
        // A password can have a question mark, and a query an at sign.
        (Some(at), Some(query)) => format!("{scheme}://…{}", rest.get(at..query).unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_has_no_credentials_or_control_characters() {
        for (text, expected) in [
            ("cannot reach postgres://u:p@ss@db/shop now", "cannot reach postgres://…@db/shop now"),
            ("GET https://s3/b?Signature=x\n\u{1b}[2J", "GET https://s3/b?…  [2J"),
            ("amqp://u:a?b@mq", "amqp://…"),
        ] {
            assert_eq!(line(text), expected);
        }
        assert_eq!(line(&"€".repeat(999)).len(), 402);
    }
}
