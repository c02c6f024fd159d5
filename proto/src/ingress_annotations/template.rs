//! Annotation values with nginx variables, such as `/$2` or `https://$host/login?rd=$escaped_request_uri`.

/// A value of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variable {
    /// `http` or `https`.
    Scheme,
    /// The host without its port.
    Host,
    /// The host as the client sent it.
    HttpHost,
    /// The path and query as the client sent them.
    RequestUri,
    /// The same, percent-encoded as a query value.
    EscapedRequestUri,
    /// The normalized path.
    Uri,
    /// The query.
    Args,
    /// `?` if there is a query.
    IsArgs,
    /// The client's address.
    RemoteAddr,
    /// The method.
    RequestMethod,
}

/// A piece of a [`Template`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Literal text.
    Text(String),
    /// A group of the path's regular expression.
    Capture(usize),
    /// A value of the request.
    Variable(Variable),
}

/// A URL, or a part of one, that depends on the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Template(pub Vec<Part>);

impl Template {
    /// Returns `None` if `text` has an unknown variable, or a character that a URL cannot have.
    pub(super) fn read(mut text: &str) -> Option<Self> {
        if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return None;
        }
        let mut parts = Vec::new();
        while let Some((before, after)) = text.split_once('$') {
            parts.push(Part::Text(before.to_owned()));
            let (name, rest) = match after.strip_prefix('{') {
                Some(inner) => inner.split_once('}')?,
                None if after.starts_with(|c: char| c.is_ascii_digit()) => after.split_at(1),
                None => {
                    after.split_at(after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len()))
                }
            };
            parts.push(part(name)?);
            text = rest;
        }
        parts.push(Part::Text(text.to_owned()));
        parts.retain(|part| *part != Part::Text(String::new()));
        Some(Self(parts))
    }

    /// Like [`Self::read`], for a path or an HTTP URL.
    pub(super) fn location(text: &str) -> Option<Self> {
        Self::read(text).filter(|template| template.is_absolute() || text.starts_with('/'))
    }

    /// Whether it starts with a scheme.
    pub fn is_absolute(&self) -> bool {
        match self.0.first() {
            Some(Part::Text(text)) => text.starts_with("http://") || text.starts_with("https://"),
            first => first == Some(&Part::Variable(Variable::Scheme)),
        }
    }
}

fn part(name: &str) -> Option<Part> {
    Some(Part::Variable(match name {
        "scheme" | "pass_access_scheme" => Variable::Scheme,
        "host" => Variable::Host,
        "http_host" | "best_http_host" => Variable::HttpHost,
        "request_uri" => Variable::RequestUri,
        "escaped_request_uri" => Variable::EscapedRequestUri,
        "uri" => Variable::Uri,
        "args" | "query_string" => Variable::Args,
        "is_args" => Variable::IsArgs,
        "remote_addr" => Variable::RemoteAddr,
        "request_method" => Variable::RequestMethod,
        _ => return name.parse().ok().filter(|group| (1..=9).contains(group)).map(Part::Capture),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_end_as_in_nginx() {
        let text = |text: &str| Part::Text(text.to_owned());
        assert_eq!(Template::read("/$12"), Some(Template(vec![text("/"), Part::Capture(1), text("2")])));
        assert_eq!(Template::read("${host}x"), Some(Template(vec![Part::Variable(Variable::Host), text("x")])));
        for invalid in ["", "$", "$hostx", "${host", "/a b", "/a\r\nb", "/$0", "/$é"] {
            assert_eq!(Template::read(invalid), None, "{invalid}");
        }
    }
}
